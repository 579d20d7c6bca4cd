//! Range queries that a cluster evaluates in slices of steps.

use std::sync::Arc;

use grapevine_logql::eval_limits::EvalLimits;

use super::{NoReadRepair, TestCluster, id, unreached};
use crate::tests::querier::reference::LIMITS;
use crate::tests::querier::slices::{
    PER_LINE, assert_per_line, each_second, requests, run_query, split_reason,
};

#[tokio::test]
async fn a_query_is_split_when_the_budget_of_another_node_is_too_small() {
    // One node owns all streams, and the other one is queried.
    let settings = [("memory.budget", "16MB")];
    let tokens = [vec![1], vec![0]];
    let mut cluster = TestCluster::configured(&tokens, 1, |_| Arc::new(NoReadRepair), &settings).await;
    assert!((0..4).all(|stream| cluster.owners(stream) == cluster.owners(0)));
    let owner = cluster.owners(0)[0];
    for lines in requests(600).chunks(1000) {
        cluster.push(lines.to_vec(), None).await;
        cluster.beds[owner].flush().await;
    }
    let steps = each_second(600);
    let result = run_query(&cluster.beds[1 - owner], LIMITS, PER_LINE, &steps).await.unwrap();
    assert_per_line(&result, &steps);
    assert!(split_reason(&result).unwrap().contains("MB of memory"), "{:?}", result.explain);
    assert_eq!((result.warnings.len(), result.stats.lines_passed), (0, 6000));
}

#[tokio::test]
async fn a_split_query_replaces_a_failed_node_and_warns_once() {
    let mut cluster = TestCluster::of_three(2).await;
    cluster.push(requests(40), None).await;
    cluster.peers[2].close().await;
    let steps = each_second(40);
    for leaf_series_max in [10, 70] {
        let limits = EvalLimits { leaf_series_max, ..LIMITS };
        let result = run_query(&cluster.beds[0], limits, PER_LINE, &steps).await.unwrap();
        assert_per_line(&result, &steps);
        assert!(split_reason(&result).is_some());
        assert_eq!(
            (super::texts_of(&result.warnings), result.stats.lines_passed),
            (vec![unreached(&id(2))], 400)
        );
    }
}
