//! Heavy queries on all nodes of a cluster at once, each of which needs memory on the others.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_logql::range::Steps;

use super::{NOW, NoReadRepair, Querier, QueryContext, SECOND, TestCluster, Value};

#[tokio::test]
async fn queries_that_need_each_others_memory_all_return_complete_results() {
    let tokens = [vec![u64::MAX / 4], vec![u64::MAX / 4 * 3]];
    let settings = [("memory.budget", "16MB")];
    let cluster = TestCluster::configured(&tokens, 1, |_| Arc::new(NoReadRepair), &settings).await;
    let pods: Vec<String> = (0..8).map(|pod| pod.to_string()).collect();
    let labels: Vec<[(&str, &str); 1]> = pods.iter().map(|pod| [("pod", pod.as_str())]).collect();
    let entry =
        |n: usize| (&labels[n % 8][..], NOW - SECOND - n as i64, format!("user={n:0200}"), Vec::new());
    let entries: Vec<_> = (0..1600).map(entry).collect();
    for bed in &cluster.beds {
        bed.push(&entries).await;
        bed.flush().await;
    }
    let expr =
        Querier::parse(r#"count(sum by (user) (count_over_time({pod=~".+"} | logfmt [1m])))"#).unwrap();
    let context = QueryContext::of(&cluster.beds[0].node.limits, &["fake".into()]);
    let (context, steps) =
        (QueryContext { timeout: Duration::from_secs(300), ..context }, Steps::instant(NOW));
    let queries = (0..12).map(|n| cluster.querier(n % 2).numbers(&context, &expr, &steps));
    for answer in join_all(queries).await {
        let answer = answer.unwrap();
        let Value::Numbers(grapevine_logql::series::QueryValue::Vector(samples)) = &answer.value else {
            panic!("{answer:?}")
        };
        assert_eq!((samples[0].value, answer.warnings.len()), (1600.0, 0));
    }
    assert!(cluster.beds.iter().all(|bed| bed.node.metrics.memory_restarts.get() > 0));
}
