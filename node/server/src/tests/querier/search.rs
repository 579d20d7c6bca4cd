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
        bed.node.housekeeper.slice(0).await.unwrap();
    }
}

#[tokio::test]
async fn a_delete_request_with_a_search_is_rejected() {
    let bed = Testbed::new(NOW, &[]).await;
    let params = [("query", r#"{app="a"} | __search__="ann""#), ("start", "1699990000")];
    let (status, body) = bed.call("POST", &with_params("/loki/api/v1/delete", &params), None).await;
    assert!(status == 400 && body.contains("cannot use __search__"), "{status}: {body}");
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
