//! Tests queries of overlapping chunks of which one is unreadable.

use crate::testbed::{SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;

#[tokio::test]
async fn a_missing_pack_does_not_hide_the_lines_that_overlap_it() {
    let bed = Testbed::new(NOW, &[]).await;
    let entry = |ago: i64, line: &str| (&[("app", "a")][..], NOW - ago * SECOND, line.to_owned(), Vec::new());
    bed.push(&[entry(9, "lost"), entry(1, "lost")]).await;
    bed.flush().await;
    bed.lose_packs();

    bed.push(&[entry(6, "flushed")]).await;
    bed.flush().await;
    bed.push(&[entry(4, "in a head")]).await;

    let [start, end] = [NOW - 10 * SECOND, NOW].map(|time| time.to_string());
    let parameters = [("query", r#"{app="a"}"#), ("start", &start), ("end", &end)];
    let response = bed.get("/loki/api/v1/query_range", &parameters).await;

    let lines = response["data"]["result"][0]["values"].as_array().unwrap();
    assert!(lines.iter().map(|entry| &entry[1]).eq(["in a head", "flushed"]), "{response}");
    assert_eq!(response["warningDetails"][0]["kind"], "incomplete");
}
