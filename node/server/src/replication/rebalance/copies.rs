//! Confirms to a node that wants to release packs that this node has durable, intact copies of their lines.
//!
//! A node marks a pack before it asks for confirmations, and confirms nothing with a marked pack. Among the nodes that
//! release the same lines, the one that marked them last was therefore confirmed by nodes that keep them. This needs
//! neither clocks nor equal views.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::ingester::damage::verify::{Condition, verify_object};
use grapevine_storage::index::{Day, PackId, PackState, Whereabouts};

use crate::packs::storage::Storage;
use crate::replication::pack_sync::PackSync;

pub(super) const CONFIRM: Rpc<ConfirmRequest, Vec<u128>> = Rpc::new(methods::CONFIRM_COPIES);

/// The maximum number of packs in a request.
pub(super) const PACKS_MAX: usize = 256;

/// The inode and the modification time of a file.
type FileId = Option<(u64, i64, i64)>;

/// The request of `CONFIRM_COPIES`. The response is the IDs of the confirmed packs.
#[derive(Debug, Encode, Decode)]
pub(super) struct ConfirmRequest {
    pub(super) placement: u64,
    pub(super) day: i32,
    /// The packs, each with the caller's file. If two data directories lead to the same file, that is only one copy.
    pub(super) packs: Vec<(u128, FileId)>,
    /// Whether to read the copies. Without that, the response only says whether reading them is worthwhile.
    pub(super) verify: bool,
}

/// This node's copies, as other nodes may rely on them.
#[derive(Debug)]
pub(super) struct Copies {
    sync: Arc<PackSync>,
    storage: Arc<Storage>,
    /// The packs that this node is trying to release.
    pub(super) marked: Mutex<BTreeSet<PackId>>,
}

impl Copies {
    pub(super) fn new(sync: Arc<PackSync>, storage: Arc<Storage>) -> Self {
        Copies { sync, storage, marked: Mutex::default() }
    }

    pub(super) async fn file_id(&self, object_key: &str) -> FileId {
        let path = self.storage.store.local_path(object_key)?;
        let file = self.storage.env.exec.run(Lane::Disk, move || std::fs::metadata(path)).await.ok()?;

        // Simulated nodes share no files, and real inodes and times would make two runs of a seed differ.
        if self.storage.env.exec.is_inline() {
            return Some((self.storage.env.seed, 0, 0));
        }
        Some((file.ino(), file.mtime(), file.mtime_nsec()))
    }

    pub(super) async fn confirm(&self, request: ConfirmRequest) -> Result<Vec<u128>> {
        ensure!(request.packs.len() <= PACKS_MAX, "the request has more than {PACKS_MAX} packs");
        ensure!(
            self.sync.owners.placement().hash().0 == request.placement,
            "the two nodes do not agree on the ring yet"
        );
        let (Storage { env, store, damage, .. }, day) = (&*self.storage, Day(request.day));
        let ids: Vec<PackId> = request.packs.iter().map(|(id, _)| PackId(*id)).collect();
        let mut usable: BTreeMap<PackId, bool> = BTreeMap::new();
        for ((_, theirs), found) in request.packs.iter().zip(self.whereabouts(day, ids.clone()).await?) {
            let Whereabouts::In(id, record) = found else { continue };
            let key = &record.object_key;
            ensure!(
                theirs.is_none() || *theirs != self.file_id(key).await,
                "the two nodes share the file `{key}`; set `chunk_store` to a shared directory"
            );
            if record.state == PackState::Shipped && damage.is_healthy(key) && !usable.contains_key(&id) {
                let is_intact = !request.verify
                    || verify_object(&env.exec, store, (key, id.0), None).await? == Condition::Intact;
                if !is_intact {
                    damage.suspect(key);
                }
                usable.insert(id, is_intact);
            }
        }
        // In this order, a release of this node has either not begun, or is seen in the marks or in the index.
        usable.retain(|id, is_intact| *is_intact && !lock(&self.marked).contains(id));
        let mut confirmed = Vec::new();
        for (id, found) in ids.iter().zip(self.whereabouts(day, ids.clone()).await?) {
            match found {
                Whereabouts::In(copy, _) => confirmed.extend(usable.contains_key(&copy).then_some(id.0)),
                Whereabouts::Deleted => confirmed.push(id.0),
                _ => self.sync.announcing.ask_about(day),
            }
        }
        Ok(confirmed)
    }

    async fn whereabouts(&self, day: Day, ids: Vec<PackId>) -> Result<Vec<Whereabouts>> {
        let Some(index) = self.storage.open(day).await? else {
            return Ok(vec![Whereabouts::Absent; ids.len()]);
        };
        Ok(self.storage.env.exec.run(Lane::Disk, move || index.whereabouts(&ids)).await?)
    }
}

impl Handler for Copies {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        CONFIRM.serve(
            request,
            reply,
            move |request| async move { self.confirm(request).await.map_err(failed) },
        )
    }
}
