//! Tests that skip indexes prune chunks for `__search__` without changing its result.

use super::lookup::{LINES, NOW, fill, lookup, trace_id};
use crate::testbed::{Testbed, with_params};

#[tokio::test]
async fn a_search_reads_only_the_chunks_with_its_text_in_a_line_a_label_or_metadata() {
    let bed = Testbed::new(NOW, &[("disk.columns_percent", "0")]).await;
    fill(&bed).await;
    // Shorter terms would pass some Bloom filters by chance.
    let [in_json, in_logfmt, in_metadata] = [3, 4, 5].map(|stream| trace_id(stream, 7));
    let labelled = (&[("app", in_logfmt.as_str())][..], NOW - 1, ". ".repeat(33_000), Vec::new());
    bed.push(&[labelled]).await;
    bed.flush().await;
    let cases = [
        (in_json.to_uppercase(), 1, 1),
        (in_metadata[1..].to_owned(), 1, 1),
        (in_logfmt.clone(), 1, 1),
        (format!("trace_id={in_json}"), 1, 1),
        (format!("trace_id:{in_metadata} OR {in_json}"), 2, 2),
        (format!("app:{in_logfmt} OR {in_json}"), 2, 3),
        (format!("-{in_metadata}"), 18 * LINES, 19),
    ];
    for has_sidecars in [false, true] {
        for (search, lines, chunks) in &cases {
            let stage = format!("| __search__={search:?}");
            let (found, read) = lookup(&bed, &stage).await;
            assert_eq!((found.len() as u64, read), (*lines, *chunks), "{search}, sidecars: {has_sidecars}");
            let count = format!(r#"sum(count_over_time({{app=~".+"}} {stage} [3h]))"#);
            let counted = bed.get("/loki/api/v1/query", &[("query", &count)]).await;
            assert_eq!(counted["data"]["result"][0]["value"][1], lines.to_string(), "{search}");
        }
        bed.node.compactor.slice(0).await.unwrap();
    }
}

#[tokio::test]
async fn an_index_does_not_change_what_a_search_finds() {
    let searches = [
        ("1200ms", "took=\x1b[33m1200\x1b[0mms"),
        ("elapsed=3400ms", r#"{"log":"elapsed=\u001b[33m3400\u001b[0mms\n"}"#),
        ("timeout", r#"{"log":"{\"m\":\"time\\u001b[1mout\"}"}"#),
        ("sensor=4500k-panel", r#"{"sensor":"4500\u212a-panel"}"#),
        ("istanbul", "İstanbul"),
        ("city:izmir-port", r#"{"city":"\u0130zmir-port"}"#),
        ("größe", r#"{"log":"{\"m\":\"Gr\\u00f6\\u00dfe\"}"}"#),
        ("状態:closed", r#"{"状態":"closed"}"#),
        ("user:nancy", r#"user="PLANT\nancy""#),
        ("fd12:db8::abc7", "SRC=fd12:0db8:0000:0000:0000:0000:0000:abc7"),
        ("iskenderun", ""),
        ("9c41e7b", ""),
        ("éhost", "é\x1b[0mhost"),
        ("hosté", "host\x1b[0mé"),
        ("abab", "ab\x1b[0mab\x1b[0m"),
        ("u0035err", "\\u0035\x1b[0merr"),
        ("55", "\\u0035\x1b[0m5"),
    ];
    let metadata = ["İskenderun", "9c41e7b05d2a8f36c1b7e4a90d5f2c8e"];
    let bed = Testbed::new(NOW, &[]).await;

    // Each line has its own chunk, which is large enough for a Bloom filter.
    for (at, (_, line)) in searches.iter().enumerate() {
        let app = format!("app-{at}");
        let labels = [("app", app.as_str())];
        let metadata = metadata
            .iter()
            .filter(|_| at == 10)
            .map(|value| (format!("m{}", value.len()), (*value).to_owned()));

        bed.push(&[
            (&labels[..], NOW - 2, "~".repeat(70_000), Vec::new()),
            (&labels[..], NOW - 1, (*line).to_owned(), metadata.collect()),
        ])
        .await;
    }

    for state in ["head", "pack", "sidecars"] {
        for (search, _) in searches {
            let stage = format!("| __search__={search:?}");
            let count = format!(r#"sum(count_over_time({{app=~".+"}} {stage} [3h]))"#);
            let counted = bed.get("/loki/api/v1/query", &[("query", &count)]).await;

            assert_eq!(lookup(&bed, &stage).await.0.len(), 1, "{search} in {state}");
            assert_eq!(counted["data"]["result"][0]["value"][1], "1", "{search} in {state}");
        }

        if state == "head" {
            bed.flush().await;
        } else {
            bed.node.compactor.slice(0).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_search_and_a_rule_test_have_the_same_notes() {
    let bed = Testbed::new(NOW, &[("limits.max_query_length", "1d")]).await;
    let lines = ["ERROR disk is slow", "FATAL disk is gone"];
    bed.push(&lines.map(|line| (&[("app", "shop")][..], NOW - 1, line.to_owned(), Vec::new()))).await;

    // The first search compiles the formats, which on a busy machine can use up the time limit of the notes.
    let first = [("query", r#"{app="shop"} | __search__="level:error""#), ("since", "1h")];
    bed.get("/loki/api/v1/query_range", &first).await;

    for (search, correction) in [
        ("level:error", Some("level>=error")),
        ("disk or x", Some("disk OR x")),
        ("shop slow", Some("service:shop slow")),
        ("slow|gone", Some("slow OR gone")),
        ("disk", None),
    ] {
        let query = format!(r#"{{app="shop"}} | __search__={search:?}"#);
        let notes = bed.get("/loki/api/v1/search_notes", &[("query", &query), ("start", "1")]).await;
        assert_eq!(notes["data"][0]["correction"].as_str(), correction, "{notes}");

        let expr = format!("sum(count_over_time({query} [5m])) > 0");
        let groups = serde_json::json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": expr}]}]});
        let (_, body) = bed.call("POST", "/prometheus/api/v1/rules/test?since=1h", Some(groups)).await;
        let tested: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(tested["rules"][0]["notes"], notes["data"], "{body}");
    }
}

#[tokio::test]
async fn a_delete_request_whose_lines_could_change_is_rejected() {
    let bed = Testbed::new(NOW, &[]).await;
    let by_time = r#"| label_format line_time="{{ __timestamp__ | unixEpochNanos }}" | line_time=~"1""#;

    for (stages, reason) in [
        (r#"| __fields__="*" | user="ann""#, "cannot use __fields__"),
        (r#"| __search__="ann" | line_format "x""#, "with other stages"),
        (by_time, "release 0.7.0"),
    ] {
        let query = format!(r#"{{service_name="a"}} {stages}"#);
        let params = [("query", query.as_str()), ("start", "1699990000")];
        let (status, body) = bed.call("POST", &with_params("/loki/api/v1/delete", &params), None).await;
        assert!(status == 400 && body.contains(reason), "{status}: {body}");
    }
}

#[tokio::test]
async fn a_rule_test_warns_about_a_misspelled_search_and_a_group_that_nothing_extracts() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.push(&[(&[("app", "shop")][..], NOW - 1, r#"{"status":404,"ip":"a"}"#.to_owned(), Vec::new())]).await;
    for (stages, expected) in [
        (r#"__search__="app:shpo""#, [true, false]),
        (r#"__search__="app:shop status=404""#, [false, true]),
        (r#"__search__="status=404" | __fields__="*""#, [false, false]),
    ] {
        let expr = format!(r#"sum by (ip) (count_over_time({{app=~".+"}} | {stages} [5m])) > 2"#);
        let groups = serde_json::json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": expr}]}]});
        let (_, body) = bed.call("POST", "/prometheus/api/v1/rules/test?since=1h", Some(groups)).await;
        assert_eq!(
            [r#"no stream has {app=\"shpo\"}"#, "grouping label `ip`"].map(|text| body.contains(text)),
            expected,
            "{body}"
        );
    }
}
