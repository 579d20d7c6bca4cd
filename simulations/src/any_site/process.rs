//! What runs on a host: `grapevine serve`, `backup` and `restore`, with the stores that its settings name.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use futures_util::future::OptionFuture;
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_server::api::server::router;
use grapevine_server::backup::{self, BackupOptions, RestoreOptions};
use grapevine_server::node::{Node, run};
use grapevine_server::ruler::notifications::receivers::Receivers;
use grapevine_server::stores::open::{open_simulated, record_stores_as};
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use tokio::sync::watch;
use tower::ServiceExt;

use super::directory::Directory;
use super::receiver::{RECEIVERS, Receiver};
use crate::disk::DISK_BYTES;
use crate::host::{Birth, Order, Program};
use crate::member;
use crate::store::FaultyStore;

/// How long snapshots are kept: the default of `grapevine backup`.
const KEEP: Duration = Duration::from_secs(30 * 86_400);

/// The address of a share. It is never contacted.
pub(super) fn share_url(share: usize) -> String {
    format!("s3://share{share}")
}

/// The number of the share with this address or bucket.
pub(super) fn share_of(address: &str) -> Option<usize> {
    address.split_once("share")?.1.parse().ok()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Command {
    #[default]
    Serve,
    Restore,
}

/// The context of an error that keeps a node from serving.
#[derive(Debug, thiserror::Error)]
#[error("the node fails to start")]
pub(super) struct FailedStart;

/// What a host's process and the simulator share.
#[derive(Debug)]
pub(super) struct Process {
    /// What the next start runs.
    pub(super) next: Mutex<(Command, Config)>,
    /// The host's mount of each share.
    pub(super) mounts: Mutex<Vec<FaultyStore>>,
    /// The used and the total bytes of its disk.
    pub(super) usage: Arc<Mutex<(u64, u64)>>,
    pub(super) backups: FaultyStore,
    receiver: Option<Arc<Receiver>>,
    serving: Mutex<Option<(Arc<Node>, Option<Router>)>>,
}

/// Releases the node when its process ends.
struct Serving<'a>(&'a Process);

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let node = lock(&self.0.serving).take();

        // The node and its RPC handlers refer to each other.
        if let Some(cluster) = node.as_ref().and_then(|(node, _)| node.cluster.as_ref()) {
            cluster.methods().clear();
        }
    }
}

impl Process {
    pub(super) fn new(backups: FaultyStore, receiver: Option<Arc<Receiver>>) -> Arc<Self> {
        let usage = Arc::new(Mutex::new((0, DISK_BYTES)));
        Arc::new(Process {
            next: Mutex::default(),
            mounts: Mutex::default(),
            usage,
            backups,
            receiver,
            serving: Mutex::default(),
        })
    }

    pub(super) fn program(self: Arc<Self>) -> Program {
        Box::new(move |birth: Birth| Box::pin(self.clone().main(birth)))
    }

    async fn main(self: Arc<Self>, birth: Birth) -> Result<()> {
        let mut env = member::environment(&birth);
        env.exec = env.exec.with_disk_usage(self.usage.clone());

        let (command, config) = lock(&self.next).clone();
        let store = open_simulated(&config, env.seed, &|location, options| self.open(location, options))?;
        match command {
            Command::Serve => {
                // All hosts are alike, as those from one disk image are.
                record_stores_as(0, &config, &|_| None).context(FailedStart)?;
                Box::pin(self.serve(env, config, store, birth.orders)).await
            }
            Command::Restore => self.restore(&env, &config, &store).await,
        }
    }

    fn open(&self, location: StoreLocation, options: StoreOptions) -> Result<ChunkStore> {
        Ok(match location {
            StoreLocation::Directory(root) => {
                grapevine_storage::durable::create_dir_all(&root)?;
                ChunkStore::simulated_directory(root.clone(), Arc::new(Directory(root)), options)
            }
            StoreLocation::S3(address) => {
                let mount =
                    share_of(&address.bucket).and_then(|share| lock(&self.mounts).get(share).cloned());
                let share = Arc::new(mount.context("unknown share")?);
                match injected::is("unlimited-store-threads") {
                    true => ChunkStore::from_object_store(share, options),
                    false => ChunkStore::simulated_share(share, options),
                }
            }
        })
    }

