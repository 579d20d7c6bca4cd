//! The second copy of each node's latest snapshot, from which a damaged manifest or state file is repaired.
//!
//! It has the form of a backup from before snapshots, so such a backup is read as a snapshot too.

use anyhow::Result;
use grapevine_storage::chunk_store::ChunkStore;

use super::copy::read_small;
use super::manifest::{Manifest, Pack, Snapshot};
use super::state::FILE_NAMES;
use crate::stored::backup_list::{FILES, List, ListedPack, file_key, list_key};

/// Reads a node's list, which is empty if there is none. Returns `None` if it is damaged.
pub(super) async fn read(place: &ChunkStore, node: &str) -> Result<Option<List>> {
    let Some(bytes) = read_small(place, &list_key(node)).await? else { return Ok(Some(List::default())) };
    Ok(serde_json::from_slice(&bytes).ok())
}

impl List {
    /// The list as a snapshot. It includes the packs that `--keep` retained, because the list does not say whether they
    /// were compacted or lost.
    pub(super) async fn into_manifest(self, place: &ChunkStore, node: &str, number: u64) -> Result<Manifest> {
        let files = place.list(&format!("{FILES}/{node}")).await?;
        let state = FILE_NAMES.iter().map(|name| ((*name).to_owned(), file_key(node, name)));
        let state = state.filter(|(_, key)| files.iter().any(|file| file.key == *key)).collect();
        let snapshot = Snapshot {
            node: node.to_owned(),
            number,
            host: node.to_owned(),
            lines: self.lines(),
            is_imported: true,
            state,
            ..Snapshot::default()
        };
        let packs =
            self.packs.into_iter().map(|(key, pack)| (key, Pack { bytes: pack.bytes, lines: pack.lines }));
        Ok(Manifest { snapshot, packs: packs.collect(), ..Manifest::default() })
    }

    /// Makes the list repeat a new snapshot. Its other packs stay, marked as gone.
    pub(super) fn update(&mut self, latest: &Manifest) {
        for pack in self.packs.values_mut() {
            pack.gone = pack.gone.or(Some(latest.snapshot.time));
        }
        for (key, pack) in &latest.packs {
            self.packs.insert(key.clone(), ListedPack { bytes: pack.bytes, lines: pack.lines, gone: None });
        }
        self.snapshot = Some(latest.snapshot.number);
    }
}
