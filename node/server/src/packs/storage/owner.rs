//! Records in a shared chunk store which cluster owns it, so that other nodes delete nothing there.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use tokio::sync::Mutex;

use super::marker;

/// The object that holds the cluster's name. No tenant can have this name.
const KEY: &str = "@cluster";
/// How often a store without an owner is checked again, because a cluster may claim it later.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// This node's right to delete in a configured chunk store.
#[derive(Debug)]
pub(crate) struct StoreOwner {
    /// `None` on a standalone node, which has no lasting identity and therefore claims no store.
    cluster: Option<String>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Unknown,
    /// The store had no owner at this time.
    Unclaimed(i64),
    Own,
}

impl StoreOwner {
    pub(crate) fn new(cluster: Option<String>) -> Self {
        StoreOwner { cluster, state: Mutex::new(State::Unknown) }
    }

    /// Fails if another cluster owns the store, and claims a store without an owner.
    pub(super) async fn check(&self, store: &ChunkStore, spool: &Spool, env: &Env) -> Result<()> {
        let (mut state, now) = (self.state.lock().await, env.clock.now());
        match *state {
            State::Own => return Ok(()),
            State::Unclaimed(at) if Duration::from_nanos(now.abs_diff(at)) < RECHECK_INTERVAL => {
                return Ok(());
            }
            State::Unknown | State::Unclaimed(_) => {}
        }
        let Some(owner) =
            marker::read(store, KEY).await.context("failed to read the owner of the chunk store")?
        else {
            // Retention must also work in a full store. Another node or a later check claims it then.
            if let Err(error) = self.claim(store, spool, &env.exec).await {
                tracing::warn!(error = format!("{error:#}"), "failed to record the owner of the chunk store");
            }
            *state = State::Unclaimed(now);
            return Ok(());
        };
        ensure!(
            Some(&owner) == self.cluster.as_ref(),
            "the chunk store belongs to the cluster {owner:?}, so this node deletes nothing in it; join that cluster or \
             change the store, or delete the object `{KEY}` if that cluster no longer exists"
        );
        *state = State::Own;
        Ok(())
    }

    async fn claim(&self, store: &ChunkStore, spool: &Spool, exec: &Exec) -> Result<()> {
        let Some(name) = self.cluster.clone() else { return Ok(()) };
        marker::write(store, KEY, name, spool, exec).await
    }
}
