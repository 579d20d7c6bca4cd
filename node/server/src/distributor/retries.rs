//! Gives retried lines with a key or a time in the future their first timestamps, which two nodes keep for each tenant.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::Rpc;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{self, Handler, Reply, Served};
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::repeats::key_file::KeyFile;
use grapevine_ingest::push::repeats::keyed::{LineKeys, LineTime};
use tokio::sync::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The lines of a request, and whether they are private.
type Request = (Vec<LineTime>, bool);

const FIRST_TIMES: Rpc<Request, Vec<LineTime>> = Rpc::new(methods::FIRST_TIMES);
/// After this time, a push goes on without the node.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of nodes that record a request. Each costs a round trip.
const COPIES: usize = 2;
/// The number of lines in a message, and under one lock of the file.
const BATCH_MAX: usize = 16_384;

/// The keys that this node keeps.
#[derive(Debug)]
pub(super) struct LocalKeys {
    exec: Exec,
    file: Arc<Mutex<KeyFile>>,
}

impl LocalKeys {
    pub(super) fn new(env: &Env) -> Self {
        LocalKeys { exec: env.exec.clone(), file: Arc::new(Mutex::new(KeyFile::new(&env.data_dir))) }
    }

    async fn look_up(&self, (mut lines, is_private): Request) -> Vec<LineTime> {
        let mut file = self.file.clone().lock_owned().await;
        let resolve = move || {
            file.resolve(&mut lines, is_private);
            lines
        };

        // The file is not synced, and a push must not wait behind the work of the disk pool.
        self.exec.run(Lane::Decode, resolve).await
    }

    /// Moves the lines of a batch to their first timestamps. If no node knows those, the lines stay where they are.
    ///
    /// Keys are private if they may cover a secret that the pipeline has masked. A short one could be guessed from them.
    pub(super) async fn resolve(
        &self,
        cluster: Option<&Cluster>,
        tenant: &str,
        keys: &LineKeys,
        is_private: bool,
        batch: &mut PushBatch,
    ) {
        let mut resolved: Vec<LineTime> = Vec::new();

        for lines in keys.times(batch).chunks(BATCH_MAX) {
            let request = (lines.to_vec(), is_private);
            resolved.extend(match cluster {
                Some(cluster) => self.look_up_in_cluster(cluster, tenant, request).await,
                None => self.look_up(request).await,
            });
        }
        keys.set_times(batch, &resolved);
    }

    /// Each node gets the answer of the previous one, so that either can have missed the first attempt.
    async fn look_up_in_cluster(
        &self,
        cluster: &Cluster,
        tenant: &str,
        mut request: Request,
    ) -> Vec<LineTime> {
        let view = cluster.view();
        let seed = xxh3_64(tenant.as_bytes());
        let mut nodes: Vec<&Peer> =
            view.peers().values().filter(|peer| peer.live && peer.profile.state != State::Left).collect();
        nodes.sort_by_key(|peer| xxh3_64_with_seed(peer.id.as_str().as_bytes(), seed));
        nodes.truncate(if injected::is("keeps-one-history") { 1 } else { COPIES });

        for node in nodes {
            if let Some(lines) =
                self.call(cluster, node, &request).await.filter(|lines| lines.len() == request.0.len())
            {
                request.0 = lines;
            }
        }
        request.0
    }

    async fn call(&self, cluster: &Cluster, node: &Peer, request: &Request) -> Option<Vec<LineTime>> {
        if node.id == *cluster.me() {
            return Some(self.look_up(request.clone()).await);
        }

        let call = FIRST_TIMES.call(cluster.peers(), node.address, request, Instant::now() + CALL_TIMEOUT);
        cluster.liveness().while_alive(node.address, call).await.ok()?.ok()
    }
}

impl Handler for LocalKeys {
    fn serve<'a>(&'a self, request: rpc::Request, reply: &'a mut Reply) -> Served<'a> {
        FIRST_TIMES.serve(request, reply, move |request| async move { Ok(self.look_up(request).await) })
    }
}
