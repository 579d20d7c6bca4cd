//! Tests flushes and queries with so many low-volume streams that a query needs several batches and a flush
//! several packs.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::testdata::Random;

use crate::testbed::{Entry, SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;
const START: i64 = NOW - 1_000 * SECOND;
const STREAMS: usize = 9_000;
const STEP: i64 = 100 * SECOND;
/// A batch then has about a fifth of the streams.
const SMALL_BUDGET: (&str, &str) = ("memory.budget", "96MB");

fn app(stream: usize) -> &'static str {
    ["a", "b", "c"][stream % 3]
}

async fn push(bed: &Testbed, lines: &[(usize, i64)]) {
    let pods: Vec<String> = (0..STREAMS).map(|n| n.to_string()).collect();
    let labels: Vec<_> = (0..).zip(&pods).map(|(n, pod)| [("app", app(n)), ("pod", pod)]).collect();
    let entry = |(stream, at): &(usize, i64)| (&labels[*stream][..], *at, "line".into(), Vec::new());
    bed.push(&lines.iter().map(entry).collect::<Vec<Entry<'_>>>()).await;
}

/// Asserts that the node's line counts by app and step match the pushed lines.
async fn assert_counted(bed: &Testbed, lines: &[(usize, i64)]) {
    let mut expected: BTreeMap<(String, i64), u64> = BTreeMap::new();
    for (stream, at) in lines.iter().filter(|(_, at)| *at > START + STEP) {
        let step_end = (*at as u64).next_multiple_of(STEP as u64) as i64;
        *expected.entry((app(*stream).to_owned(), step_end / SECOND)).or_default() += 1;
    }
    let (start, end) = ((START + 2 * STEP).to_string(), NOW.to_string());
    let query = r#"sum by (app) (count_over_time({app=~".+"}[100s]))"#;
    let asked = [("query", query), ("start", &start), ("end", &end), ("step", "100")];
    let answer = bed.get("/loki/api/v1/query_range", &asked).await;
    let mut counted = BTreeMap::new();
    for series in answer["data"]["result"].as_array().unwrap() {
        for point in series["values"].as_array().unwrap() {
            let place =
                (series["metric"]["app"].as_str().unwrap().to_owned(), point[0].as_f64().unwrap() as i64);
            counted.insert(place, point[1].as_str().unwrap().parse().unwrap());
        }
    }
    assert_eq!(counted, expected);
    assert!(answer["warnings"].is_null(), "{}", answer["warnings"]);
}

#[tokio::test]
async fn each_undeleted_line_counts_once_in_its_step_wherever_it_is_stored() {
    let (bed, mut random) = (Testbed::new(NOW, &[SMALL_BUDGET]).await, Random(1));
    let mut at = |from: i64, seconds: u64| START + (from + random.below(seconds) as i64) * SECOND + 1;
    // Some blocks are within a step, some cross its end, and some precede the first step.
    let mut lines: Vec<_> = (0..STREAMS).flat_map(|n| [(n, at(0, 250)), (n, at(250, 250))]).collect();
    lines.retain(|(stream, at)| stream % 2 == 0 || *at < START + 250 * SECOND);
    push(&bed, &lines).await;
    bed.flush().await;
    assert!(bed.node.ingester.heads().is_empty());
    assert_counted(&bed, &lines).await;

    // Add later chunks and duplicate lines, both to a pack and to heads.
    let later: Vec<_> = (0..STREAMS).step_by(7).map(|n| (n, at(600, 300))).collect();
    let again = |every| lines.iter().copied().filter(move |(stream, _)| stream % every == 0);
    push(&bed, &again(11).chain(later.iter().copied()).collect::<Vec<_>>()).await;
    bed.flush().await;
    push(&bed, &again(13).collect::<Vec<_>>()).await;
    lines.extend(later);
    assert_counted(&bed, &lines).await;

    bed.node.deletes.create("fake", r#"{pod="14"}"#, 0, NOW).await.unwrap();
    lines.retain(|(stream, _)| *stream != 14);
    assert_counted(&bed, &lines).await;
}

#[tokio::test]
async fn a_stream_counts_once_in_the_statistics_however_many_batches_have_it() {
    let bed = Testbed::new(NOW, &[SMALL_BUDGET]).await;
    let days = [NOW - 86_400 * SECOND, NOW - 1];
    push(&bed, &Vec::from_iter(days.iter().flat_map(|at| (0..STREAMS).map(|n| (n, *at))))).await;
    bed.flush().await;

    let answer = bed
        .get(
            "/loki/api/v1/query",
            &[("query", r#"sum(count_over_time({app=~".+"}[2d]))"#), ("explain", "true")],
        )
        .await;
    assert_eq!(answer["data"]["result"][0]["value"][1], (2 * STREAMS).to_string());
    assert!(
        answer["data"]["explain"].to_string().contains(&format!("streams selected: {STREAMS}")),
        "{answer}"
    );
}

#[tokio::test]
async fn streams_that_come_and_go_count_once_on_each_of_their_days() {
    let (bed, mut random) = (Testbed::new(NOW, &[SMALL_BUDGET]).await, Random(2));
    let days = (0..4).flat_map(|day| (0..STREAMS).map(move |n| (n, NOW - 1 - day * 86_400 * SECOND)));
    let lines = Vec::from_iter(days.filter(|_| random.below(2) == 0));
    push(&bed, &lines).await;
    bed.flush().await;
    // Some lines are in two packs, and some in a head as well.
    push(&bed, &Vec::from_iter(lines.iter().copied().step_by(5))).await;
    bed.flush().await;
    push(&bed, &Vec::from_iter(lines.iter().copied().step_by(17))).await;

    let query = r#"sum by (app) (count_over_time({app=~".+", app!="b"}[5d]))"#;
    let answer = bed.get("/loki/api/v1/query", &[("query", query), ("explain", "true")]).await;

    let streams = Vec::from_iter(lines.iter().map(|line| line.0).filter(|stream| app(*stream) != "b"));
    let series = answer["data"]["result"].as_array().unwrap();
    assert_eq!(series.len(), 2);
    for series in series {
        let expected = streams.iter().filter(|stream| series["metric"]["app"] == app(**stream)).count();
        assert_eq!(series["value"][1], expected.to_string());
    }
    let selected = format!("streams selected: {}", BTreeSet::from_iter(streams).len());
    assert!(answer["data"]["explain"].to_string().contains(&selected), "{answer}");
}

#[tokio::test]
async fn a_missing_pack_of_many_streams_is_reported() {
    let bed = Testbed::new(NOW, &[]).await;
    push(&bed, &Vec::from_iter((0..2_000).flat_map(|n| [(n, START + 1), (n, NOW - 1)]))).await;
    bed.flush().await;
    bed.lose_packs();
    let asked = [("query", r#"sum(count_over_time({app=~".+"}[100s]))"#)];
    let answer = bed.get("/loki/api/v1/query", &asked).await;
    assert!(answer["warnings"].to_string().contains("their lines are missing"), "{answer}");
}
