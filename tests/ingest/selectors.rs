//! Searches in stages, retention and deletion by level, and the checks of selectors.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::access::users::grapevine;
use crate::docs::examples::commands;
use crate::harness::client::{Client, forward, target};
use crate::harness::http::{Answer, Request};
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::until;

const DAY_NS: i64 = 86_400_000_000_000;
const ALL: &str = r#"{app=~".+"}"#;
const TILL: &str = "name = 'till'\n[[messages]]\npattern = 'till %{word:clerk} sold %{word:item}'\n";
const LINES: [&str; 10] = [
    "2026-01-31 12:00:00,120 DEBUG cache miss",
    "2026-01-31 12:00:01,120 ERROR cannot clear the DEBUG flag",
    r#"{"level":20,"http":{"status":502},"msg":"Cache tick"}"#,
    "level=warn status=404 took=2s",
    "grade=dbg status=200",
    "<135>Sep 22 04:51:01 web-1 pos[52]: polled",
    "Sep 22 04:51:01 web-1 sshd[7]: Failed password for ann from 192.0.2.7 port 22 ssh2",
    "\x1b[31mERROR\x1b[0m disk full",
    "till ann sold tea",
    "till bob sold ann",
];
const TERMS: [&str; 9] = [
    "level:debug",
    "level>=warn",
    "cache",
    "app:a",
    "status>=400",
    "http.status=502",
    "client_ip:192.0.2.0/24",
    "clerk:ann",
    "user:*",
];

fn write(dir: &TempDir, name: &str, text: &str) -> String {
    std::fs::write(dir.path().join(name), text).unwrap();
    dir.path().join(name).display().to_string()
}

fn pipeline_file(dir: &TempDir, stages: &Value) -> String {
    write(dir, "pipeline.yaml", &json!({"pipeline_stages": stages}).to_string())
}

fn agent_flag(dir: &TempDir, stages: &Value) -> String {
    let job =
        json!({"job_name": "a", "static_configs": [{"labels": {"app": "a"}}], "pipeline_stages": stages});
    let config =
        json!({"clients": [{"url": "http://127.0.0.1:1/loki/api/v1/push"}], "scrape_configs": [job]});

    format!("-config.file={}", write(dir, "agent.yaml", &config.to_string()))
}

fn drop_matching(selector: &str) -> Value {
    json!({"match": {"selector": selector, "action": "drop"}})
}

fn put_format(node: &Client, definition: &str) {
    node.send(Request::put("/formats/till", json!({"definition": definition}).to_string())).unwrap();
}

fn push_samples(node: &Client, time: i64) {
    node.push(Form::Json, &[Push::new([("app", "a")], (time..).zip(LINES.map(str::to_owned)).collect())]);
}

fn entries(node: &Client, query: &str) -> BTreeSet<(i64, String)> {
    let result = node.lines(&forward(query, node.now_ns() - 10 * DAY_NS, node.now_ns()));

    result.streams.into_values().flatten().collect()
}

fn search(node: &Client, text: &str) -> BTreeSet<(i64, String)> {
    entries(node, &format!("{ALL} | __search__={text:?}"))
}

fn delete(node: &Client, parameters: &[(&str, &str)]) -> Answer {
    let parameters = [parameters, &[("start", "1700000000")]].concat();

    node.send(Request::post(target("/loki/api/v1/delete", &parameters), "")).unwrap()
}

