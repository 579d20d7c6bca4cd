//! Tests the counts in the output of `explain` on data with a known layout.

use std::ops::Range;

use serde_json::Value;

use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
/// 22:13:20, so that the preceding hours are on the same day.
const TODAY: i64 = NOW - 7200 * SECOND;
const YESTERDAY: i64 = TODAY - 24 * 3600 * SECOND;
/// The number of lines in a block, at one line per second.
const LINES: i64 = 20;
/// The size of a line with its terminator. Four blocks are enough for a Bloom filter, and two are not.
const LINE_BYTES: usize = 1000;

/// Generates text that compresses poorly, which leaves room for its Bloom filter, and that has no other search terms.
fn line(n: i64, word: &str) -> String {
    let mut state = n as u64 ^ 0x9E37_79B9_7F4A_7C15;
    let mut text = format!("n={n} word={word} noise=");
    while text.len() < LINE_BYTES - 1 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        text.push_str(&format!("{:08x}", state >> 32));
    }
    text.truncate(LINE_BYTES - 1);
    text
}

async fn push(bed: &Testbed, app: &str, from: i64, word: &str) {
    push_lines(bed, app, from, 0..LINES, word).await;
}

async fn push_lines(bed: &Testbed, app: &str, from: i64, numbers: Range<i64>, word: &str) {
    let labels = [("app", app)];
    let entry = |n: i64| (&labels[..], from + n * SECOND, line(n, word), Vec::new());
    bed.push(&numbers.map(entry).collect::<Vec<_>>()).await;
}

/// Pushes consecutive blocks, 100 s apart.
async fn push_blocks(bed: &Testbed, app: &str, from: i64, words: &[&str]) {
    for (n, word) in (0..).zip(words) {
        push(bed, app, from + n * 100 * SECOND, word).await;
        bed.seal();
    }
}

/// Creates three days of data: one block; two chunks of four blocks; and two streams with one chunk each, of four and
/// two blocks. The first stream also has a sealed and an open block in its head.
async fn bed() -> Testbed {
    let bed = Testbed::new(NOW, &[("limits.discover_log_levels", "false")]).await;
    push_blocks(&bed, "x", YESTERDAY - 24 * 3600 * SECOND, &["zebra"]).await;
    bed.flush().await;
    let chunks = ["quokka", "quokka", "quokka", "quokka", "zebra", "zebra", "zebra", "zebra"];
    push_blocks(&bed, "x", YESTERDAY, &chunks).await;
    bed.flush().await;
    push_blocks(&bed, "x", TODAY, &["walrus"; 4]).await;
    push_blocks(&bed, "y", TODAY, &["walrus"; 2]).await;
    bed.flush().await;
    push_blocks(&bed, "x", NOW - 3000 * SECOND, &["walrus"]).await;
    push(&bed, "x", NOW - 1000 * SECOND, "walrus").await;
    bed
}

async fn explained(bed: &Testbed, path: &str, params: &[(&str, &str)]) -> Vec<String> {
    let params = [params, &[("explain", "true")]].concat();
    let answer = bed.get(path, &params).await;
    let Value::Array(lines) = &answer["data"]["explain"] else { panic!("{answer}") };
    let lines = lines.iter().map(|line| line.as_str().unwrap().to_owned());
    // Ignore compressed sizes, which do not depend on the layout.
    let without_packed = |line: String| match (line.starts_with("blocks read:"), line.rsplit_once(", ")) {
        (true, Some((known, packed))) if !packed.starts_with("0 ") => format!("{known})"),
        _ => line,
    };
    lines.map(without_packed).collect()
}

async fn check_range(bed: &Testbed, query: &str, (start, end): (i64, i64), limit: &str, expected: &[&str]) {
    let (start, end) = (start.to_string(), end.to_string());
    let params = [("query", query), ("start", &start), ("end", &end), ("limit", limit)];
    let found = explained(bed, "/loki/api/v1/query_range", &params).await;
    assert!(
        found.ends_with(&expected.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>()),
        "{found:#?}"
    );
}

async fn check_instant(bed: &Testbed, query: &str, at: i64, expected: &[&str]) {
    let found = explained(bed, "/loki/api/v1/query", &[("query", query), ("time", &at.to_string())]).await;
    assert!(
        found.ends_with(&expected.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>()),
        "{found:#?}"
    );
}

#[tokio::test]
async fn explain_counts_skipped_data_at_each_level() {
    let range = (YESTERDAY + 500 * SECOND, NOW - 2000 * SECOND);
    check_range(
        &bed().await,
        r#"{app=~".+"} |= "zebra""#,
        range,
        "5000",
        &[
            r#"filters pushed down to the block scan: |= "zebra""#,
            "days in the index: 3, skipped by time 1, remaining 2",
            "chunks of the selected streams on those days: 4, skipped by time 1, remaining 3",
            "blocks in those chunks: 14, skipped by time 5, remaining 9",
            "head blocks on those days: 2, skipped by time 1, remaining 1",
            "streams selected: 2",
            "chunk sections left by the search indexes: 3, skipped by their Bloom filters 1",
            "blocks read: 6 (120000 bytes of text)",
            "lines scanned: 120 (20 in memory), matched 60, dropped as duplicates 0",
        ],
    )
    .await;
}

