//! Queries that compete for the budgets of one or several nodes.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use proptest::prelude::{prop_assert, proptest};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::{Admission, Background, Budget, Busy, Gauges, current, hold};

const MB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Queries get 112 MB, and one query 96 MB.
fn budget() -> Arc<Budget> {
    Arc::new(Budget::new(256 * MB, 1, Gauges::default()))
}

fn admission(arrived: i64, is_subquery: bool) -> Admission {
    Admission { arrived, deadline: Instant::now() + TIMEOUT, is_subquery }
}

/// Uses one more MB at each turn. Returns whether it got all of them.
async fn grow(megabytes: usize) -> bool {
    for _ in 0..megabytes {
        if hold(MB).is_err() {
            return false;
        }
        yield_now().await;
    }
    true
}

async fn query(budget: &Arc<Budget>, arrived: i64, megabytes: usize) -> Result<bool, Busy> {
    Ok(budget.run(admission(arrived, false), || grow(megabytes)).await?.0)
}

#[tokio::test]
async fn twenty_queries_that_each_fit_alone_all_succeed_within_the_budget() {
    let (budget, peak) = (budget(), Cell::new(0));
    let watch = async {
        loop {
            peak.set(peak.get().max(budget.gauges.queries.get()));
            yield_now().await;
        }
    };
    let results = tokio::select! {
        results = join_all((0..20).map(|n| query(&budget, n, 90))) => results,
        () = watch => unreachable!(),
    };
    assert_eq!(results, [Ok(true); 20]);
    assert!((90 * MB..=112 * MB).contains(&(peak.get() as usize)), "{peak:?}");
    assert!((1..=80).contains(&budget.gauges.restarts.get()), "{}", budget.gauges.restarts.get());
    assert_eq!(budget.gauges.queries.get(), 0);
}

#[tokio::test]
async fn a_query_that_never_fits_fails_without_a_restart() {
    let budget = budget();
    assert_eq!(query(&budget, 0, 97).await, Ok(false));
    assert_eq!(budget.gauges.restarts.get(), 0);
}

#[tokio::test]
async fn light_queries_and_flushes_do_not_wait_for_heavy_queries() {
    let budget = budget();
    let light = async {
        while budget.gauges.waiting.get() < 19 || budget.gauges.queries.get() > 96 * MB as i64 {
            yield_now().await;
        }
        let _flush = budget.reserve(Background::Flush, 30 * MB);
        budget.run(admission(100, false), || async { hold(4 * MB) }).now_or_never().unwrap().unwrap().0
    };
    let (_, light) = tokio::join!(join_all((0..20).map(|n| query(&budget, n, 90))), light);
    light.unwrap();
}

#[tokio::test]
async fn a_stream_of_light_queries_does_not_starve_a_heavy_query() {
    let (budget, is_done) = (budget(), Cell::new(false));
    let client = || async {
        while !is_done.get() {
            query(&budget, 1, 2).await.unwrap();
        }
    };
    let heavy = async {
        let result = timeout(TIMEOUT / 2, query(&budget, 0, 90)).await;
        is_done.set(true);
        result
    };
    assert_eq!(tokio::join!(join_all((0..30).map(|_| client())), heavy).1, Ok(Ok(true)));
}

#[tokio::test]
async fn cancelled_and_expired_queries_release_their_memory_and_leave_the_queue() {
    let budget = budget();
    let (_, first) = budget.run(admission(0, false), || grow(90)).await.unwrap();
    let hurried = Admission { deadline: Instant::now() + Duration::from_millis(50), ..admission(1, false) };
    assert_eq!(budget.run(hurried, || grow(50)).await.map(drop), Err(Busy));
    timeout(Duration::from_millis(50), query(&budget, 2, 50)).await.unwrap_err();
    drop(first);
    assert_eq!(query(&budget, 3, 50).now_or_never(), None);
    let gauges = &budget.gauges;
    assert_eq!((gauges.queries.get(), gauges.waiting.get(), gauges.busy.get()), (0, 0, 1));
}

/// A query that needs so many MB on every node, and holds its own while it waits for the others.
async fn distributed(nodes: &[Arc<Budget>], home: usize, arrived: i64, megabytes: usize) -> bool {
    let attempt = || async {
        let mut calls = tokio::task::JoinSet::new();
        for (_, peer) in nodes.iter().enumerate().filter(|(n, _)| *n != home) {
            let peer = peer.clone();
            calls.spawn(async move {
                for _ in 0..100 {
                    yield_now().await;
                }
                peer.run(admission(arrived, true), || grow(megabytes)).await.map(|(done, _)| done)
            });
        }
        let mut is_done = grow(megabytes).await;
        while is_done && let Some(result) = calls.join_next().await {
            is_done = result.unwrap().inspect_err(|_| current().unwrap().on_busy_peer()) == Ok(true);
        }
        is_done
    };
    nodes[home].run(admission(arrived, false), attempt).await.is_ok_and(|(done, _)| done)
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(6))]

    #[test]
    fn queries_that_wait_for_each_others_nodes_all_succeed(
        queries in proptest::collection::vec((0..3usize, 0..1000i64, 1..95usize), 4..9),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let nodes = [budget(), budget(), budget()];
        let all = queries.iter().map(|&(home, arrived, size)| distributed(&nodes, home, arrived, size));
        let results = runtime.unwrap().block_on(join_all(all));
        prop_assert!(results.iter().all(|done| *done), "{results:?}");
        prop_assert!(nodes.iter().all(|node| node.gauges.queries.get() == 0));
    }
}
