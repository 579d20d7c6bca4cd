//! The replicas of a large stream share its scan, and the results stay the same.

use grapevine_logql::log_select::Direction;
use grapevine_logql::memory::LogWindow;
use grapevine_logql::series::QueryValue;

use super::{
    LOG_QUERIES, METRIC_QUERIES, NOW, Querier, QueryContext, QueryResult, SECOND, START, Steps, Stored,
    TestCluster, Value, check_lines, check_numbers, everything, id, push, query_context, reference, stored,
    texts,
};

/// Three replicas that share scans of any size.
async fn cluster() -> TestCluster {
    let cluster = TestCluster::of_three(3).await;
    (0..3).for_each(|n| cluster.querier(n).share_scans_from(1));
    cluster
}

/// Gives every node the same pack.
async fn store(cluster: &mut TestCluster, lines: Vec<Stored>) {
    for bed in &cluster.beds {
        push(bed, &lines).await;
        bed.flush().await;
    }
    cluster.all.extend(lines);
}

/// Lines of one stream and day, of which about 50 fill a chunk.
fn long_lines(count: i64) -> Vec<Stored> {
    (0..count).map(|n| (0, START + n * SECOND, format!("{n} {}", "x".repeat(20_000)), Vec::new())).collect()
}

fn explaining() -> QueryContext {
    QueryContext { explain: true, ..query_context() }
}

/// Counts all lines by their text, and checks the number.
async fn count(querier: &Querier, expected: u64) -> QueryResult {
    let expr = Querier::parse(r#"sum(count_over_time({app="api"} != "absent" [1h]))"#).unwrap();
    let result = querier.numbers(&explaining(), &expr, &Steps::instant(NOW)).await.unwrap();
    let Value::Numbers(QueryValue::Vector(samples)) = &result.value else { panic!("{result:?}") };
    assert_eq!(
        (samples[0].value, result.stats.lines_passed, result.stats.streams),
        (expected as f64, expected, 1)
    );
    result
}

/// The number of chunk sections that each helper scanned.
fn delegated(result: &QueryResult) -> Vec<u64> {
    let lines = result.explain.iter().filter(|line| line.contains("delegated to replica"));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

fn failed_helpers(result: &QueryResult) -> usize {
    result.explain.iter().filter(|line| line.contains("did not complete its part")).count()
}

#[tokio::test]
async fn each_replica_scans_a_third_unless_the_query_is_small() {
    let mut cluster = cluster().await;
    store(&mut cluster, long_lines(280)).await;
    for n in 0..3 {
        let result = count(cluster.querier(n), 280).await;
        let third = result.stats.chunks / 3..=result.stats.chunks.div_ceil(3);
        let thirds = delegated(&result).into_iter().filter(|chunks| third.contains(chunks)).count();
        assert_eq!((thirds, result.warnings.len()), (2, 0), "{:#?}", result.explain);
    }
    for (limit, helpers) in [(100, 2), (1, 0)] {
        let query = everything(r#"{app="api"} |= "9 ""#, limit);
        let result = cluster.querier(0).lines(&explaining(), query).await.unwrap();
        let expected = cluster.all.iter().rev().step_by(10).take(limit);
        assert!(expected.map(|line| (line.1, line.2.clone().into_bytes())).eq(texts(&result)), "{limit}");
        assert_eq!(delegated(&result).len(), helpers, "{:#?}", result.explain);
    }
    (0..3).for_each(|n| cluster.querier(n).share_scans_from(8 << 20));
    assert!(delegated(&count(cluster.querier(0), 280).await).is_empty());
}

#[tokio::test]
async fn a_helper_that_lacks_the_pack_or_is_down_does_not_change_the_result() {
    let cluster = cluster().await;
    let owners = cluster.owners(0);
    for n in &owners[..2] {
        push(&cluster.beds[*n], &long_lines(160)).await;
        cluster.beds[*n].flush().await;
    }
    let querier = cluster.querier(owners[0]);
    let helpers = |result: &QueryResult| (delegated(result).len(), failed_helpers(result));
    let result = count(querier, 160).await;
    assert_eq!((helpers(&result), result.warnings.len()), ((1, 1), 0), "{:#?}", result.explain);
    cluster.peers[owners[1]].close().await;
    assert_eq!(helpers(&count(querier, 160).await), (0, 2));
    // A node that is known to be dead is not called.
    cluster.see(|peer| peer.live &= peer.id != id(owners[1]));
    assert_eq!(helpers(&count(querier, 160).await), (0, 1));
}

#[tokio::test]
async fn shared_scans_of_overlapping_packs_and_heads_match_the_reference() {
    let mut cluster = cluster().await;
    let lines =
        |from: i64| (from..from + 12).map(|n| stored((0, n * 10, (n % 6) as u8, n % 5 == 0))).collect();
    for from in [0, 20, 26, 40, 60, 80, 100, 130, 150, 170, 190] {
        store(&mut cluster, lines(from)).await;
    }
    cluster.push(lines(196), None).await;
    let reference = reference(&cluster.all);
    let result = count(cluster.querier(0), reference[0].entries.len() as u64).await;
    assert!(!delegated(&result).is_empty() && failed_helpers(&result) == 0, "{:#?}", result.explain);
    for (n, query) in LOG_QUERIES.iter().enumerate() {
        for (limit, direction) in [(15, Direction::Forward), (50, Direction::Backward)] {
            let window =
                LogWindow { start: START, end: NOW, limit, direction, interval: 0, categorize: false };
            check_lines(&cluster.beds[n % 3], &reference, query, window).await;
        }
    }
    let steps = Steps::range(START, NOW, 170 * SECOND).unwrap();
    for (n, query) in METRIC_QUERIES.iter().enumerate() {
        check_numbers(&cluster.beds[n % 3], &reference, query, &steps).await;
    }
}