#[test]
fn a_stage_in_a_node_selects_the_lines_that_a_query_finds() {
    let mut random = StdRng::seed_from_u64(1);
    let mut selectors: Vec<String> = TERMS.map(str::to_owned).to_vec();
    for _ in 0..24 {
        let parts: [&[&str]; 4] = [&["", "-"], &TERMS, &[" ", " OR ", " -"], &TERMS[2..]];
        selectors.push(parts.map(|choices| *choices.choose(&mut random).unwrap()).concat());
    }
    for filters in
        [r#"| detected_level="debug""#, r#"!= "miss" | __search__="level:debug""#, r#"| http_status="502""#]
    {
        selectors.push(format!(r#"{{app="b"}} {filters}"#));
    }

    let dir = TempDir::new().unwrap();
    let mark = |(at, selector): (usize, &String)| {
        let stage = json!({"static_labels": {format!("m{at}"): "x"}});
        json!({"match": {"selector": selector, "stages": [stage]}})
    };
    let node = Serve::on(&dir.path().join("data"))
        .set("ingest.pipeline_file", &pipeline_file(&dir, &selectors.iter().enumerate().map(mark).collect()))
        .set("limits.max_label_names_per_series", "50")
        .set("limits.log_level_fields", r#"["grade", "level"]"#)
        .start();
    put_format(&node, TILL);

    let labels = [json!({"app": "a"}), json!({"app": "b"}), json!({"app": "b", "level": "info"})];
    let metadata = [
        json!({}),
        json!({"severity": "debug"}),
        json!({"http.status": "502"}),
        json!({"user": "", "a": "cache"}),
    ];
    let streams = (node.now_ns() - 1000..).take(200).map(|time| {
        let entry = json!([time.to_string(), LINES.choose(&mut random), metadata.choose(&mut random)]);
        json!({"stream": labels.choose(&mut random), "values": [entry]})
    });
    let push = Request::post("/loki/api/v1/push", json!({"streams": Vec::from_iter(streams)}).to_string());
    node.send(push.header("Content-Type", "application/json")).unwrap().expect(204);

    for (at, selector) in selectors.iter().enumerate() {
        let found =
            if selector.starts_with('{') { entries(&node, selector) } else { search(&node, selector) };

        assert_eq!(entries(&node, &format!(r#"{{m{at}="x"}}"#)), found, "{selector}");
        assert!(at >= TERMS.len() || (1..200).contains(&found.len()), "{selector}");
    }
}

#[test]
fn the_agent_drops_the_lines_that_a_query_finds() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    put_format(&node, TILL);
    push_samples(&node, node.now_ns() - 1000);

    let formats =
        json!({"log_format": {"format_files": [write(&dir, "till.toml", TILL)], "multiline": false}});
    for text in ["app:a level:debug", "clerk:ann OR user:ann OR level>=warn"] {
        let found = search(&node, text);

        for stage in [json!({"drop": {"search": text}}), drop_matching(text)] {
            let flag = agent_flag(&dir, &json!([formats, stage]));
            let (_, output, error) = grapevine(&["agent", &flag, "-stdin", "-dry-run"], &LINES.join("\n"));

            for line in LINES {
                let is_found = found.iter().any(|(_, other)| other == line);
                assert_ne!(
                    output.contains(line.rsplit('\x1b').next().unwrap()),
                    is_found,
                    "{stage}: {line}: {error}"
                );
            }
        }
    }
}

#[test]
fn a_mistyped_or_unfinished_selector_is_an_error() {
    let dir = TempDir::new().unwrap();
    let selectors = [
        (r#"{app=shop}"#, "parse error"),
        (r#"app="shop"}"#, "neither a search term"),
        (r#"app!="shop""#, "to match stream labels"),
        (r#"app="shop" != "x""#, "neither a search term"),
        (r#"|= "x""#, "neither a search term"),
        (r#"rate({app="a"}[1m])"#, "neither a search term"),
        (r#"{app="a"} | json"#, "only line filters"),
        (r#"{app="a"} | __search__="""#, "is empty"),
        (" ", "is empty"),
        ("*", "every line"),
        (r#"app:a """#, "every line"),
        ("level:info OR -level:info", "every line"),
        ("app:a ( )", "empty group"),
        ("app:a AND", "without a term"),
        ("-(a OR b", "unclosed"),
        ("level: debug", "without a space"),
        ("-level:(warn OR errro)", "not a level"),
        ("level:debug level:trace", "can never match"),
    ];
    let empty = (json!({"drop": {"search": null, "longer_than": 1}}), "is empty");

    for (stage, expected) in
        selectors.map(|(text, expected)| (drop_matching(text), expected)).into_iter().chain([empty])
    {
        let (code, _, error) = grapevine(&["pipeline", "test", &pipeline_file(&dir, &json!([stage]))], "");

        assert!(code == 2 && error.contains(expected), "{stage}: {error}");
    }
}

#[test]
fn the_checks_reject_a_selector_that_cannot_match_and_warn_about_one_that_might() {
    let dir = TempDir::new().unwrap();

    for (selector, expected_code, expected) in [
        (r#"{app="a", app=~"b.*"}"#, 2, "no value of `app`"),
        (r#"{__search__="level:debug"}"#, 2, "is not a stream label"),
        (r#"{detected_level="debug"}"#, 0, "level:debug"),
        (r#"{detected_level!="error"}"#, 0, "matches every stream"),
        (r#"{client_ip="192.0.2.7"}"#, 0, "client_ip=192.0.2.7"),
        (r#"{status="404"}"#, 0, "status=404"),
        (r#"{level="debug"}"#, 0, "level:debug"),
        (r#"{dest_ip="192.0.2.7", app=~"a.*", app!="ab"}"#, 0, ""),
    ] {
        let check = |arguments: &[&str], expected_code: i32| {
            let (code, _, error) = grapevine(arguments, "");
            assert!(code == expected_code && error.contains(expected), "{selector}: {arguments:?}: {error}");
        };
        let stages = json!([{"labels": {"dest_ip": null}}, drop_matching(selector)]);
        let file = pipeline_file(&dir, &stages);
        let config = format!("[ingest]\npipeline_file = '{file}'\n");

        check(&["pipeline", "test", &file], expected_code);
        check(&["config", "check", &write(&dir, "node.toml", &config)], expected_code);
        check(&["agent", &agent_flag(&dir, &stages), "-check-syntax"], expected_code);
        check(&["agent", &agent_flag(&dir, &stages), "-stdin", "-dry-run"], 0);

        pipeline_file(&dir, &json!([stages[0]]));
        let config =
            format!("{config}[limits]\nretention_stream = [{{selector = '{selector}', period = '1d'}}]");
        check(&["config", "check", &write(&dir, "node.toml", &config)], expected_code);
    }
}

#[test]
fn a_node_with_ineffective_selectors_keeps_all_lines_and_reports_them_until_they_are_fixed() {
    let dir = TempDir::new().unwrap();
    let selector = r#"{detected_level="debug"}"#;
    let rule = format!("[limits]\nretention_stream = [{{selector = '{selector}', period = '1d'}}]");
    let node = Serve::on(&dir.path().join("data"))
        .with(format!("--config={}", write(&dir, "node.toml", &rule)))
        .set("ingest.pipeline_file", &pipeline_file(&dir, &json!([drop_matching(selector)])))
        .listing("never matches")
        .start();
    let reported =
        || String::from_utf8(node.run(&["doctor"]).stdout).unwrap().matches("never matches").count();

    push_samples(&node, node.now_ns() - 5 * DAY_NS);
    assert_eq!((entries(&node, ALL).len(), reported()), (LINES.len(), 2));
    node.says("never matches");

    for (name, text, remaining) in [("pipeline.yaml", "pipeline_stages: []", 1), ("node.toml", "[limits]", 0)]
    {
        write(&dir, name, text);
        node.hang_up();
        until("the problem to be closed", || (reported() == remaining).then_some(()));
    }
}

#[test]
fn debug_lines_expire_first_with_the_settings_of_the_manual() {
    let dir = TempDir::new().unwrap();
    let file = write(&dir, "pipeline.yaml", &commands("storage", "static_labels"));
    let serve = Serve::on(&dir.path().join("data")).set("ingest.pipeline_file", &file);
    let node = serve.start();

    push_samples(&node, node.now_ns() - 5 * DAY_NS);
    let expiring = search(&node, "level:debug");
    push_samples(&node, node.now_ns() - 1000);
    let kept = &entries(&node, ALL) - &expiring;
    assert_eq!(expiring.len(), 3);
    node.flush();
    node.stop();

    let config = write(&dir, "node.toml", &commands("storage", r#"{retention="short"}"#));
    let node = serve.with(format!("--config={config}")).listing("rejected lines").start();
    until("the old debug lines to expire", || (entries(&node, ALL) == kept).then_some(()));

    // An error would make an agent send all lines of that age again, with other times.
    push_samples(&node, node.now_ns() - 6 * DAY_NS);
    assert_eq!(entries(&node, ALL).len(), kept.len() + LINES.len() - expiring.len());

    write(&dir, "search.toml", "[limits]\nretention_stream = [{selector = 'level:debug', period = '1d'}]");
    let (code, _, error) = grapevine(&["config", "check", &config.replace("node.toml", "search.toml")], "");
    assert!(code == 2 && error.contains("match: {selector: 'level:debug'"), "{error}");
}

#[test]
fn a_delete_request_rejects_a_search_with_other_stages_and_accepts_an_exact_level() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    push_samples(&node, node.now_ns() - DAY_NS);
    let mut kept = entries(&node, ALL);

    for text in ["ann", "level:debug", "user=ann"] {
        delete(&node, &[("search", text)]).expect(400);
        delete(&node, &[("query", &format!("{ALL} | json | __search__={text:?}"))]).expect(400);
    }
    assert_eq!(entries(&node, ALL), kept);

    delete(&node, &[("query", r#"{app="a"} | json | level="20""#)]).expect(204);
    kept.retain(|(_, line)| line != LINES[2]);
    assert_eq!(entries(&node, ALL), kept);
}
