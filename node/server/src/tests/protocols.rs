//! Sends the same records through every protocol, and expects the same result.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;

use grapevine_access::hash::new_token;
use grapevine_base::config::sections::collecting::{AutoBool, Syslog};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::pipeline::Pipeline;
use grapevine_ingest::push::formats::lines::Line;
use grapevine_ingest::push::request::Context;
use grapevine_pipeline::syslog::listen::{Take, Transport};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use crate::dry_run;
use crate::listeners::syslog::receiver::Receiver;
use crate::replication::tests::{NOW, Trio};
use crate::testbed::{SECOND, Testbed};

pub(super) const THEN: i64 = (NOW / SECOND - 60) * SECOND;
pub(super) const WITH_FIELDS: [&str; 5] = ["jsonl", "bulk", "hec", "otlp", "gelf"];

fn any_value(value: &Value) -> Value {
    match value {
        Value::Object(_) => json!({"kvlistValue": {"values": attributes(value)}}),
        Value::Array(items) => json!({"arrayValue": {"values": Vec::from_iter(items.iter().map(any_value))}}),
        _ => json!({"stringValue": value}),
    }
}

fn attributes(fields: &Value) -> Vec<Value> {
    fields
        .as_object()
        .unwrap()
        .iter()
        .map(|(key, value)| json!({"key": key, "value": any_value(value)}))
        .collect()
}

