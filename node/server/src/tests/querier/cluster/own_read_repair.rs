//! Tests a read repair that a program has written against release 0.4.0, which has no gaps.

use std::sync::Arc;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_querier::frontend::shard_assignment::ShardAssigner;
use grapevine_querier::read_repair::{ReadRepair, Unconfirmed, UnconfirmedSet};
use grapevine_storage::index::TimeRange;
use tokio::time::Instant;

use super::{TestCluster, asker, everything, id};

#[derive(Debug)]
struct Released(usize);

#[async_trait::async_trait]
impl ReadRepair for Released {
    async fn unconfirmed(
        &self,
        _: &[Arc<str>],
        _: TimeRange,
        _: &ShardAssigner,
        _: Instant,
    ) -> UnconfirmedSet {
        UnconfirmedSet::default()
    }

    async fn catch_up(&self, _: &TokenRangeSet, _: &[Unconfirmed], _: Instant) -> Vec<String> {
        Vec::new()
    }

    fn unreadable(&self, _: &TokenRangeSet) -> Option<String> {
        Some(String::new())
    }

    fn unsynced_warning(&self) -> Option<String> {
        Some(format!("unsynced on {}", self.0))
    }

    fn waiting_replicas(&self, _: TimeRange) -> Vec<(NodeId, TokenRangeSet)> {
        vec![(id(0), TokenRangeSet::all())]
    }

    fn syncing_replicas(&self) -> Vec<(NodeId, TokenRangeSet)> {
        vec![(id(1), TokenRangeSet::of([]))]
    }

    fn missing_copies(&self, _: &TokenRangeSet, _: TimeRange) -> Option<String> {
        Some(format!("copies on {}", self.0))
    }

    fn missing_days(&self, _: TimeRange) -> Vec<String> {
        vec![format!("days on {}", self.0)]
    }
}

#[tokio::test]
async fn its_methods_choose_the_replica_and_the_warnings() {
    let tokens: Vec<Vec<u64>> = (0..3).map(|n| vec![n * (u64::MAX / 3)]).collect();
    let cluster = TestCluster::with(&tokens, 3, |node| Arc::new(Released(node))).await;

    let result = cluster.querier(0).lines(&asker(), everything(r#"{app=~".+"}"#, 5)).await.unwrap();
    assert_eq!(super::texts_of(&result.warnings), ["copies on 2", "days on 2", "unsynced on 2"]);
}
