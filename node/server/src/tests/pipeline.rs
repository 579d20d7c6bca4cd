//! Tests of the ingest pipeline on a whole node.

use std::path::PathBuf;

use grapevine_access::hash::{of_token, token_text};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::pipeline::{INVALID_FILE, Pipeline};
use grapevine_ingest::push::error::ErrorCode;
use grapevine_ingest::push::formats::lines::{self, Line, StreamLines};
use grapevine_ingest::push::receipt::Verdict;
use grapevine_ingest::push::request::Context;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::listeners::syslog::intake::{Input, Intake, NodeParts, Sender};
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
const MASK: &str = "pipeline_stages: [mask: {patterns: [email]}]";
/// Takes the tenant from `to=` in the line, and the label `app` from `app=`.
const ROUTING: &str = "
allowed_tenants: [b, c]
pipeline_stages:
  - logfmt: {mapping: {to: , app: , __audit__: }}
  - drop: {expression: noise, drop_counter_reason: noise}
  - labels: {app: , __audit__: }
  - tenant: {source: to}
";
const TENANTS: (&str, &str) = ("tenancy", "header");

struct Bed {
    bed: Testbed,
    file: PathBuf,
    _dir: TempDir,
}

impl Bed {
    async fn new(pipeline: &str, flags: &[(&str, &str)]) -> Bed {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pipeline.yaml");
        std::fs::write(&file, pipeline).unwrap();
        let flags = [flags, &[("ingest.pipeline_file", file.to_str().unwrap())]].concat();
        Bed { bed: Testbed::new(NOW, &flags).await, file, _dir: dir }
    }

    async fn push(&self, tenant: &str, labels: Value, values: Value) -> (u16, String) {
        let headers = [("X-Scope-OrgID", tenant), ("Authorization", "Bearer writer")];
        let body = json!({"streams": [{"stream": labels, "values": values}]});
        let (status, text) = self.bed.call_with("POST", "/loki/api/v1/push", &headers, Some(body)).await;
        (status.as_u16(), text)
    }

