//! What a recorded node or cluster stores, and the answers that show whether it is still there.
//!
//! The recorded answers depend on the queries, so add a new query only for the releases that are recorded with it.

use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::client::{Client, LIMIT, target};
use crate::harness::http::Request;
use crate::harness::workload::START;
use crate::releases::release::Version;

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3600 * SECOND;
/// The number of lines in a round, for each of the regular streams.
const LINES: usize = 80;
const TENANTS: [&str; 2] = ["shop", "ship"];

/// The first releases with these features.
const SEARCHES_AND_SILENCES: Version = Version(0, 1, 1);
const SEARCH_INDEXES: Version = Version(0, 1, 1);
const DASHBOARDS: Version = Version(0, 2, 0);
const FORMATS: Version = Version(0, 4, 0);

const RULES: &str =
    "name: gates\nrules:\n- alert: Jammed\n  expr: sum(rate({app=\"gate\"}[5m])) > 1\n  for: 5m\n";
const FORMAT: &str =
    "name = 'gate'\n[[messages]]\npattern = 'gate %{int:gate} %{word:state} by %{word:user}'\n";

const LOG_QUERIES: [&str; 3] =
    [r#"{job=~".+"}"#, r#"{job="regular"} |= "192.0.2.17 ""#, r#"{job="odd"} | trace_id="1-3""#];
const METRIC_QUERIES: [&str; 3] = [
    r#"sum by (app) (count_over_time({job=~".+"} [4d]))"#,
    r#"sum(bytes_over_time({job=~".+"} [4d]))"#,
    r#"sum by (status) (count_over_time({app="api"} | logfmt | status >= 500 [4d]))"#,
];
/// It needs the custom format, and reads the stored columns.
const FORMAT_QUERY: &str = r#"sum(count_over_time({app="gate"} | __search__="state=jammed" [4d]))"#;

/// Pushes one round of lines to each tenant. The rounds cross midnight, and each has late lines for earlier days.
pub fn push(node: &Client, round: usize) {
    let start = START + 4 * HOUR * round as i64;

    for tenant in TENANTS {
        let mut streams = Vec::new();
        for app in ["ssh", "web", "api", "queue", "gate"] {
            let entry = |index: usize| {
                json!([(start + 170 * SECOND * index as i64).to_string(), line(app, round * LINES + index)])
            };
            let values: Vec<Value> = (0..LINES).map(entry).collect();
            streams.push(json!({"stream": {"job": "regular", "app": app, "host": tenant}, "values": values}));
        }

        let long = "x".repeat(70_000);
        let odd =
            ["Größe überschritten: Żółć", "failed\n\tat first\n\tat second", "", r#"{"a":[1,2.50]}"#, &long];
        let entry = |(text, index): (&&str, i64)| {
            let metadata = json!({"trace_id": format!("{round}-{index}"), "user": "é"});
            json!([(start + index).to_string(), text, metadata])
        };
        let values: Vec<Value> = odd.iter().zip(0..).map(entry).collect();
        streams.push(json!({"stream": {"job": "odd", "app": "odd"}, "values": values}));

        let entry =
            |hours: i64| json!([(start - hours * HOUR).to_string(), format!("{tenant} is {hours}h late")]);
        streams.push(json!({"stream": {"job": "late", "app": "late"}, "values": [entry(24), entry(48)]}));

        let body = json!({"streams": streams});
        send(&node.tenant(tenant), Request::post("/loki/api/v1/push", body.to_string()), "json");
    }
}

fn line(app: &str, number: usize) -> String {
    let id = xxh3_64(&number.to_le_bytes());
    let (address, status) = (format!("192.0.2.{}", id % 50), [200, 200, 404, 500, 503][number % 5]);

    match app {
        "ssh" => format!(
            "sshd[{}]: Failed password for admin from {address} port {} ssh2",
            700 + number,
            30_000 + number
        ),
        "web" => format!(
            r#"{address} - - [01/Jan/2026:10:00:00 +0000] "GET /items/{number} HTTP/1.1" {status} 512"#
        ),
        "api" => format!(
            "level={} status={status} request={:08x}",
            if status < 500 { "info" } else { "error" },
            id >> 32
        ),
        "queue" => json!({"level": "warn", "msg": "a job was retried", "job_number": number}).to_string(),
        _ => format!("gate {} {} by fitter", number % 4, if status == 404 { "jammed" } else { "opened" }),
    }
}

/// Saves a rule group, a search, a silence, a dashboard and a format, as far as the release has them.
pub fn save_state(node: &Client, release: Version) {
    let shop = node.tenant("shop");
    let put = |path: &str, body: Value| send(&shop, Request::put(path, body.to_string()), "json");
    send(&shop, Request::post("/loki/api/v1/rules/yard", RULES), "yaml");

    if release >= SEARCHES_AND_SILENCES {
        put("/searches/Failed%20logins", json!({"search": "q=failed&t=1h"}));
        let silence = json!({
            "matchers": [{"name": "alertname", "value": "Jammed", "isRegex": false}],
            "startsAt": "2026-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z", "createdBy": "ops", "comment": "repairs",
        });
        send(&shop, Request::post("/alertmanager/api/v2/silences", silence.to_string()), "json");
    }
    if release >= DASHBOARDS {
        put("/dashboards/Yard", json!({"panels": [{"title": "Jams", "type": "number", "query": "jammed"}]}));
    }
    if release >= FORMATS {
        put("/formats/gate", json!({"definition": FORMAT}));
    }
}

/// Requests the deletion of some lines of the first round.
pub fn delete_lines(node: &Client) {
    let [start, end] = [START, START + 2 * HOUR].map(|time| (time / SECOND).to_string());
    let parameters = [("query", r#"{app="web"} |= " 404 ""#), ("start", &start), ("end", &end)];

    send(&node.tenant("shop"), Request::post(target("/loki/api/v1/delete", &parameters), ""), "json");
}

/// Has the node store its search indexes and columns.
pub fn build_indexes(node: &Client, release: Version) {
    if release >= SEARCH_INDEXES {
        send(node, Request::post("/workers/slice/run", ""), "json");
    }
}

fn send(client: &Client, request: Request, media_type: &str) {
    let response = client.send(request.header("Content-Type", &format!("application/{media_type}"))).unwrap();

    assert!((200..300).contains(&response.status), "{}: {}", response.status, response.text());
}

/// The answers for what a release has stored, or the first warning.
pub fn answers(node: &Client, release: Version) -> Result<Value, String> {
    let mut answers = json!({"state": state(&node.tenant("shop"), release)});
    for tenant in TENANTS {
        answers[tenant] = query_results(&node.tenant(tenant), release)?;
    }
    Ok(answers)
}

fn query_results(client: &Client, release: Version) -> Result<Value, String> {
    let [start, end] = [START - 72 * HOUR, START + 24 * HOUR].map(|time| time.to_string());
    let range = [("start", start.as_str()), ("end", &end)];
    let get = |path: &str, parameters: &[(&str, &str)]| {
        let mut response = client.ask(&format!("/loki/api/v1/{path}"), parameters).expect(200).json();
        match response["warnings"].get(0) {
            Some(warning) => Err(format!("{parameters:?}: {warning}")),
            None => Ok(response["data"].take()),
        }
    };

    let mut results = json!({});
    for query in LOG_QUERIES {
        let data =
            get("query_range", &[range[0], range[1], ("query", query), ("limit", &LIMIT.to_string())])?;
        results[query] = digest(items(&data["result"]).flat_map(entries));
    }
    for query in METRIC_QUERIES.into_iter().chain((release >= FORMATS).then_some(FORMAT_QUERY)) {
        let data = get("query", &[("query", query), ("time", &end)])?;
        let samples = items(&data["result"])
            .map(|series| format!("{} {}", pairs(&series["metric"]), series["value"][1]));
        results[query] = digest(samples);
    }

    results["labels"] = digest(items(&get("labels", &range)?).map(Value::to_string));
    results["series"] =
        digest(items(&get("series", &[range[0], range[1], ("match[]", LOG_QUERIES[0])])?).map(pairs));
    Ok(results)
}

/// Each entry of a stream with its labels, metadata and time.
fn entries(stream: &Value) -> impl Iterator<Item = String> {
    let labels = pairs(&stream["stream"]);

    items(&stream["values"]).map(move |entry| format!("{labels} {entry}"))
}

/// The sorted labels, without the level, which a later release may detect better.
fn pairs(labels: &Value) -> String {
    let stored = labels.as_object().unwrap().iter().filter(|(name, _)| *name != "detected_level");
    let mut pairs: Vec<String> = stored.map(|(name, value)| format!("{name}={value}")).collect();

    pairs.sort();
    pairs.join(",")
}

/// The number of texts and a hash that does not depend on their order.
fn digest(texts: impl Iterator<Item = String>) -> Value {
    let mut texts: Vec<String> = texts.collect();
    texts.sort();

    json!(format!("{} with hash {:016x}", texts.len(), xxh3_64(texts.join("\n").as_bytes())))
}

fn state(shop: &Client, release: Version) -> Value {
    let get = |path: &str| shop.get(path).expect(200).json();
    let mut state = json!({
        "rules": shop.get("/loki/api/v1/rules").text(),
        "deletions": members(&get("/loki/api/v1/delete"), &["query", "start_time", "end_time"]),
    });

    if release >= SEARCHES_AND_SILENCES {
        state["searches"] = members(&get("/searches")["searches"], &["name", "search"]);
        state["silences"] =
            members(&get("/alertmanager/api/v2/silences"), &["id", "endsAt", "createdBy", "comment"]);
    }
    if release >= DASHBOARDS {
        state["panels"] =
            members(&shop.get("/dashboards/Yard").json()["panels"], &["title", "type", "query"]);
    }
    if release >= FORMATS {
        let formats = get("/formats");
        let custom: Value =
            items(&formats["formats"]).filter(|format| format["built_in"] != true).cloned().collect();
        state["formats"] = members(&custom, &["name", "definition"]);
    }
    state
}

/// Each object of a list as a text with these members.
fn members(list: &Value, names: &[&str]) -> Value {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);

    items(list)
        .map(|object| Vec::from_iter(names.iter().map(|name| text(&object[name]))).join(" | "))
        .collect()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().unwrap_or_else(|| panic!("expected an array: {array}")).iter()
}
