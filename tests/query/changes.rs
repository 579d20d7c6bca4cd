//! Compares a spike with its baselines through the API and the command line.

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::http::Answer;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::sites::lines::{COPIES, DAY_NS, wait_for_lines};
use crate::sites::setup::{LINK_DOWN, assert_fails, invited, node, start_site, wait_for_state};

const LENGTH: i64 = 600_000_000_000;
const ALL: &str = r#"{host=~".+"}"#;
const EXPECTED: [&str; 4] =
    ["more 503 90 3", "new <_> ERROR disk (<_>) is full 200 0", "new lost \"<_>\" 3 0", "silent ups 0 20"];

/// Pushes lines that are spread evenly over the period from `start`.
fn push(client: &Client, host: &str, start: i64, count: i64, text: impl Fn(i64) -> String) {
    let lines = (0..count).map(|n| (start + n * (LENGTH / count), text(n))).collect();
    client.push(Form::Json, &[Push::new([("host", host)], lines)]);
}

/// Pushes an incident and its baseline, and returns the start of the incident.
fn push_incident(client: &Client) -> i64 {
    let start = client.now_ns() - 2 * LENGTH;
    let request =
        |has_failed| format!(r#"{{"msg":"served","status":{}}}"#, if has_failed { 503 } else { 200 });

    push(client, "web", start - LENGTH, 270, |n| request(n % 90 == 0));
    push(client, "ups", start - LENGTH, 20, |_| "battery ok".to_owned());
    push(client, "db2", start - LENGTH, 10, |n| format!("Dec  9 23:59:0{n} checkpoint"));
    client.flush();

    push(client, "web", start, 270, |n| request(n % 3 == 0));
    push(client, "web", start, 3, |n| format!(r#"{{"msg":"lost \"order{n}\""}}"#));
    push(client, "db2", start, 10, |n| format!("Dec 10 00:00:0{n} checkpoint"));
    push(client, "db2", start, 200, |n| format!("Dec 10 00:00:00 ERROR disk ({n:3}) is full"));
    start
}

fn request(client: &Client, query: &str, start: i64, baseline: &str) -> Answer {
    let [start, end] = [start, start + LENGTH].map(|time| time.to_string());
    client.ask("/changes", &[("query", query), ("start", &start), ("end", &end), ("baseline", baseline)])
}

fn rows(list: &Value) -> Vec<String> {
    let describe = |row: &Value| {
        let [change, value] = ["change", "value"].map(|name| row[name].as_str().unwrap());
        format!("{change} {value} {} {}", row["count"], row["baselineCount"])
    };

    let mut rows: Vec<String> = list.as_array().unwrap().iter().map(describe).collect();
    rows.sort();
    rows
}

/// Checks the rows of the incident, and that the query of each finds as many lines as it says.
fn assert_incident(client: &Client, start: i64) {
    let response = request(client, ALL, start, "previous").expect(200).json();
    let changes = &response["data"]["changes"];
    assert_eq!(rows(changes), EXPECTED, "{response}");
    assert_eq!(rows(&changes[0]["related"])[0], "more db2 210 10");

    let all = changes.as_array().unwrap().iter();
    for row in all.flat_map(|row| row["related"].as_array().unwrap().iter().chain([row])) {
        let query = format!("sum(count_over_time({} [10m])) or vector(0)", row["query"].as_str().unwrap());
        for (count, end) in [("count", start + LENGTH), ("baselineCount", start)] {
            let result =
                client.ask("/loki/api/v1/query", &[("query", &query), ("time", &(end - 1).to_string())]);
            assert_eq!(result.json()["data"]["result"][0]["value"][1], row[count].to_string(), "{query}");
        }
    }
}

#[track_caller]
fn assert_uncertain(answer: Answer, warning: &str) {
    let response = answer.expect(200).json();
    let rows = rows(&response["data"]["changes"]);

    assert!(response["warnings"].to_string().contains(warning), "{response}");
    assert!(!rows.is_empty() && rows.iter().all(|row| row.starts_with("possibly ")), "{response}");
}

#[test]
fn the_command_prints_an_incident_and_sets_an_hourly_job_aside() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let start = push_incident(&node);
    for hour in [start, start - 6 * LENGTH] {
        push(&node, "batch", hour, 50, |n| format!("archived file {n}"));
    }
    assert_incident(&node, start);

    let range = [format!("--from={start}"), format!("--to={}", start + LENGTH)];
    let run = |flags: &[&str]| node.run(&[&["changes", &range[0], &range[1]], flags].concat());
    for (flags, expected) in [
        (&[][..], "host=db2 (39% of lines, before 3%)"),
        (&[""], "host=db2 (39% of lines, before 3%)"),
        (&[" ", "misspelled"], "No lines match in either period."),
        (&["--all"], "new (recurring)"),
        (&["host:db2", "-disk"], "Nothing stands out."),
        (
            &["level:error", "-ocsv"],
            r#"1,"new","significant","message","","<_> ERROR disk (<_>) is full",200,0,"exact""#,
        ),
        (&["-disk", "-ojson"], r#""change":"silent""#),
    ] {
        let text = printed(&run(flags));
        assert!(text.contains(expected), "{flags:?}: {text}");
    }
    assert_fails(&run(&["--baseline=week"]), 5, "begin after the start of the baseline");

    let text = printed(&node.run(&["changes", "--range=2025-10-26", "--timezone=Europe/Berlin"]));
    assert!(text.starts_with("selected  2025-10-26T00:00:00+02:00 to 2025-10-27T00:00:00+01:00"), "{text}");
}

#[test]
fn a_new_message_stands_out_among_others_that_come_and_go() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let start = node.now_ns() - LENGTH;
    for (age, text) in [(40, "lease renewed"), (1, "cache emptied"), (0, "lease renewed"), (0, "fan failed")]
    {
        push(&node, "gate", start - age * LENGTH, 3, |_| format!("msg={text:?}"));
    }

    let response = request(&node, ALL, start, "previous").json();
    assert_eq!(rows(&response["data"]["changes"]), ["new fan failed 3 0"]);
    assert_eq!(rows(&response["data"]["ordinary"]), ["new lease renewed 3 0"]);
}

#[test]
fn a_baseline_that_cannot_be_read_whole_proves_nothing() {
    let dir = TempDir::new().unwrap();
    let rule = r#"[{selector = '{host="db2"}', period = "2d", priority = 1}]"#;
    let serve = Serve::on(dir.path()).set("limits.retention_stream", rule);
    let node = serve.set("limits.max_query_lookback", "8d").start();
    let start = push_incident(&node);
    push(&node, "web", start - 7 * DAY_NS, 1, |_| "kept".to_owned());

    assert_uncertain(request(&node, ALL, start, "week"), "outside the retention period");
    assert_uncertain(request(&node, ALL, start, "day"), "begin after the start of the baseline");

    for (query, start, baseline, error) in [
        (ALL, start - 2 * DAY_NS, "week", "max_query_lookback"),
        (ALL, start + DAY_NS, "day", "in the future"),
        (ALL, start, "month", "invalid baseline"),
        ("vector(1)", start, "day", "metric query"),
    ] {
        assert!(request(&node, query, start, baseline).expect(400).text().contains(error), "{error}");
    }
}

#[test]
fn a_cluster_counts_the_lines_of_all_nodes() {
    let site = Site::new();
    let options = [site.serve(1), site.joining(2), site.joining(3)];
    let nodes = options.map(|serve| serve.set("cluster.replication_factor", "2").start_listening());
    agreed(&nodes);

    let start = push_incident(&nodes[0]);
    nodes.iter().for_each(|node| assert_incident(node, start));
}

#[test]
fn a_hub_counts_forwarded_lines_once_and_is_uncertain_without_a_site() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let serve = invited(&hub, dir.path(), "a").set("site.forward", r#"['{host="db2"}']"#).listing(LINK_DOWN);
    let site = start_site(&hub, "a", &serve);

    let start = push_incident(&site);
    wait_for_lines(&hub, COPIES, 220);
    assert_incident(&hub, start);

    let added = start_site(&hub, "b", &invited(&hub, dir.path(), "b"));
    push(&added, "till", start, 50, |_| "sold".to_owned());
    assert_uncertain(request(&hub, ALL, start, "previous"), "site `b` begin after");
    push(&hub, "office", start, 50, |_| "printed".to_owned());
    assert_uncertain(request(&hub, ALL, start, "previous"), "the hub begin after");

    site.kill();
    wait_for_state(&hub, "a", "offline");
    assert_uncertain(request(&hub, r#"{site="a"}"#, start, "previous"), "site `a` is offline");
}
