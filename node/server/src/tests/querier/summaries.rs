//! Tests that charts are counted from summaries, and that those never change a result.

use grapevine_logql::range::Steps;
use grapevine_querier::columns::cache::is_summary;
use grapevine_storage::columns::StoredColumn;
use grapevine_storage::index::Day;

use super::reference::{NOW, Stored, check_numbers, push, reference};
use crate::testbed::{SECOND, Testbed, with_params};

const HOUR: i64 = 3600 * SECOND;
/// Eight hours before the midnight that precedes `NOW`.
const FIRST: i64 = 1_700_006_400 * SECOND - 8 * HOUR;
const QUERIES: [&str; 4] = [
    r#"sum by (detected_level) (count_over_time({app=~".+"} | __search__="" [2h] offset 1ns))"#,
    r#"sum by (env) (count_over_time({app=~".+"} | __search__="level>=error" [2h]))"#,
    r#"sum by (detected_level, app) (rate({app=~".+"} [2h]))"#,
    r#"sum by (env) (count_over_time({app=~".+"} [1h]))"#,
];

/// One line a minute in each of two streams. Together they are large enough for columns.
fn lines(minutes: std::ops::Range<i64>) -> Vec<Stored> {
    let line = |(stream, minute): (usize, i64)| {
        let level = ["INFO", "ERROR", "FATAL", "-", "INFO"][(minute % 7 % 5) as usize];
        (
            stream,
            FIRST + minute * 60 * SECOND,
            format!("{level} order {minute} {}", "x".repeat(1500)),
            Vec::new(),
        )
    };

    minutes.flat_map(|minute| [(0, minute), (1, minute)]).map(line).collect()
}

async fn filled(settings: &[(&str, &str)]) -> (Testbed, Vec<Stored>) {
    let bed = Testbed::new(NOW, settings).await;
    let all = lines(0..450);

    push(&bed, &all).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();
    (bed, all)
}

fn files(bed: &Testbed) -> (Vec<StoredColumn>, Vec<StoredColumn>) {
    bed.node.index.day(Day::of(FIRST)).unwrap().unwrap().columns().list().into_iter().partition(is_summary)
}

/// Checks the results, and returns the `explain` lines of each query.
async fn check(bed: &Testbed, all: &[Stored]) -> Vec<String> {
    let [start, end] = [FIRST, FIRST + 8 * HOUR];
    let mut explained = Vec::new();

    for query in QUERIES {
        let params = [
            ("query", query),
            ("start", &start.to_string()),
            ("end", &end.to_string()),
            ("step", "2h"),
            ("explain", "true"),
        ];
        explained.push(bed.get("/loki/api/v1/query_range", &params).await["data"]["explain"].to_string());

        for step in [2 * HOUR, HOUR / 3] {
            check_numbers(bed, &reference(all), query, &Steps::range(start, end, step).unwrap()).await;
        }
    }
    explained
}

fn uses_summaries(explained: &str) -> bool {
    explained.contains("blocks counted from summaries")
}

#[tokio::test]
async fn a_chart_reads_neither_columns_nor_text() {
    let (bed, all) = filled(&[]).await;
    files(&bed).1.iter().for_each(|bundle| std::fs::remove_file(&bundle.path).unwrap());

    for explained in check(&bed, &all).await {
        assert!(uses_summaries(&explained) && explained.contains("(0 bytes"), "{explained}");
    }
}

#[tokio::test]
async fn late_repeated_and_deleted_lines_are_counted_exactly() {
    let (bed, mut all) = filled(&[]).await;
    let late = (0, FIRST + 61 * SECOND, "ERROR late".to_owned(), Vec::new());
    all.push(late.clone());

    push(&bed, &[vec![late], lines(100..449)].concat()).await;
    check(&bed, &all).await;
    bed.flush().await;
    bed.node.compactor.slice(0).await.unwrap();
    check(&bed, &all).await;

    let start = (FIRST / SECOND).to_string();
    let deletion =
        with_params("/loki/api/v1/delete", &[("query", r#"{app="api"} |= "FATAL""#), ("start", &start)]);
    assert!(bed.call("POST", &deletion, None).await.0.is_success());
    all.retain(|(_, _, line, _)| !line.contains("FATAL"));
    check(&bed, &all).await;
}

#[tokio::test]
async fn a_delete_request_costs_only_the_chunks_in_which_it_hides_lines() {
    let (bed, mut all) = filled(&[]).await;
    let delete = async |query: &str| {
        let params = [("query", query), ("start", &(FIRST / SECOND).to_string())];
        assert!(bed.call("POST", &with_params("/loki/api/v1/delete", &params), None).await.0.is_success());
    };
    let reads_lines = |explained: Vec<String>| explained[0].contains("under a delete request");

    delete(r#"{app=~".+"} |= "secret""#).await;
    assert!(reads_lines(check(&bed, &all).await));
    assert!(check(&bed, &all).await.iter().all(|explained| uses_summaries(explained)));
    assert!(!reads_lines(check(&bed, &all).await));

    // Neither another request nor a merged pack inherits the verdicts.
    delete(r#"{app=~".+"} | regexp "order (?P<n>[0-9]+)" | n = 449"#).await;
    all.retain(|(_, _, line, _)| !line.contains("order 449 "));
    push(&bed, &[(0, FIRST + 61 * SECOND, "ERROR secret".to_owned(), Vec::new())]).await;
    for _ in 0..2 {
        assert!(reads_lines(check(&bed, &all).await));
        bed.flush().await;
        bed.node.compactor.slice(0).await.unwrap();
    }
}

#[tokio::test]
async fn a_missing_or_damaged_summary_is_built_again() {
    for damage in [None, Some(0), Some(0xff)] {
        let (bed, all) = filled(&[]).await;
        let (summaries, bundles) = files(&bed);
        for file in summaries {
            match damage {
                Some(byte) => std::fs::write(&file.path, vec![byte; file.bytes as usize]).unwrap(),
                None => std::fs::remove_file(&file.path).unwrap(),
            }
        }

        assert!(!check(&bed, &all).await.iter().any(|explained| uses_summaries(explained)));
        bed.node.compactor.slice(0).await.unwrap();
        assert!(check(&bed, &all).await.iter().all(|explained| uses_summaries(explained)));

        let bundle = &bundles[0];
        assert_eq!(
            std::fs::metadata(&bundle.path).unwrap().len(),
            bundle.bytes,
            "the bundles are not stored twice"
        );
    }
}

#[tokio::test]
async fn a_later_day_with_many_streams_does_not_count_an_earlier_one_twice() {
    let (bed, all) = filled(&[]).await;
    let pods = Vec::from_iter((0..1100).map(|pod| pod.to_string()));
    let labels = Vec::from_iter(pods.iter().map(|pod| [("app", "job"), ("pod", pod.as_str())]));
    bed.push(&Vec::from_iter(labels.iter().map(|labels| (&labels[..], NOW, "done".to_owned(), Vec::new()))))
        .await;
    bed.flush().await;

    let query = r#"sum(count_over_time({app=~".+"} | __search__="level>=error OR level:unknown OR level:info" [48h]))"#;
    let params = [("query", query), ("time", &NOW.to_string()), ("explain", "true")];
    let data = &bed.get("/loki/api/v1/query", &params).await["data"];

    assert!(uses_summaries(&data["explain"].to_string()), "{data:#}");
    assert_eq!(data["result"][0]["value"][1], (all.len() + pods.len()).to_string());
}