/// An error of the service that is named like the protocol.
pub(super) fn record(protocol: &str, line: &str, fields: &Value) -> String {
    let mut document =
        json!({"message": line, "app": protocol, "level": "error", "timestamp": THEN / SECOND});
    document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    match protocol {
        "syslog" => {
            let text = if fields == &json!({}) { line.to_owned() } else { document.to_string() };
            format!("<11>1 {} host syslog - - - {text}", jiff::Timestamp::from_second(THEN / SECOND).unwrap())
        }
        "loki" => {
            let values = [[THEN.to_string(), document.to_string()]];
            json!({"streams": [{"stream": {"app": "loki"}, "values": values}]}).to_string()
        }
        "hec" => json!({"event": document}).to_string(),
        "otlp" => {
            let record = json!({
                "timeUnixNano": THEN.to_string(),
                "severityNumber": 17,
                "body": {"stringValue": line},
                "attributes": attributes(fields),
            });
            let resource = json!({"attributes": attributes(&json!({"service.name": "otlp"}))});
            json!({"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [record]}]}]})
                .to_string()
        }
        _ => document.to_string(),
    }
}

/// Like [`record`], seven milliseconds later.
fn record_with_fraction(protocol: &str, line: &str) -> String {
    let time = THEN + 7_000_000;

    match protocol {
        "otlp" => record(protocol, line, &json!({})).replace(&THEN.to_string(), &time.to_string()),
        _ => record(protocol, line, &json!({"timestamp": time / 1_000_000})),
    }
}

/// Sends records in one request, and returns whether it succeeded.
pub(super) async fn send(bed: &Testbed, protocol: &str, records: &[String]) -> bool {
    send_with_key(bed, protocol, records, None).await
}

async fn send_with_key(bed: &Testbed, protocol: &str, records: &[String], key: Option<&str>) -> bool {
    let path = match protocol {
        "syslog" => {
            let receiver = Receiver::new(
                &Syslog { use_incoming_timestamp: AutoBool(Some(true)), ..Syslog::default() },
                bed.node.intake("fake".into()),
            );
            let frames =
                records.iter().map(|text| ([127, 0, 0, 1].into(), bytes::Bytes::from(text.clone()).into()));
            receiver.take(frames.collect(), Transport::Tcp).await;
            return true;
        }
        "jsonl" => "/ingest/jsonl",
        "bulk" => "/elasticsearch/_bulk",
        "hec" => "/services/collector/event",
        "otlp" => "/otlp/v1/logs",
        "gelf" => "/gelf",
        _ => "/loki/api/v1/push",
    };
    let action = if protocol == "bulk" { "{\"index\":{},\"attempts\":0}\n" } else { "" };
    let body: String = records.iter().flat_map(|record| [action, record, "\n"]).collect();
    let mut headers = vec![("Content-Type", "application/json")];
    headers.extend(key.map(|key| ("Idempotency-Key", key)));
    bed.call_text("POST", path, &headers, &body).await.0.is_success()
}

pub(super) async fn stored(bed: &Testbed, protocol: &str, stages: &str) -> Vec<String> {
    let query = format!(r#"{{service_name="{protocol}"}} {stages} | keep service_name"#);
    let params = [
        ("query", query.as_str()),
        ("start", &THEN.to_string()),
        ("end", &(NOW + 60 * SECOND).to_string()),
        ("direction", "forward"),
        ("limit", "1000"),
    ];
    let body = bed.get("/loki/api/v1/query_range", &params).await;
    body["data"]["result"][0]["values"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|value| value[1].as_str().unwrap().to_owned())
        .collect()
}

pub(super) async fn with_pipeline(stages: &str) -> Testbed {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, stages).unwrap();
    Testbed::new(NOW, &[("ingest.pipeline_file", file.path().to_str().unwrap())]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_of_a_whole_second_are_all_kept_in_order_on_one_node_and_across_three() {
    let (single, trio) = (Testbed::new(NOW, &[]).await, Trio::new(false).await);
    for beds in [[&single; 3], [0, 1, 2].map(|n| trio.bed(n))] {
        for protocol in WITH_FIELDS.into_iter().chain(["syslog"]) {
            let mut expected = Vec::new();
            for (n, last) in ["first", "second", "third"].into_iter().enumerate() {
                let lines = [&["denied"; 10][..], &[last]].concat();
                let records = Vec::from_iter(lines.iter().map(|line| record(protocol, line, &json!({}))));
                assert!(
                    send(beds[n], protocol, &records).await && send(beds[n], protocol, &records[..1]).await
                );
                assert!(send(beds[(n + 1) % 3], protocol, &records).await);
                expected.extend([&lines[..], &["denied"], &lines].concat());
            }
            assert_eq!(
                stored(beds[0], protocol, r#"| detected_level="error""#).await,
                expected,
                "{protocol}"
            );
        }
    }
}

#[tokio::test]
async fn documents_with_ids_and_without_times_are_stored_once() {
    let bed = Testbed::new(NOW, &[]).await;
    let document = record("bulk", "now", &json!({"timestamp": null}));
    for id in ["a", "a", "b", "a"] {
        let body = format!("{}\n{document}\n", json!({"index": {"_id": id}}));
        let (status, text) = bed
            .call_text("POST", "/elasticsearch/_bulk", &[("Content-Type", "application/json")], &body)
            .await;
        assert!(status.is_success(), "{text}");
    }

    assert_eq!(stored(&bed, "bulk", "").await, ["now", "now"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotency_key_tells_a_retry_from_equal_events_on_any_node() {
    let trio = Trio::new(false).await;
    for protocol in WITH_FIELDS {
        let records =
            |lines: &[&str]| Vec::from_iter(lines.iter().map(|line| record(protocol, line, &json!({}))));
        let without_time =
            record(protocol, "now", &json!({"timestamp": null})).replace(&THEN.to_string(), "0");
        for records in [records(&["paid"]), records(&["in", "out"]), vec![without_time]] {
            for (n, key) in ["a", "a", "b", "a", "b"].into_iter().enumerate() {
                trio.bed(n % 3).set_clock(NOW + 100 * n as i64 + 1);
                assert!(send_with_key(trio.bed(n % 3), protocol, &records, Some(key)).await);
            }
        }

        let mut lines = stored(trio.bed(0), protocol, "").await;
        lines.sort();
        assert_eq!(lines, ["in", "in", "now", "now", "out", "out", "paid", "paid"], "{protocol}");
    }
}

#[tokio::test]
async fn a_regrouped_retry_of_lines_that_masking_makes_equal_is_stored_once() {
    let bed = with_pipeline("pipeline_stages: [mask: {patterns: [email]}]").await;
    for protocol in ["jsonl", "bulk", "hec", "otlp"] {
        let records =
            Vec::from_iter((0..9).map(|n| record_with_fraction(protocol, &format!("to{n}@example.com"))));
        for part in [0..3, 3..6, 3..8, 3..5, 5..9] {
            assert!(send(&bed, protocol, &records[part]).await);
        }
        assert_eq!(stored(&bed, protocol, "").await.len(), 9, "{protocol}");
    }

    for protocol in ["jsonl", "elasticsearch", "splunk", "otlp"] {
        let sample = format!("grapevine_retried_lines_total{{protocol=\"{protocol}\"}} 8\n");
        assert!(bed.node.metrics.text().contains(&sample), "{sample}");
    }
}

#[tokio::test]
async fn stages_see_fields_and_lines_that_they_make_equal_are_kept() {
    let stages = "pipeline_stages: [json: {expressions: {team: user.team}, drop_malformed: true}, drop: \
        {source: team, value: test}, mask: {patterns: [email]}]";
    let (bed, pipeline) = (with_pipeline(stages).await, Pipeline::parse(stages, Tenancy::Single).unwrap());
    let context =
        Context { tenant: "fake", limits: bed.node.limits.of("fake"), cache: &Default::default(), now: NOW };
    for protocol in WITH_FIELDS.into_iter().chain(["loki"]) {
        for (line, team) in [("a@example.com", "shop"), ("b@example.com", "shop"), ("noise", "test")] {
            let fields = if protocol == "gelf" {
                json!({"_user.team": team})
            } else {
                json!({"user": {"team": team}})
            };
            assert!(send(&bed, protocol, &[record(protocol, line, &fields)]).await);
            let sample = Line {
                text: record(&protocol.replace("loki", "jsonl"), line, &fields).into(),
                ..Line::default()
            };
            let batch = dry_run::decode(protocol, sample, &[], &context).unwrap();
            assert_eq!(
                dry_run::process(&pipeline, batch, &context).unwrap().0.is_empty(),
                team == "test",
                "{protocol}"
            );
        }
        let lines = stored(&bed, protocol, "").await;
        assert!(lines.len() == 2 && lines[0] == lines[1], "{protocol}: {lines:?}");
    }
}

/// The contents of all files, with those of gzip files also decompressed.
fn contents(path: &Path) -> Vec<u8> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| contents(&entry.unwrap().path())).collect();
    }
    let (bytes, mut text) = (std::fs::read(path).unwrap_or_default(), Vec::new());
    let _ = flate2::read::MultiGzDecoder::new(&bytes[..]).read_to_end(&mut text);
    [bytes, text].concat()
}

#[tokio::test]
async fn planted_secrets_reach_no_file_and_other_fields_are_unchanged() {
    let (bed, plain) =
        (with_pipeline("pipeline_stages: [mask: {fields: [password]}]").await, Testbed::new(NOW, &[]).await);
    let (documents, mut runner) =
        ((r#"[ "'\\,}&=é\n]{0,6}"#, proptest::collection::vec(0..4_u8, 0..4)), TestRunner::deterministic());
    for n in 0..24 {
        let (noise, nesting) = documents.new_tree(&mut runner).unwrap().current();
        let fields = |secret: &str| {
            nesting.iter().fold(json!({"password": secret, "password_hint": noise}), |inner, kind| match kind
            {
                0 => json!({"list": [inner], "z": "kept"}),
                1 => json!({"encoded": inner.to_string(), "z": "kept"}),
                _ => json!({"nested": inner, "z": "kept"}),
            })
        };
        for protocol in WITH_FIELDS.into_iter().chain(["loki", "syslog"]) {
            assert!(
                send(
                    &bed,
                    protocol,
                    &[record(protocol, &n.to_string(), &fields(&format!("SECRET{noise}SECRET")))]
                )
                .await
            );
            assert!(send(&plain, protocol, &[record(protocol, &n.to_string(), &fields("[masked]"))]).await);
        }
    }
    let unflushed = contents(bed.dir.path());
    bed.flush().await;
    let files = String::from_utf8_lossy(&[unflushed, contents(bed.dir.path())].concat()).into_owned();
    assert!(files.contains("[masked]") && !files.contains("SECRET"));
    let params = [("query", r#"{service_name=~".+"}"#), ("limit", "1000")];
    let (found, expected) = (
        bed.get("/loki/api/v1/query_range", &params).await,
        plain.get("/loki/api/v1/query_range", &params).await,
    );
    let streams = |body: &Value| {
        BTreeSet::from_iter(body["data"]["result"].as_array().unwrap().iter().map(Value::to_string))
    };
    assert_eq!(Vec::from_iter(streams(&found).symmetric_difference(&streams(&expected))), [""; 0]);
}

#[tokio::test]
async fn oversized_fields_and_batches_are_stored_and_paid_off_afterwards() {
    for protocol in WITH_FIELDS {
        let bed = Testbed::new(
            NOW,
            &[("limits.ingestion_rate_mb", "0.01"), ("limits.ingestion_burst_size_mb", "0.01")],
        )
        .await;
        let large = record(protocol, "failed", &json!({"stack": "at ".repeat(30_000) + "needle"}));
        let small = [record(protocol, "next", &json!({}))];
        assert!(send(&bed, protocol, &[large]).await && !send(&bed, protocol, &small).await, "{protocol}");
        assert_eq!(stored(&bed, protocol, r#"|= "needle""#).await.len(), 1, "{protocol}");
        bed.set_clock(NOW + 10 * SECOND);
        assert!(send(&bed, protocol, &small).await, "{protocol}");
    }
}

#[tokio::test]
async fn chosen_labels_leave_room_for_other_streams_and_rejections_are_counted() {
    let bed = Testbed::new(NOW, &[("limits.max_global_streams_per_user", "20")]).await;
    let visits = Vec::from_iter(
        (0..50)
            .map(|n| record("jsonl", "GET /", &json!({"host": format!("10.0.0.{n}"), "timestamp": "soon"}))),
    );
    assert!(send(&bed, "jsonl", &visits).await);
    assert_eq!(stored(&bed, "jsonl", r#"| host=~"10.+""#).await.len(), 50);
    for n in 0..4 {
        let push = record("loki", "started", &json!({})).replace("loki", &n.to_string());
        assert_eq!(send(&bed, "loki", &[push]).await, n < 3);
    }
    for sample in [
        r#"reason="stream_limit",tenant="fake"} 1"#,
        r#"reason="impossible_timestamp"} 50"#,
        r#"reason="too_many_names"} 34"#,
    ] {
        assert!(bed.node.metrics.text().contains(sample), "{sample}");
    }
}

#[tokio::test]
async fn a_request_that_a_retry_would_duplicate_is_stored_whole_or_not_at_all() {
    for time in [json!(null), json!(THEN / SECOND)] {
        let limits = [("limits.per_stream_rate_limit", "10B"), ("limits.per_stream_rate_limit_burst", "10B")];
        let bed = Testbed::new(NOW, &limits).await;
        let records =
            ["a", "b"].map(|host| record("jsonl", "ten bytes.", &json!({"host": host, "timestamp": time})));

        assert!(send(&bed, "jsonl", &records[..1]).await && !send(&bed, "jsonl", &records).await);
        bed.set_clock(NOW + SECOND);
        assert!(send(&bed, "jsonl", &records).await);
        assert_eq!(stored(&bed, "jsonl", "").await.len(), 3);
    }
}

#[tokio::test]
async fn equal_batches_of_a_flood_within_one_millisecond_are_all_kept() {
    let bed = Testbed::new(NOW, &[]).await;
    for protocol in ["jsonl", "bulk"] {
        let records = vec![record(protocol, "denied", &json!({"timestamp": THEN / 1_000_000 + 123})); 16];
        assert!(send(&bed, protocol, &records).await && send(&bed, protocol, &records).await);
        assert_eq!(stored(&bed, protocol, "").await.len(), 32, "{protocol}");
    }
}

#[tokio::test]
async fn the_stream_limit_does_not_reject_the_lines_of_active_streams() {
    let bed = Testbed::new(NOW, &[("limits.max_global_streams_per_user", "1")]).await;
    assert!(send(&bed, "loki", &[record("loki", "first", &json!({}))]).await);
    let streams =
        ["new", "loki"].map(|app| json!({"stream": {"app": app}, "values": [[THEN.to_string(), "second"]]}));
    assert!(!send(&bed, "loki", &[json!({"streams": streams}).to_string()]).await);
    assert_eq!((stored(&bed, "loki", "").await.len(), stored(&bed, "new", "").await.len()), (2, 0));
}

#[tokio::test]
async fn tokens_are_redacted_and_only_retries_are_merged() {
    let tokens = [new_token().unwrap(), new_token().unwrap()];

    for bed in
        [Testbed::new(NOW, &[]).await, with_pipeline("pipeline_stages: [static_labels: {env: test}]").await]
    {
        for protocol in ["jsonl", "bulk", "hec", "otlp", "loki"] {
            for token in [&tokens[0], &tokens[1], &tokens[0]] {
                // Only in Loki's protocol is a request with a single text taken for a retry.
                let records = [format!("a\n{token}").as_str(), "other"]
                    .map(|line| record_with_fraction(protocol, line));
                let count = if protocol == "loki" { 1 } else { 2 };
                assert!(send(&bed, protocol, &records[..count]).await);
            }

            let lines = stored(&bed, protocol, r#"!= "other""#).await;
            assert_eq!(lines.len(), 2, "{protocol}: {lines:?}");
            assert!(lines.iter().all(|line| line.contains("gv_REDACTED")), "{protocol}: {lines:?}");
        }
        assert!(bed.node.metrics.text().contains("grapevine_redacted_secrets_total{tenant=\"fake\"} 15\n"));
    }
}

#[tokio::test]
async fn tokens_in_fields_are_redacted() {
    let bed = Testbed::new(NOW, &[]).await;
    let token = new_token().unwrap();

    for protocol in WITH_FIELDS.into_iter().chain(["syslog"]) {
        assert!(send(&bed, protocol, &[record(protocol, "ran", &json!({"command": token}))]).await);

        let found = stored(&bed, protocol, r#"| json | drop __error__ | command="gv_REDACTED""#).await;
        assert_eq!(found.len(), 1, "{protocol}");
    }
}