    /// The streams of a tenant, as a query returns them.
    async fn streams(&self, tenant: &str) -> Vec<Value> {
        let (start, end) = ((NOW - 60 * SECOND).to_string(), (NOW + SECOND).to_string());
        let params = [
            ("query", r#"{service_name=~".+"}"#),
            ("start", &start),
            ("end", &end),
            ("direction", "forward"),
        ];
        let headers = [("X-Scope-OrgID", tenant), ("Authorization", "Bearer reader")];
        let (_, body) = self
            .bed
            .call_with("GET", &with_params("/loki/api/v1/query_range", &params), &headers, None)
            .await;
        serde_json::from_str::<Value>(&body).expect(&body)["data"]["result"].as_array().unwrap().clone()
    }

    async fn lines(&self, tenant: &str) -> Vec<String> {
        let streams = self.streams(tenant).await;
        let values = streams.iter().flat_map(|stream| stream["values"].as_array().unwrap());
        let mut lines: Vec<String> = values.map(|value| value[1].as_str().unwrap().to_owned()).collect();
        lines.sort();
        lines
    }

    fn assert_metric(&self, line: &str) {
        let text = self.bed.node.metrics.text();
        assert!(text.lines().any(|known| known == line), "no `{line}` in {text}");
    }
}

fn values(lines: &[&str]) -> Value {
    lines.iter().map(|line| json!([NOW.to_string(), line])).collect()
}

fn stream(app: &str, lines: &[&str]) -> StreamLines {
    let line = |text: &&str| Line { timestamp: NOW, text: text.as_bytes().to_vec(), metadata: Vec::new() };
    StreamLines { labels: vec![("app".into(), app.into())], lines: lines.iter().map(line).collect() }
}

#[tokio::test]
async fn lines_metadata_labels_and_errors_are_masked() {
    let bed = Bed::new(MASK, &[("limits.max_line_size", "20")]).await;
    let values = json!([[NOW.to_string(), "to ada@example.com", {"user": "ada@example.com"}], [NOW.to_string(), "x".repeat(21)]]);
    let (status, error) = bed.push("fake", json!({"app": "ada@example.com"}), values).await;
    assert!(status == 400 && error.contains("[masked]") && !error.contains("ada@"), "{error}");
    let streams = bed.streams("fake").await;
    for name in ["app", "service_name", "user"] {
        assert_eq!(streams[0]["stream"][name], "[masked]", "{streams:?}");
    }
    assert_eq!(bed.lines("fake").await, ["to [masked]"]);

    let mut twice = stream("ada@example.com", &["x"]);
    twice.labels.push(("app".into(), "bob@example.com".into()));
    let error = bed.bed.node.distributor.take("fake".into(), vec![twice]).await.unwrap_err().message;
    assert!(error.contains("duplicate") && !error.contains('@'), "{error}");
}

#[tokio::test]
async fn lines_that_become_equal_are_all_kept_and_a_retry_adds_none() {
    let bed = Bed::new(MASK, &[]).await;
    for _ in 0..2 {
        assert_eq!(
            bed.push("fake", json!({"app": "x"}), values(&["a@x.de", "b@x.de", "c@x.de"])).await.0,
            204
        );
    }
    assert_eq!(bed.lines("fake").await, ["[masked]"; 3]);
}

#[tokio::test]
async fn stages_see_nanoseconds_and_exact_timestamps_are_not_converted() {
    let bed = Bed::new("pipeline_stages: [drop: {older_than: 1h}]", &[]).await;
    assert_eq!(bed.push("fake", json!({"app": "x"}), json!([["1700000000", "in seconds"]])).await.0, 204);
    let mut old = stream("x", &["from 1970"]);
    old.lines[0].timestamp = NOW / SECOND;
    bed.bed.node.distributor.take("fake".into(), vec![old]).await.unwrap();
    assert_eq!(bed.lines("fake").await, ["in seconds"]);
}

#[tokio::test]
async fn each_tenant_has_its_own_limits_and_verdicts_refer_to_the_decoded_entries() {
    let bed = Bed::new(ROUTING, &[TENANTS]).await;
    let limits = "tenancy = 'header'\n[tenants.b.limits]\nmax_line_size = 9\n\
                  [tenants.c.limits]\ningestion_rate_mb = 0.000001\ningestion_burst_size_mb = 0.000001";
    bed.bed.node.reload(&grapevine_base::config::Config::load(limits, [], []).unwrap()).unwrap();
    bed.bed.node.distributor.take("c".into(), vec![stream("x", &["uses up the burst"])]).await.unwrap();
    let texts = [
        "to=b too long",
        "noise",
        "to=c",
        "stays here, long",
        "to=d",
        "to=b",
        "to=__audit__",
        "__audit__=x",
        "noise",
    ];
    let streams = [stream("x", &texts[..4]), stream("y", &texts[4..])];
    let decode =
        move |context: &Context<'_>| Ok((lines::batch(&streams, context.naming(), context.cache)?, ()));
    let receipt = bed.bed.node.distributor.ingest_records("a".into(), decode).await.unwrap();
    let (ok, invalid) = (Verdict::Accepted, Verdict::Invalid);
    assert_eq!(receipt.verdicts, [invalid, ok, Verdict::RateLimited, ok, invalid, ok, invalid, invalid, ok]);
    assert_eq!(receipt.error.unwrap().code, ErrorCode::RateLimited);
    assert_eq!([bed.lines("a").await, bed.lines("b").await], [["stays here, long"], ["to=b"]]);
    assert_eq!(bed.bed.node.ingester.heads().len(), 3);
    bed.assert_metric(r#"grapevine_pipeline_dropped_lines_total{reason="noise",tenant="a"} 2"#);
    bed.assert_metric(r#"loki_discarded_samples_total{reason="pipeline_tenant_not_allowed",tenant="a"} 2"#);
    bed.assert_metric(r#"loki_discarded_samples_total{reason="pipeline_reserved_label",tenant="a"} 1"#);
    bed.assert_metric(r#"loki_distributor_lines_received_total{tenant="b"} 1"#);
}

#[tokio::test]
async fn a_crafted_line_or_label_does_not_widen_what_a_user_may_write() {
    let users = tempfile::NamedTempFile::new().unwrap();
    let [writer, reader] = ["writer", "reader"].map(|token| token_text(&of_token(token)));
    let text = format!(
        "[users.w]\ntoken = '{writer}'\ntenants = ['a']\npermissions = ['write']\nselectors = ['{{app=~\"shop.*\"}}']\n\
         [users.r]\ntoken = '{reader}'\ntenants = ['*']\npermissions = ['read']\n"
    );
    std::fs::write(&users, text).unwrap();
    let bed = Bed::new(ROUTING, &[TENANTS, ("http.users", users.path().to_str().unwrap())]).await;
    let labels = json!({"app": "shop", "__tenant_id__": "b"});
    for (line, status) in
        [("app=shop2", 204), ("app=bank", 403), ("to=b app=bank", 403), ("to=d", 400), ("to=c", 204)]
    {
        let (actual, text) = bed.push("a", labels.clone(), values(&[line])).await;
        assert_eq!(actual, status, "{line}: {text}");
    }
    assert_eq!([bed.lines("a").await, bed.lines("c").await], [["app=shop2"], ["to=c"]]);
    assert!(bed.lines("b").await.is_empty() && bed.lines("d").await.is_empty());
    let labels = &bed.streams("a").await[0]["stream"];
    assert_eq!((&labels["service_name"], &labels["__tenant_id__"]), (&json!("shop2"), &Value::Null));
}

#[tokio::test]
async fn a_push_that_grows_beyond_the_size_limit_is_rejected() {
    let stages = "pipeline_stages: [template: {source: big, template: '{{ repeat 1000000 \"x\" }}'}, output: {source: big}]";
    let bed = Bed::new(stages, &[("memory.budget", "64MB")]).await;
    let lines = bed.bed.node.distributor.push_bytes_max() / 1_000_000 + 1;
    let (status, error) = bed.push("fake", json!({"app": "x"}), values(&vec!["x"; lines])).await;
    assert!(status == 413 && error.contains("after the ingest pipeline"), "{status} {error}");
}

#[tokio::test]
async fn recorded_samples_do_not_pass_the_pipeline() {
    let bed = Bed::new("pipeline_stages: [drop: {expression: .}]", &[]).await;
    let distributor = &bed.bed.node.distributor;
    distributor.take("fake".into(), vec![stream("x", &["received"])]).await.unwrap();
    distributor.ingest_recorded("fake".into(), vec![stream("x", &["recorded"])]).await.unwrap();
    assert_eq!(bed.lines("fake").await, ["recorded"]);
}

#[tokio::test]
async fn syslog_limits_apply_to_the_streams_that_leave_the_pipeline() {
    let limits = [
        ("limits.max_global_streams_per_user", "2"),
        ("limits.enforced_labels", "['site']"),
        ("limits.per_stream_rate_limit", "1"),
        ("limits.per_stream_rate_limit_burst", "20"),
    ];
    let bed = Bed::new("pipeline_stages: [static_labels: {site: a}]", &limits).await;
    let node = &bed.bed.node;
    let parts = NodeParts {
        limits: node.limits.clone(),
        metrics: node.metrics.clone(),
        ingester: node.ingester.clone(),
    };
    let intake = Intake::new(node.distributor.clone(), node.env.clock.clone(), Some(parts), "fake".into());
    for batch in [
        &[("x", "fifteen bytes 1"), ("y", "y1")][..],
        &[("x", "fifteen bytes 2"), ("y", "y2")],
        &[("z", "z"), ("y", "y3")],
    ] {
        let inputs =
            batch.iter().map(|(app, line)| Input { source: "test".into(), stream: stream(app, &[line]) });
        intake.store(inputs.collect(), Sender::Continues).await.unwrap();
    }
    assert_eq!(bed.lines("fake").await, ["fifteen bytes 1", "y1", "y2", "y3"]);
    bed.assert_metric(r#"grapevine_input_losses_total{effect="dropped",reason="per_stream_rate_limit"} 1"#);
    bed.assert_metric(r#"grapevine_input_losses_total{effect="dropped",reason="stream_limit"} 1"#);
}

#[tokio::test]
async fn a_broken_file_keeps_the_previous_pipeline_and_is_a_problem_until_it_is_fixed() {
    let bed = Bed::new(MASK, &[]).await;
    let node = &bed.bed.node;
    for (text, is_valid, line) in [("", false, "1 a@x.de"), ("pipeline_stages: []", true, "2 a@x.de")] {
        std::fs::write(&bed.file, text).unwrap();
        assert_eq!(node.distributor.pipeline().unwrap().reload(&node.metrics).is_ok(), is_valid);
        assert_eq!(node.metrics.problems.find(INVALID_FILE, "").is_none(), is_valid);
        bed.push("fake", json!({"app": "x"}), values(&[line])).await;
    }
    assert_eq!(bed.lines("fake").await, ["1 [masked]", "2 a@x.de"]);
}

#[test]
fn a_misconfigured_pipeline_file_is_an_error() {
    for (text, expected) in [
        ("pipeline_stages:", "needs a list `pipeline_stages`"),
        ("- mask: {patterns: email}", "needs a list `pipeline_stages`"),
        ("pipeline_stage: []", "did you mean `pipeline_stages`"),
        ("pipeline_stages: []\nmask: {}", "line 2: unknown setting `mask`"),
        ("pipeline_stages: [tenant: {label: a}]", "needs `allowed_tenants`"),
        ("allowed_tenants: [a]\npipeline_stages: [tenant: {value: b}]", "line 2: tenant `b` is not in"),
        ("allowed_tenants: [__AUDIT__]\npipeline_stages: []", "reserved"),
    ] {
        let error = Pipeline::parse(text, Tenancy::Header).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    assert!(Pipeline::parse(ROUTING, Tenancy::Single).unwrap_err().message.contains("tenancy"));
}

#[tokio::test]
async fn an_address_in_the_name_of_a_field_is_masked_in_every_protocol() {
    let users = json!({"carol@example.com": "one", "dave@example.com": "two", "dave@example.com ": "three"});
    let pair = |(key, value): (&String, &Value)| json!({"key": key, "value": {"stringValue": value}});
    let attributes: Vec<Value> = users.as_object().unwrap().iter().map(pair).collect();
    let record = json!({"body": {"stringValue": "a"}, "attributes": attributes});
    let mut gelf = users.clone();
    gelf["short_message"] = "a".into();
    for (path, body) in [
        ("/ingest/jsonl", json!({"message": "a", "users": users})),
        ("/services/collector", json!({"event": "a", "fields": users})),
        ("/v1/logs", json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})),
        ("/gelf", gelf),
    ] {
        for (pipeline, has_names) in [(MASK, false), ("pipeline_stages: []", true)] {
            let bed = Bed::new(pipeline, &[]).await;
            assert!(bed.bed.call("POST", path, Some(body.clone())).await.0.is_success(), "{path}");
            let stored = json!(bed.streams("fake").await).to_string();
            assert!(["one", "two", "three"].iter().all(|value| stored.contains(value)), "{path}: {stored}");
            let found = (stored.contains("carol_example_com\""), stored.contains("dave"));
            assert_eq!(found, (has_names, has_names), "{path}: {stored}");
        }
    }
}
