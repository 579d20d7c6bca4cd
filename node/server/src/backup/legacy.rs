//! The format of releases without snapshots: one list of packs and one set of state files for each host.
//!
//! A list that such a release wrote is read as a snapshot. Every run also writes a list, so that such a release can still
//! restore the latest snapshot and does not delete packs that a snapshot needs.

use std::collections::BTreeMap;

use anyhow::Result;
use grapevine_storage::chunk_store::ChunkStore;
use serde::{Deserialize, Serialize};

use super::copy::read_small;
use super::manifest::{Manifest, Pack, Snapshot};
use super::state::FILE_NAMES;

pub(super) const LISTS: &str = "lists";
const FILES: &str = "files";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct List {
    pub(super) packs: BTreeMap<String, ListedPack>,
    /// The number of the snapshot that this list repeats. An older release drops the field when it rewrites the list.
    #[serde(default)]
    pub(super) snapshot: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListedPack {
    pub(super) bytes: u64,
    pub(super) lines: u64,
    /// Since when the node no longer has the pack, in seconds since 1970.
    pub(super) gone: Option<i64>,
}

pub(super) fn list_key(node: &str) -> String {
    format!("{LISTS}/{node}.json")
}

/// The node whose list has this key.
pub(super) fn node_of(key: &str) -> Option<&str> {
    key.strip_prefix(LISTS)?.strip_prefix('/')?.strip_suffix(".json").filter(|node| !node.contains('/'))
}

pub(super) fn file_key(host: &str, name: &str) -> String {
    format!("{FILES}/{host}/{name}")
}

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
        // Compaction puts a line into several packs over time, so only packs that existed together are added up.
        let mut lines: BTreeMap<Option<i64>, u64> = BTreeMap::new();
        for pack in self.packs.values() {
            let sum = lines.entry(pack.gone).or_default();
            *sum = sum.saturating_add(pack.lines);
        }
        let snapshot = Snapshot {
            node: node.to_owned(),
            number,
            host: node.to_owned(),
            lines: lines.into_values().max().unwrap_or(0),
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
