//! Records which nodes were in the cluster when this node last completed pack sync. If as many of them have
//! gone as a range has replicas, some packs may be in no index any more, and only a scan of the chunk store
//! can find them.
//!
//! The list is stored in a file, because nodes can go while this node is down.

use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file::StateFile;
use grapevine_storage::index::Index;

use super::synced_ranges::Members;
use crate::replication::background::Background;
use crate::replication::replicas::ReplicaState;

/// One name per line. An invalid name is skipped, because no node can have it.
const FILE: StateFile<Members> = StateFile {
    name: "cluster/heirs",
    bytes_max: 1 << 20,
    decode: |text| Ok(String::from_utf8_lossy(text).lines().filter_map(|name| name.parse().ok()).collect()),
    encode: |members| Ok(members.iter().flat_map(|name| format!("{name}\n").into_bytes()).collect()),
};

/// Whether all replicas of some range may be among the nodes that are gone.
fn may_lack_holders(former: &Members, now: &Members, replicas: usize) -> bool {
    former.difference(now).count() >= replicas
}

/// Tracks the nodes that were in the cluster at the last complete pack sync.
#[derive(Debug)]
pub(crate) struct LastHolders {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) index: Arc<Index>,
    /// Starts a scan of the chunk store.
    pub(crate) background: Arc<Background>,
}

impl LastHolders {
    /// Records that pack sync with these nodes is complete. If any former node is gone, the chunk store is
    /// scanned. If too many are gone, queries warn until that scan has finished.
    pub(crate) async fn on_synced_with(&self, members: Members) -> Result<()> {
        if self.owners.cluster.is_cut_off() {
            // A node that has just started has seen no other node yet, and its queries warn.
            return Ok(());
        }
        let former = lock(&self.owners.placements.synced).last_holders.clone();
        let former = match former {
            Some(former) => former,
            None => self.former_holders().await?,
        };
        let replicas = self.owners.cluster.replication_factor();
        if may_lack_holders(&former, &members, replicas) {
            let (gone, index) = (former.difference(&members).count(), self.index.clone());
            tracing::info!(
                gone,
                "the last nodes that indexed some packs may have left the cluster; scanning the chunk store"
            );
            self.env.exec.run(Lane::Disk, move || index.want_search()).await?;
        }
        if former != members {
            FILE.write(&self.env, members.clone()).await.context("failed to save the list of nodes")?;
        }
        let is_any_gone = former.difference(&members).next().is_some();
        lock(&self.owners.placements.synced).last_holders = Some(members);
        if is_any_gone {
            self.background.request_store_scan();
        }
        Ok(())
    }

    /// Whether this node stopped before its first pack sync finished, and has synced with no node since.
    /// Other nodes then have the data that it was to take over, although gossip may not report them as alive
    /// yet.
    pub(crate) async fn knows_nothing_yet(&self) -> Result<bool> {
        let from_nobody = lock(&self.owners.placements.synced).has_no_synced_peer();
        Ok(from_nobody && self.owners.cluster.knew_others() && self.former_holders().await?.is_empty())
    }

    async fn former_holders(&self) -> Result<Members> {
        Ok(FILE
            .load(&self.env)
            .await
            .with_context(|| format!("failed to read `{}`", FILE.name))?
            .unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::{FILE, Members, may_lack_holders};

    fn members(names: &[&str]) -> Members {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn a_range_may_be_lost_once_as_many_nodes_are_gone_as_it_had_replicas() {
        let former = members(&["a", "b", "c", "d", "e"]);
        assert!(!may_lack_holders(&former, &members(&["a", "b", "c"]), 3));
        assert!(may_lack_holders(&former, &members(&["a", "b"]), 3));
        assert!(may_lack_holders(&former, &members(&["a", "f", "g", "h", "i"]), 3), "however many have come");
        assert!(!may_lack_holders(&members(&[]), &former, 1), "nobody was there before");
    }

    #[test]
    fn former_holders_are_remembered_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE.name);
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        assert_eq!(FILE.load_blocking(dir.path()).unwrap(), None);
        let all = members(&["a", "b-2"]);
        grapevine_storage::durable::replace(&path, &(FILE.encode)(&all).unwrap()).unwrap();
        assert_eq!(FILE.load_blocking(dir.path()).unwrap(), Some(all));
    }
}
