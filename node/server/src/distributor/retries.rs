//! Sends the lines of a push to the tenant's history, which two nodes keep.
//!
//! A history belongs to a tenant and not to a stream, because a relay's request can have one line of each of many streams.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::planted;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::capabilities::records_requests;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::Rpc;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{self, Handler, Reply, Served};
use grapevine_ingest::push::repeats::history_file::SavedHistory;
use grapevine_ingest::push::repeats::request::{Decisions, Pass, Request};
use tokio::sync::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::replication::Replication;

const MATCH_RETRIES: Rpc<Request, Decisions> = Rpc::new(methods::MATCH_RETRIES);
/// After this time, a push goes on without the node.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of nodes that record a request. Each costs a round trip.
const COPIES: usize = 2;

/// This node's history.
#[derive(Debug)]
pub(super) struct LocalHistory {
    exec: Exec,
    history: Arc<Mutex<SavedHistory>>,
}

impl LocalHistory {
    pub(super) fn new(env: &Env) -> Self {
        LocalHistory {
            exec: env.exec.clone(),
            history: Arc::new(Mutex::new(SavedHistory::new(&env.data_dir))),
        }
    }

    async fn decide(&self, request: Request) -> Decisions {
        let mut history = self.history.clone().lock_owned().await;
        // The file is not synced, and a push must not wait behind the work of the disk pool.
        self.exec.run(Lane::Decode, move || history.resolve(request)).await
    }

    /// Decides the timestamps of a request. Without a reachable history, its lines keep the nanoseconds that they claimed.
    pub(super) async fn resolve(
        &self,
        replication: Option<&Replication>,
        tenant: &str,
        request: &mut Request,
    ) {
        let Some(cluster) = replication.map(Replication::cluster).filter(|_| !planted::is("claims-locally"))
        else {
            let decisions = self.decide(request.clone()).await;
            request.adopt(decisions);
            return;
        };

        let view = cluster.view();
        let members = view.peers().values().filter(|peer| peer.profile.state != State::Left);
        let (mut nodes, older): (Vec<&Peer>, Vec<&Peer>) = members.partition(|peer| records_requests(peer));
        if !older.is_empty() {
            // Only the ledger knows of the lines that an older release receives.
            request.pass = Pass::Check;
        }

        let seed = xxh3_64(tenant.as_bytes());
        nodes.retain(|peer| peer.live);
        nodes.sort_by_key(|peer| xxh3_64_with_seed(peer.id.as_str().as_bytes(), seed));
        nodes.truncate(if planted::is("keeps-one-history") { 1 } else { COPIES });

        let mut first = None;
        for node in nodes {
            let Some(decisions) = self.call(cluster, node, request).await else { continue };
            let has_changed = request.adopt(decisions);
            request.pass = Pass::Check;

            // The first node has missed a request, for example while it was down.
            if let Some(first) = first.replace(node).filter(|_| has_changed) {
                request.pass = Pass::Final;
                self.call(cluster, first, request).await;
            }
        }
    }

    async fn call(&self, cluster: &Cluster, node: &Peer, request: &Request) -> Option<Decisions> {
        if node.id == *cluster.me() {
            return Some(self.decide(request.clone()).await);
        }

        let call = MATCH_RETRIES.call(cluster.peers(), node.address, request, Instant::now() + CALL_TIMEOUT);
        cluster.pulse().while_alive(node.address, call).await.ok()?.ok()
    }
}

impl Handler for LocalHistory {
    fn serve<'a>(&'a self, request: rpc::Request, reply: &'a mut Reply) -> Served<'a> {
        MATCH_RETRIES.serve(request, reply, move |request| async move { Ok(self.decide(request).await) })
    }
}
