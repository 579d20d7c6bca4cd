//! Backups and restores during faults, and the drill that restores each complete backup onto an empty host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::body::{Body, to_bytes};
use axum::http::Request;
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_server::api::server::router;
use grapevine_server::backup::{self, At, BackupOptions, RestoreOptions};
use grapevine_server::node::{Node, run};
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions};
use tower::ServiceExt;

use crate::client::Clients;
use crate::host::{self, Birth, Program};
use crate::invariant::Invariant::Backups as BackupInvariant;
use crate::member;
use crate::store::FaultyStore;
use crate::timeline::{self, Mark};

/// How long snapshots are kept: the default of `grapevine backup`.
const KEEP: Duration = Duration::from_secs(30 * 86_400);
/// The time between two queries of a restored node that has not finished its startup.
const RETRY: Duration = Duration::from_secs(2);

/// The backup location that all nodes share, and what it must hold. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Backups {
    place: FaultyStore,
    clients: Clients,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    sets: Vec<BackupSet>,
    /// The nodes that are to be restored before their next start, each with its name in the backup.
    restores: BTreeMap<usize, String>,
    /// The set that the drill restores next.
    drill: usize,
}

/// Backups that began together, and that together cover every stream.
#[derive(Clone, Debug)]
struct BackupSet {
    /// The lines that were acknowledged before they began, by stream.
    acknowledged: BTreeMap<u64, BTreeSet<u64>>,
    /// The node and the number of each complete snapshot.
    snapshots: Vec<(String, u64)>,
    /// The number of backups that have not reported success.
    unfinished: usize,
}

fn note(text: String) {
    timeline::mark(Mark::State, host::current(), || text);
}

impl Backups {
    /// An empty location that is a little slow and unreliable, like a remote bucket.
    pub(crate) fn new(seed: u64, clients: Clients) -> Self {
        let place = FaultyStore::new(seed).another_way(seed, "backups");
        place.set(|faults| {
            (faults.latency, faults.jitter) = (Duration::from_millis(20), Duration::from_millis(80));
            (faults.fail_before_permille, faults.fail_after_permille) = (10, 10);
        });
        Backups { place, clients, state: Arc::default() }
    }

    fn open(store: &FaultyStore, env: &Env) -> ChunkStore {
        ChunkStore::from_object_store(
            Arc::new(store.clone()),
            StoreOptions { seed: env.seed, ..StoreOptions::default() },
        )
    }

    /// Begins a set of this many backups, and returns its number.
    pub(crate) fn begin_set(&self, backups: usize) -> usize {
        let set = BackupSet {
            acknowledged: self.clients.acknowledged(),
            snapshots: Vec::new(),
            unfinished: backups,
        };
        let sets = &mut lock(&self.state).sets;
        sets.push(set);
        sets.len() - 1
    }

    /// Backs up a running node. This runs on the node's host, and dies with it.
    pub(crate) async fn back_up(self, node: Arc<Node>, name: String, set: usize) {
        let (place, options) = (Self::open(&self.place, &node.env), BackupOptions::new(&name, KEEP));
        match Box::pin(node.back_up(&place, &options)).await {
            Ok(report) if report.is_complete() => {
                note(format!("backup {} is complete: {} lines", report.snapshot, report.lines));
                let set = &mut lock(&self.state).sets[set];
                set.snapshots.push((report.node, report.number));
                set.unfinished -= 1;
            }
            Ok(report) => note(format!("backup {} is incomplete: {:?}", report.snapshot, report.missing)),
            Err(error) => note(format!("the backup failed: {error:#}")),
        }
    }

    /// Has a node restored before its next start. Returns false if it has no complete backup.
    pub(crate) fn request_restore(&self, host: usize, name: &str) -> bool {
        let mut state = lock(&self.state);
        let has_backup = state.sets.iter().flat_map(|set| &set.snapshots).any(|(node, _)| node == name);
        if has_backup {
            state.restores.insert(host, name.to_owned());
        }
        has_backup
    }

    /// Restores the node's last complete snapshot, if that was requested. A restore that fails or is interrupted is repeated.
    pub(crate) async fn restore_if_requested(
        &self,
        host: usize,
        env: &Env,
        config: &Config,
        store: &ChunkStore,
    ) -> Result<()> {
        let snapshot = {
            let state = lock(&self.state);
            let mut snapshots = state.sets.iter().flat_map(|set| &set.snapshots);
            snapshots.rfind(|(node, _)| state.restores.get(&host) == Some(node)).cloned()
        };
        if let Some(snapshot) = snapshot {
            self.restore(env, config, store, snapshot).await?;
            lock(&self.state).restores.remove(&host);
        }
        Ok(())
    }

    async fn restore(
        &self,
        env: &Env,
        config: &Config,
        store: &ChunkStore,
        (node, number): (String, u64),
    ) -> Result<()> {
        let (place, name) = (Self::open(&self.place, env), format!("{node}/{number}"));
        let options =
            RestoreOptions { at: At::Snapshot { node: Some(node), number }, ..RestoreOptions::default() };
        let failed = || format!("failed to restore {name}");
        let plan = Box::pin(backup::plan_restore(env, &place, &options)).await.with_context(failed)?;
        let report =
            Box::pin(backup::restore(env, config, store, &place, plan)).await.with_context(failed)?;
        ensure!(
            report.is_complete(),
            "{BackupInvariant} the restore of {name} is incomplete: {:?}",
            report.missing
        );
        note(format!("restored {name}: {} lines", report.lines));
        Ok(())
    }

    /// The numbers of the sets in which every backup reported success.
    pub(crate) fn complete_sets(&self) -> Vec<usize> {
        let state = lock(&self.state);
        (0..state.sets.len()).filter(|set| state.sets[*set].unfinished == 0).collect()
    }

    /// Chooses the set that the next start of [`Self::drill_program`] restores.
    pub(crate) fn choose_for_drill(&self, set: usize) {
        lock(&self.state).drill = set;
    }

    /// Restores a set into an empty data directory and chunk store, starts a node there, checks every stream, and ends.
    pub(crate) fn drill_program(&self) -> Program {
        let backups = self.clone();
        Box::new(move |birth: Birth| Box::pin(backups.clone().drill(birth)))
    }

    async fn drill(self, birth: Birth) -> Result<()> {
        let set = {
            let state = lock(&self.state);
            state.sets[state.drill].clone()
        };
        let (env, config) = (member::environment(&birth), Config::default());
        let store = Self::open(&FaultyStore::new(birth.seed), &env);
        for snapshot in set.snapshots.iter().cloned() {
            self.restore(&env, &config, &store, snapshot).await?;
        }
        let (node, loops) = Box::pin(Node::open(env, config, store)).await?;
        let check = async {
            let what = format!("after a restore of {:?}", set.snapshots);
            for (stream, lines) in &set.acknowledged {
                loop {
                    let request = Request::get(Clients::whole_stream_target(*stream)).body(Body::empty())?;
                    let Ok(response) = router(Arc::clone(&node)).oneshot(request).await;
                    let response =
                        (response.status().as_u16(), to_bytes(response.into_body(), usize::MAX).await?);
                    if self.clients.check_restored(*stream, lines, &response, &what) {
                        break;
                    }
                    tokio::time::sleep(RETRY).await;
                }
            }
            Ok(())
        };
        Box::pin(run(&node, loops, check)).await
    }
}
