//! Records which nodes were in the cluster when this node last completed pack sync. If as many of them have
//! gone or have new disks as a range has replicas, some packs may be in no index any more, and only a scan of
//! the chunk store can find them.
//!
//! The list is stored in a file, because nodes can go while this node is down.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file::StateFile;
use grapevine_storage::index::Index;

use super::synced_ranges::Members;
use crate::packs::storage::fingerprint;
use crate::replication::background::Background;
use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

/// One item per line. Release 0.3.0 skips those that are more than a name.
const FILE: StateFile<Members> = StateFile {
    name: "cluster/heirs",
    bytes_max: 1 << 20,
    decode: |text| {
        Ok(String::from_utf8_lossy(text)
            .lines()
            .filter(|line| !line.trim().is_empty())
            .map(str::to_owned)
            .collect())
    },
    encode: |members| Ok(members.iter().flat_map(|name| format!("{name}\n").into_bytes()).collect()),
};

/// A node that returns with a new disk is in no ring for a moment, which others can miss. After that, it has other tokens or does
/// not serve reads, until it has scanned the store for its former ranges itself.
fn describe(placement: &Placement) -> Members {
    let mut items = Members::new();
    for member in placement.ring().members() {
        let name = &member.id;
        items.insert(name.to_string());
        items.insert(format!("{name} tokens={:016x}", fingerprint(BTreeSet::from_iter(&member.tokens))));
        items.extend(placement.is_active(name).then(|| format!("{name} serving")));
    }
    items
}

/// The number of nodes that are gone, optionally with those that may have new disks.
fn count_gone(former: &Members, now: &Members, with_new_disks: bool) -> usize {
    let outdated = former.difference(now).filter(|item| with_new_disks || !item.contains(' '));
    BTreeSet::from_iter(outdated.map(|item| item.split(' ').next())).len()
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
    /// Records that pack sync with all nodes is complete. If any former node is gone, the chunk store is
    /// scanned. If too many are gone, queries warn until that scan has finished.
    pub(crate) async fn on_synced(&self, placement: &Placement) -> Result<()> {
        if self.owners.cluster.is_cut_off()
            && (self.owners.placements.awaits_nodes() || injected::is("survivor-skips-scan"))
        {
            // A node that has just started has seen no other node yet, and its queries warn until it stops waiting.
            return Ok(());
        }
        let former = lock(&self.owners.placements.synced).last_holders.clone();
        let former = match former {
            Some(former) => former,
            None => self.former_holders().await?,
        };

        // In a smaller ring, this node has all streams, and the others stop serving reads at every restart.
        let members = describe(placement);
        let with_new_disks =
            placement.has_several_replica_sets() && !injected::is("ignores-new-disks-of-peers");
        let gone = count_gone(&former, &members, with_new_disks);

        // Nodes that fail together are forgotten one after the other, and those that are down took no part in the sync.
        let down = placement.ring().members().iter().filter(|member| !placement.is_live(&member.id)).count();
        if gone > 0 && gone + down >= self.owners.cluster.replication_factor() {
            let index = self.index.clone();
            tracing::info!(
                gone,
                "the last nodes that indexed some packs may have left the cluster; scanning the chunk store"
            );
            self.env.exec.run(Lane::Disk, move || index.want_search()).await?;
        }
        if former != members {
            match FILE.write(&self.env, members.clone()).await {
                // A full disk must not stop pack sync while the ring has the same nodes.
                Err(error) if count_gone(&members, &former, false) == 0 => {
                    tracing::debug!(%error, "failed to update `{}`", FILE.name)
                }
                written => written.context("failed to save the list of nodes")?,
            }
        }

        lock(&self.owners.placements.synced).last_holders = Some(members);
        if gone > 0 {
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
    use super::{FILE, Members, count_gone};

    fn members(names: &[&str]) -> Members {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn each_node_that_is_gone_or_has_a_new_disk_counts_once() {
        let former = members(&["a", "b", "c", "d", "e"]);
        assert_eq!(count_gone(&former, &members(&["a", "b", "c"]), true), 2);
        assert_eq!(
            count_gone(&former, &members(&["a", "f", "g", "h", "i"]), true),
            4,
            "however many have come"
        );
        assert_eq!(count_gone(&members(&[]), &former, true), 0, "nobody was there before");

        let serving = members(&["a", "a tokens=1", "a serving"]);
        assert_eq!(count_gone(&serving, &members(&["a", "a tokens=2"]), true), 1);
        assert_eq!(count_gone(&serving, &members(&["a", "a tokens=1"]), false), 0);
        assert_eq!(count_gone(&members(&["a"]), &serving, true), 0, "the file is from release 0.3.0");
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