    async fn serve(
        &self,
        env: Env,
        config: Config,
        store: ChunkStore,
        mut orders: watch::Receiver<Order>,
    ) -> Result<()> {
        let (node, loops) = Node::open(env, config, store).await.context(FailedStart)?;
        if let Some(receiver) = &self.receiver {
            node.ruler.send_by(receiver.clone());
            node.ruler.tell_these(Receivers::parse(RECEIVERS, Path::new(""))?);
        }

        let _serving = Serving(self);
        *lock(&self.serving) = Some((node.clone(), None));

        let leave = node.replication.as_ref().map(|replication| async {
            replication.asked_to_leave().await;
            replication.hand_over(node.config.cluster.leave_timeout.0, |_| ()).await
        });
        let serve = async {
            *lock(&self.serving) = Some((node.clone(), Some(router(node.clone()))));
            let ended = tokio::select! {
                biased;
                _ = orders.changed() => Ok(()),
                Some(left) = OptionFuture::from(leave) => left,
            };
            *lock(&self.serving) = Some((node.clone(), None));
            ended
        };

        let must_stop = OptionFuture::from(node.cluster.as_ref().map(|cluster| cluster.must_stop()));
        tokio::select! {
            biased;
            Some(reason) = must_stop => Err(anyhow::Error::msg(reason)),
            ended = run(&node, loops, serve) => ended,
        }
    }

    fn backup_location(&self) -> ChunkStore {
        ChunkStore::from_object_store(Arc::new(self.backups.clone()), StoreOptions::default())
    }

    /// Restores the latest snapshots, and fails where the command would not exit with 0.
    async fn restore(&self, env: &Env, config: &Config, store: &ChunkStore) -> Result<()> {
        let place = self.backup_location();
        let mut plan = backup::plan_restore(env, &place, &RestoreOptions::default()).await?;
        plan.for_whole_cluster();

        let report = backup::restore(env, config, store, &place, plan).await?;
        ensure!(report.is_complete(), "the restore is incomplete: {:?}", report.missing);
        Ok(())
    }

    fn running(&self) -> Result<(Arc<Node>, Router)> {
        let serving = lock(&self.serving).clone();
        serving.and_then(|(node, routes)| Some((node, routes?))).context("the node does not serve requests")
    }

    /// Takes a snapshot, and fails where the command would not exit with 0. Returns its warnings.
    pub(super) async fn back_up(self: Arc<Self>, name: String) -> Result<String> {
        let report =
            self.running()?.0.back_up(&self.backup_location(), &BackupOptions::new(&name, KEEP)).await?;

        ensure!(report.is_complete(), "the backup is incomplete: {:?}", report.missing);
        Ok(report.warnings.into_iter().chain(report.shrinkage).collect::<Vec<_>>().join("; "))
    }

    /// Applies a configuration, as on SIGHUP.
    pub(super) async fn reload(self: Arc<Self>, config: Config) -> Result<String> {
        Ok(self.running()?.0.reload(&config)?.taken.join(", "))
    }

    /// Handles a request such as `GET /ready`, and returns the body of a successful response.
    pub(super) async fn request(
        self: Arc<Self>,
        line: String,
        tenant: usize,
        body: String,
    ) -> Result<String> {
        self.request_as(None, line, tenant, body).await
    }

    /// Like [`Self::request`], with a bearer token.
    pub(super) async fn request_as(
        self: Arc<Self>,
        token: Option<String>,
        line: String,
        tenant: usize,
        body: String,
    ) -> Result<String> {
        let (method, target) = line.split_once(' ').expect("a request has a method");
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header("content-type", "application/json")
            .header("x-scope-orgid", format!("team{tenant}"))
            .body(Body::from(body))?;
        if let Some(token) = token {
            request.headers_mut().insert("authorization", format!("Bearer {token}").try_into()?);
        }

        let Ok(response) = self.running()?.1.oneshot(request).await;
        let status = response.status();
        let text = String::from_utf8(to_bytes(response.into_body(), usize::MAX).await?.into())?;
        ensure!(status.is_success(), "{status}: {}", text.trim_end());
        Ok(text)
    }
}