#[tokio::test]
async fn counts_by_timestamp_read_no_text_and_report_the_matched_lines() {
    let bed = bed().await;
    let youngest = [
        "filters pushed down to the block scan: none",
        "days in the index: 3, skipped by time 2, remaining 1",
        "chunks of the selected streams on those days: 2, skipped by time 2, remaining 0",
        "blocks in those chunks: 6, skipped by time 6, remaining 0",
        "head blocks on those days: 2, skipped by time 1, remaining 1",
        "streams selected: 1",
        "chunk sections left by the search indexes: 0, skipped by their Bloom filters 0",
        "blocks read: 1 (0 bytes of text, 0 bytes compressed)",
        "lines scanned: 20 (20 in memory), matched 20, dropped as duplicates 0",
    ];
    check_instant(&bed, r#"sum(count_over_time({app=~".+"}[2000s]))"#, NOW, &youngest).await;
    // The window begins within the second block and ends within the third.
    let cut = [
        "chunk sections left by the search indexes: 1, skipped by their Bloom filters 0",
        "blocks read: 2 (0 bytes of text, 0 bytes compressed)",
        "lines scanned: 40 (0 in memory), matched 20, dropped as duplicates 0",
    ];
    let end = TODAY + 209 * SECOND;
    check_instant(&bed, r#"sum(count_over_time({app="x"}[100s]))"#, end, &cut).await;
}

#[tokio::test]
async fn lines_count_as_matched_only_after_all_stages() {
    let bed = bed().await;
    let (text, end) = ("blocks read: 2 (40000 bytes of text)", TODAY + 209 * SECOND);
    let cached = "blocks read: 2 (0 bytes of text, 0 bytes compressed)";
    for (stages, read, passed) in
        [(r#"|= "walrus""#, text, 20), (r#"| logfmt | n="3""#, text, 1), ("| logfmt | n > 16", cached, 3)]
    {
        let lines = format!("lines scanned: 40 (0 in memory), matched {passed}, dropped as duplicates 0");
        let query = format!("sum(count_over_time({{app=\"x\"}} {stages} [100s]))");
        check_instant(&bed, &query, end, &[read, &lines]).await;
    }
}

#[tokio::test]
async fn a_duplicate_line_is_scanned_twice_and_dropped_once() {
    let bed = Testbed::new(NOW, &[]).await;
    for numbers in [0..LINES, 10..10 + LINES] {
        push_lines(&bed, "z", TODAY, numbers, "walrus").await;
        bed.flush().await;
    }
    let expected = [
        "chunks of the selected streams on those days: 2, skipped by time 0, remaining 2",
        "blocks in those chunks: 2, skipped by time 0, remaining 2",
        "head blocks on those days: 0, skipped by time 0, remaining 0",
        "streams selected: 1",
        "chunk sections left by the search indexes: 2, skipped by their Bloom filters 0",
        "blocks read: 2 (40000 bytes of text)",
        "lines scanned: 40 (0 in memory), matched 30, dropped as duplicates 10",
    ];
    check_range(&bed, r#"{app="z"}"#, (TODAY, NOW), "100", &expected).await;
}

#[tokio::test]
async fn blocks_left_unread_after_the_limit_is_reached_are_not_counted() {
    let bed = Testbed::new(NOW, &[]).await;
    // Each block overlaps the previous one in time, so they are merged.
    for from in [0, 15, 30] {
        push(&bed, "z", TODAY + from * SECOND, "walrus").await;
        bed.seal();
    }
    let expected = [
        "head blocks on those days: 3, skipped by time 0, remaining 3",
        "streams selected: 1",
        "chunk sections left by the search indexes: 0, skipped by their Bloom filters 0",
        "blocks read: 1 (20000 bytes of text)",
        "lines scanned: 20 (20 in memory), matched 5, dropped as duplicates 0",
    ];
    check_range(&bed, r#"{app="z"}"#, (TODAY, NOW), "5", &expected).await;
}

#[tokio::test]
async fn only_tenants_that_a_matcher_selects_are_counted() {
    let flags = [("tenancy", "header"), ("limits.discover_log_levels", "false")];
    let bed = Testbed::new(NOW, &flags).await;
    for (tenant, blocks) in [("a", 1), ("b", 2)] {
        for block in 0..blocks {
            let lines = (0..LINES).map(|n| {
                serde_json::json!([(TODAY + (100 * block + n) * SECOND).to_string(), line(n, "walrus")])
            });
            let body = serde_json::json!({"streams": [{"stream": {"app": "x"}, "values": lines.collect::<Vec<_>>()}]});
            let headers = [("X-Scope-OrgID", tenant)];
            let (status, text) = bed.call_with("POST", "/loki/api/v1/push", &headers, Some(body)).await;
            assert!(status.is_success(), "{text}");
            bed.seal();
        }
    }
    bed.flush().await;
    let check = async |selector: &str, chunks: u64, blocks: u64| {
        let query = format!("sum(count_over_time({{{selector}}}[400s]))");
        let params =
            [("query", query.as_str()), ("time", &(TODAY + 300 * SECOND).to_string()), ("explain", "true")];
        let uri = with_params("/loki/api/v1/query", &params);
        let (_, text) = bed.call_with("GET", &uri, &[("X-Scope-OrgID", "a|b|none")], None).await;
        for line in [
            format!(
                "chunks of the selected streams on those days: {chunks}, skipped by time 0, remaining {chunks}"
            ),
            format!("blocks in those chunks: {blocks}, skipped by time 0, remaining {blocks}"),
            format!("streams selected: {chunks}"),
            format!("matched {}, dropped", blocks as i64 * LINES),
        ] {
            assert!(text.contains(&line), "{query}: no {line:?} in {text}");
        }
    };
    check(r#"app="x""#, 2, 3).await;
    check(r#"app="x", __tenant_id__="b""#, 1, 2).await;
    check(r#"app="x", __tenant_id__!="b""#, 1, 1).await;
    check(r#"app="x", __tenant_id__=~"none|c""#, 0, 0).await;
}
