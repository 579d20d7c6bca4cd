//! Tests of the filter `__any__` across nodes.

use grapevine_logql::range::Steps;
use grapevine_logql::series::QueryValue;
use grapevine_querier::Querier;
use grapevine_querier::response::result::Value;

use super::tails::{follow, receive};
use super::{TestCluster, everything, texts};
use crate::tests::querier::reference::{LABELS, NOW, START, query_context};

#[tokio::test]
async fn queries_and_tails_find_a_value_on_every_node() {
    let cluster = TestCluster::of_three(1).await;
    let query = r#"{app=~".+"} | __any__="4bf92f35""#;
    let mut tail = follow(&cluster, 0, query).await;
    for (stream, labels) in LABELS.iter().enumerate() {
        let entries =
            [(0, "other", "1"), (1, "in 4bf92f35", "1"), (2, "metadata", "4bf92f35")].map(|(n, line, id)| {
                (&labels[..], START + n, line.to_owned(), vec![("id".to_owned(), id.to_owned())])
            });
        cluster.beds[cluster.owners(stream)[0]].push(&entries).await;
    }
    let expected = [&b"in 4bf92f35"[..], b"metadata"].map(|line| vec![line; LABELS.len()]).concat();
    assert_eq!(receive(&mut tail, expected.len()).await, expected);
    let count = Querier::parse(&format!("sum(count_over_time({query} [1d]))")).unwrap();
    for n in 0..3 {
        let result = cluster.querier(n).lines(&query_context(), everything(query, 100)).await.unwrap();
        assert_eq!(Vec::from_iter(texts(&result).into_iter().rev().map(|(_, line)| line)), expected);
        let result =
            cluster.querier(n).numbers(&query_context(), &count, &Steps::instant(NOW)).await.unwrap();
        let Value::Numbers(QueryValue::Vector(samples)) = &result.value else { panic!("expected a vector") };
        assert_eq!((samples[0].value, result.warnings.len()), (expected.len() as f64, 0));
    }
}
