//! Prepares the next replicas to take over a shard while a liveness probe of the assigned node is overdue.
//!
//! Those replicas hold the shard's pushes in encoded form. Decoding minutes of a busy stream takes about as
//! long as detecting the failure, so the two run in parallel.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::STAND_BY;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Day, TimeRange};
use tokio::time::{Instant, sleep};

use super::cluster_view::ClusterView;
use crate::shard_assignment::ShardAssigner;

/// How often a running query checks for replicas whose liveness probe is overdue.
const CHECK_INTERVAL: Duration = Duration::from_millis(150);
/// The timeout of a standby request.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The data that a node may soon have to read.
#[derive(Debug, Encode, Decode)]
struct StandbyRequest {
    tenants: Vec<String>,
    /// The first and last timestamp, in nanoseconds.
    times: (i64, i64),
    tokens: Vec<(u64, u64)>,
}

/// Prepares this node to take over a shard, and asks other nodes to do so.
#[derive(Debug)]
pub struct Standby {
    pub exec: Exec,
    pub ingester: Arc<Ingester>,
}

impl Standby {
    /// Watches the nodes that run a query. Drop the future when the query ends.
    pub(crate) async fn watch(
        self,
        neighbours: Arc<dyn ClusterView>,
        mut spread: ShardAssigner,
        tenants: Vec<Arc<str>>,
        range: TimeRange,
    ) {
        let Some(liveness) = neighbours.liveness() else { return };
        loop {
            sleep(CHECK_INTERVAL).await;
            let (view, mut tokens) = (neighbours.view(), Vec::new());
            for (reader, share) in spread.assign(&TokenRangeSet::all()).readers {
                if view.peer(&reader).is_some_and(|peer| liveness.is_overdue(peer.address)) {
                    tokens
                        .extend(spread.pass_over(&reader, &share).map(|_| share.arcs()).unwrap_or_default());
                }
            }
            self.alert(
                &*neighbours,
                spread.assign(&TokenRangeSet::of_arcs(&tokens)).readers,
                &tenants,
                range,
            )
            .await;
        }
    }

    /// Asks nodes to prepare for their shards. A node that fails to, or does not support the call, decodes the pushes
    /// when it reads them.
    #[compile_once]
    pub async fn alert(
        &self,
        neighbours: &dyn ClusterView,
        readers: Vec<(NodeId, TokenRangeSet)>,
        tenants: &[Arc<str>],
        range: TimeRange,
    ) {
        let alert = |(reader, share): (NodeId, TokenRangeSet)| async move {
            let tenants = tenants.iter().map(ToString::to_string).collect();
            let expected = StandbyRequest { tenants, times: (range.first, range.last), tokens: share.arcs() };
            if reader == neighbours.me() {
                self.unpack(expected).await;
            } else if let (Some(peer), Ok(body)) = (neighbours.view().peer(&reader), encode(&expected)) {
                drop(
                    neighbours
                        .peers()
                        .call(peer.address, STAND_BY, body, Instant::now() + CALL_TIMEOUT)
                        .await,
                );
            }
        };
        join_all(readers.into_iter().map(alert)).await;
    }

    async fn unpack(&self, StandbyRequest { tenants, times: (first, last), tokens }: StandbyRequest) {
        let ingester = self.ingester.clone();
        let unpack = move || {
            let share = TokenRangeSet::of_arcs(&tokens);
            let heads = tenants
                .iter()
                .flat_map(|tenant| ingester.heads().of_tenant(tenant, Day::of(first), Day::of(last)));
            heads.filter(|head| share.holds(head.id)).for_each(|head| head.unpack());
        };
        // Avoid the pool that seals blocks, because pushes wait for it.
        self.exec.run(Lane::Scan, unpack).await;
    }
}

impl Handler for Standby {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            self.unpack(decode(&request.body)?).await;
            Ok(reply.send(Bytes::new()).await?)
        })
    }
}
