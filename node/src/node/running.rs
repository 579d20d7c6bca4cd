//! How a node runs, once it is open. The program and the simulation differ in how requests come in, and in nothing else.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use crate::allocator;
use crate::ingester::Loops;

/// How long heads may take to be packed when a node stops; what is not is in the log.
const FLUSH_ON_STOP: Duration = Duration::from_secs(60);

/// Who begins the rounds of housekeeping, and has rules evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounds {
    /// The node itself, each in its time.
    InTime,
    /// Who asks for them: tests, whose clock stands still.
    OnDemand,
}

/// Begins what a node does in the background; it ends with what is given back.
pub async fn begin(node: &Arc<Node>, loops: Loops, rounds: Rounds) -> JoinSet<()> {
    let mut working = JoinSet::new();
    working.spawn(loops.run());
    working.spawn(node.housekeeper.clone().heal(node.ingester.clone()));
    if rounds == Rounds::InTime {
        node.housekeeper.prepare().await;
        working.spawn({
            let node = node.clone();
            async move { Box::pin(node.housekeeper.run(&node.ingester)).await }
        });
        working.spawn(node.ruler.clone().run());
        if !node.env.exec.is_inline() {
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

/// Runs what a node does in the background, and `serve` as soon as requests can be answered. When that ends, packs what is in
/// memory and takes leave of the other members. Dropped, all of it ends at once: the log keeps what is left.
pub async fn run<T>(node: &Arc<Node>, loops: Loops, serve: impl Future<Output = T>) -> T {
    let _working = begin(node, loops, Rounds::InTime).await;
    let served = serve.await;
    match timeout(FLUSH_ON_STOP, node.ingester.flush_all()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(error = format!("{error:#}"), "not everything was packed; the log keeps it")
        }
        Err(_) => tracing::warn!("packing took too long and was left; the log keeps everything"),
    }
    node.ruler.finish().await;
    if let Some(replication) = &node.replication {
        replication.prepare_stop().await;
    }
    if let Some(cluster) = &node.cluster {
        cluster.stop().await;
    }
    served
}
