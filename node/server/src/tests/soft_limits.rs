//! What the default limits of a node with one tenant do to the lines of each protocol.

use grapevine_access::hash::{of_token, token_text};
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use serde_json::{Value, json};

use super::protocols::{THEN, WITH_FIELDS, record, send, stored, with_pipeline};
use crate::replication::tests::{NOW, Trio};
use crate::testbed::{SECOND, Testbed};

const AHEAD: i64 = THEN + 3600 * SECOND + 7_000_000;

/// The records of one request with these lines and this timestamp.
fn records(protocol: &str, time: i64, lines: &[&str]) -> Vec<String> {
    if protocol == "loki" {
        let values = Vec::from_iter(lines.iter().map(|line| json!([time.to_string(), line])));
        return vec![json!({"streams": [{"stream": {"app": "loki"}, "values": values}]}).to_string()];
    }

    let one = |line: &&str| match protocol {
        "otlp" | "syslog" => record(protocol, line, &json!({})).replace(&THEN.to_string(), &time.to_string()),
        _ => record(protocol, line, &json!({"timestamp": time / 1_000_000})),
    };
    lines.iter().map(one).collect()
}

fn all_protocols() -> impl Iterator<Item = &'static str> {
    WITH_FIELDS.into_iter().chain(["loki", "syslog"])
}

fn assert_altered(bed: &Testbed, reason: &str, count: usize) {
    let sample = format!("grapevine_input_losses_total{{effect=\"altered\",reason=\"{reason}\"}} {count}\n");
    assert!(bed.node.metrics.text().contains(&sample), "{sample}");
}

#[tokio::test]
async fn equal_long_lines_are_masked_whole_and_stored_in_order() {
    let bed = with_pipeline("pipeline_stages: [mask: {patterns: [email]}]").await;
    let start = "é ".repeat((256 << 10) / 3 - 2);
    let long = format!("{start}somebody@example.com and the end");

    for protocol in all_protocols() {
        assert!(send(&bed, protocol, &records(protocol, THEN, &[&long, &long])).await, "{protocol}");

        let pieces = stored(&bed, protocol, r#"| split_id!="""#).await;
        assert_eq!(pieces.len(), 4, "{protocol}");
        assert!(pieces.concat() == format!("{start}[masked] and the end").repeat(2), "{protocol}");
    }
    assert_altered(&bed, "line_too_long", 2 * all_protocols().count());
}

#[tokio::test]
async fn the_pieces_of_a_retried_line_are_stored_once() {
    let bed = Testbed::new(NOW, &[]).await;
    let long = "x".repeat(512 << 10);

    for protocol in ["jsonl", "bulk", "hec", "otlp", "loki"] {
        for lines in [[&*long, "short"], ["short", &*long]] {
            assert!(send(&bed, protocol, &records(protocol, THEN + 7_000_000, &lines)).await);
        }
        assert_eq!(stored(&bed, protocol, "").await.concat().len(), long.len() + 5, "{protocol}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regrouped_retry_of_lines_from_the_future_is_stored_once_on_any_node() {
    let trio = Trio::new(false).await;

    for protocol in ["jsonl", "bulk", "hec", "otlp", "loki"] {
        for (n, lines) in [&["a", "b", "c"][..], &["b", "c"], &["c", "d"]].into_iter().enumerate() {
            trio.bed(n).set_clock(NOW + n as i64 * SECOND);
            assert!(send(trio.bed(n), protocol, &records(protocol, AHEAD, lines)).await);
        }

        let lines = stored(trio.bed(0), protocol, r#"| original_timestamp=~".+[.]007Z""#).await;
        assert_eq!(lines, ["a", "b", "c", "d"], "{protocol}");
    }
}

#[tokio::test]
async fn equal_requests_with_a_whole_second_in_the_future_are_all_kept() {
    let bed = Testbed::new(NOW, &[]).await;

    for protocol in WITH_FIELDS {
        for _ in 0..2 {
            assert!(send(&bed, protocol, &records(protocol, AHEAD / SECOND * SECOND, &["a", "a"])).await);
        }
        assert_eq!(stored(&bed, protocol, r#"| original_timestamp!="""#).await.len(), 4, "{protocol}");
    }
    assert_altered(&bed, "impossible_timestamp", 4 * WITH_FIELDS.len());
}

#[tokio::test]
async fn equal_lines_of_a_loki_push_are_all_stored_and_its_retry_adds_none() {
    let masking = with_pipeline("pipeline_stages: [mask: {patterns: [email]}]").await;

    for bed in [Testbed::new(NOW, &[]).await, masking] {
        let lines = ["a@example.com", "b@example.com", "GET /"].repeat(5);
        for (round, time) in [THEN, THEN + 1234, AHEAD].into_iter().enumerate() {
            for part in [&lines[..], &lines[..], &lines[4..]] {
                assert!(send(&bed, "loki", &records("loki", time, part)).await);
            }
            assert_eq!(stored(&bed, "loki", "").await.len(), 15 * (round + 1));
        }
    }
}

#[tokio::test]
async fn labels_that_access_retention_or_a_site_depend_on_never_become_metadata() {
    let users = tempfile::NamedTempFile::new().unwrap();
    let token = token_text(&of_token("token"));
    let text = format!(
        "[users.a]\ntoken = '{token}'\ntenants = ['fake']\npermissions = ['read']\n\
         [groups.b]\ntenants = ['fake']\npermissions = ['read']\nselectors = ['{{by_group!=\"x\"}}']"
    );
    std::fs::write(&users, text).unwrap();
    let flags = [
        ("http.users", users.path().to_str().unwrap()),
        ("limits.retention_stream", r#"[{selector = '{by_retention="x"}', period = '9d'}]"#),
        ("site.selectors", r#"['{by_hub!="x"}']"#),
        ("site.forward", r#"['{a="b", by_forwarding!~"x"} |= "error"']"#),
    ];
    let bed = Testbed::new(NOW, &flags).await;

    let pinned = ["by_group", "by_retention", "by_hub", "by_forwarding", "hostname"];
    let names =
        (0..20).map(|n| format!("l{n}")).chain(pinned.map(str::to_owned)).chain(["by_none".to_owned()]);
    let labels = names.map(|name| (name, "x".to_owned())).collect();
    let lines = vec![Line { timestamp: NOW, text: "line".into(), ..Line::default() }];
    bed.node.distributor.take("fake".into(), vec![StreamLines { labels, lines }]).await.unwrap();

    let uri = format!("/loki/api/v1/labels?start={THEN}&end={}", NOW + 1);
    let (_, body) = bed.call_text("GET", &uri, &[("Authorization", "Bearer token")], "").await;
    let body: Value = serde_json::from_str(&body).unwrap();
    let names = body["data"].as_array().unwrap();
    assert!(names.len() == 16 && pinned.iter().all(|name| names.contains(&json!(name))), "{names:?}");
    assert_altered(&bed, "labels_moved", 1);
}

#[tokio::test]
async fn a_hub_stores_forwarded_lines_unchanged_beyond_its_soft_limits() {
    let hub = Testbed::new(NOW, &[]).await;
    let labels = (0..20).map(|n| (format!("l{n}"), "x".to_owned())).collect();
    let long = "x".repeat(300 << 10);
    let lines = vec![Line { timestamp: NOW, text: long.clone().into(), ..Line::default() }];
    let stream = StreamLines { labels, lines };

    for _ in 0..2 {
        assert!(hub.node.distributor.store_forwarded("fake", vec![stream.clone()]).await.unwrap().is_empty());
    }
    assert!(hub.lines(r#"{l19="x"}"#, THEN, NOW + SECOND).await == [long]);
}
