//! Runs an opened node until it shuts down. The binary and the simulator differ only in how requests arrive.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::allocator;
use grapevine_base::runtime::health::{NODE_STUCK, STUCK_ADVICE, watchdog};
use grapevine_ingest::ingester::Loops;
use grapevine_ingest::ingester::damage::wal_marker;
use grapevine_macros::compile_once;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Node, crashes};

/// The timeout of the flush at shutdown. Unflushed entries remain in the WAL.
const FLUSH_ON_STOP: Duration = Duration::from_secs(60);

/// What triggers the maintenance rounds and the rule evaluations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounds {
    /// The node's own timers.
    InTime,
    /// Explicit calls, for tests with a frozen clock.
    OnDemand,
}

/// Starts the node's background tasks. Dropping the result stops them.
#[compile_once]
pub async fn begin(node: &Arc<Node>, loops: Loops, rounds: Rounds) -> JoinSet<()> {
    let mut working = JoinSet::new();
    working.spawn(loops.run());
    working.spawn(node.compactor.clone().heal(node.ingester.clone()));
    // A joining node waits for it, so it also runs without timers.
    working.spawn({
        let node = node.clone();
        async move {
            if let Some(rebalancer) = &node.rebalancer {
                Box::pin(rebalancer.run(|| node.in_effect())).await;
            }
        }
    });
    working.spawn(node.hub.clone().run());
    working.spawn(node.clone().follow_cluster_policy());
    working.spawn({
        let node = node.clone();
        async move {
            node.await_site_access().await;
            node.uplink.clone().run().await;
        }
    });
    if let Some(trail) = &node.audit {
        working.spawn(trail.clone().run());
    }
    if rounds == Rounds::InTime {
        let metrics = node.metrics.clone();
        let report = move |description| _ = metrics.problems.set(NODE_STUCK, description, STUCK_ADVICE);
        working.spawn(watchdog::run(node.env.clone(), report));
        working.spawn(crashes::on_start(&node.env, node.metrics.clone()).await);

        Box::pin(node.mover.prepare(&node.config)).await;
        node.compactor.prepare().await;
        working.spawn({
            let node = node.clone();
            async move { Box::pin(node.mover.run(|| node.in_effect())).await }
        });
        working.spawn({
            let node = node.clone();
            async move { Box::pin(node.compactor.run(&node.ingester)).await }
        });
        working.spawn(node.ruler.clone().run());
        working.spawn(node.clone().watch_sources());
        working.spawn(node.clone().watch_errors());
        working.spawn(node.clone().watch_findings());
        if !node.env.exec.is_inline() {
            working.spawn(node.clone().watch_disk_forecast());
            working.spawn(allocator::trim_periodically(node.env.exec.clone()));
        }
        working.spawn({
            let node = node.clone();
            async move { node.watch_backups().await }
        });
    } else {
        node.clock.trust();
    }
    working
}

/// Runs the background tasks, and `serve` as soon as requests can be handled. When `serve` ends, it flushes the heads
/// and notifies the other nodes. Dropping the future stops everything at once, and unflushed entries remain in the
/// WAL.
pub async fn run<T>(node: &Arc<Node>, loops: Loops, serve: impl Future<Output = T>) -> T {
    let _working = begin(node, loops, Rounds::InTime).await;
    let served = serve.await;
    shut_down(node).await;
    served
}

/// Flushes the heads, and notifies the other nodes.
#[compile_once]
async fn shut_down(node: &Node) {
    crashes::on_stop(&node.env).await;
    node.hub.finish().await;
    node.hosts.save().await;
    node.hosts.compact().await;
    if let Some(trail) = &node.audit {
        Box::pin(trail.finish()).await;
    }
    Box::pin(node.ruler.finish_ended_alerts()).await;
    match timeout(FLUSH_ON_STOP, node.ingester.flush_all()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to flush all entries at shutdown; they remain in the write-ahead log"
            )
        }
        Err(_) => {
            tracing::warn!("the flush at shutdown timed out; unflushed entries remain in the write-ahead log")
        }
    }
    node.ruler.finish().await;
    if let Some(replication) = &node.replication {
        replication.prepare_stop().await;
    }
    if let Some(cluster) = &node.cluster {
        cluster.stop().await;
    }
    if let Some(records) = &node.records {
        records.store.save().await;
    }
    if node.ingester.heads().all().iter().all(|(_, head)| head.time_range().is_none()) {
        wal_marker::set_active(&node.env, false).await;
    }
}
