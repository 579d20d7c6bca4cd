//! The objects `cache/NODE`, with which a run need not download every manifest.
//!
//! Each holds the manifests of one node as the changes from one to the next. The name of a manifest includes its hash, so a
//! cached one is never outdated. Which snapshots exist is still decided by a listing, and a restore uses no cache.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::Result;
use grapevine_storage::chunk_store::ChunkStore;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::copy::{Writer, read_small};
use super::history;
use super::manifest::{Manifest, ManifestName, Pack};

const CACHE: &str = "cache";

/// The cached manifests of the nodes that a run has needed so far.
#[derive(Debug, Default)]
pub(super) struct ManifestCache(BTreeMap<String, VecDeque<Change>>);

/// A manifest relative to the previous one.
#[derive(Debug, Serialize, Deserialize)]
struct Change {
    name: ManifestName,
    /// It has only the packs that are new or different.
    manifest: Manifest,
    removed: BTreeSet<String>,
    /// False if release 0.5.0 or an earlier one wrote the cache, and dropped the fields that it does not know.
    #[serde(default)]
    has_holds: bool,
    /// Whether the original must be read. Older snapshots may expire only if the ones that are held are still intact.
    #[serde(skip)]
    needs_check: bool,
}

/// Returns the cached manifests of one node, and collects those to cache next. Both go in the order of the names.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    unread: VecDeque<Change>,
    read_packs: BTreeMap<String, Pack>,
    kept: VecDeque<Change>,
    kept_packs: BTreeMap<String, Pack>,
}

impl ManifestCache {
    /// A cache that is damaged or unreadable counts as empty.
    pub(super) async fn open(&mut self, place: &ChunkStore, node: &str) -> Cursor {
        let unread = match self.0.remove(node) {
            Some(changes) => changes,
            None => {
                let bytes = read_small(place, &format!("{CACHE}/{node}")).await.unwrap_or_default();
                bytes.and_then(|bytes| decode(&bytes)).unwrap_or_default()
            }
        };
        Cursor { unread, ..Cursor::default() }
    }

    pub(super) fn close(&mut self, node: &str, cursor: Cursor) {
        self.0.insert(node.to_owned(), cursor.kept);
    }

    pub(super) async fn save(&self, writer: &Writer<'_>, node: &str) -> Result<()> {
        let Some(changes) = self.0.get(node) else { return Ok(()) };

        writer.put(&format!("{CACHE}/{node}"), encode(changes).into()).await
    }
}

impl Cursor {
    pub(super) fn get(&mut self, name: &ManifestName) -> Option<Manifest> {
        while let Some(mut change) = self.unread.pop_front_if(|change| change.name <= *name) {
            self.read_packs.retain(|key, _| !change.removed.contains(key));
            self.read_packs.append(&mut change.manifest.packs);

            if change.name == *name && change.has_holds && !change.needs_check {
                return Some(Manifest { packs: self.read_packs.clone(), ..change.manifest });
            }
        }
        None
    }

    pub(super) fn keep(&mut self, name: &ManifestName, manifest: &Manifest) {
        let previous = std::mem::replace(&mut self.kept_packs, manifest.packs.clone());
        let mut added = manifest.clone();
        added.packs.retain(|key, pack| previous.get(key) != Some(pack));

        let removed = previous.into_keys().filter(|key| !manifest.packs.contains_key(key)).collect();
        self.kept.push_back(Change {
            name: name.clone(),
            manifest: added,
            removed,
            has_holds: true,
            needs_check: false,
        });
    }
}

/// JSON, followed by its hash.
fn encode(changes: &VecDeque<Change>) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(changes).expect("all keys of a manifest are strings");
    bytes.extend(xxh3_128(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<VecDeque<Change>> {
    let (json, _) = bytes.split_last_chunk().filter(|(json, hash)| xxh3_128(json).to_le_bytes() == **hash)?;
    let mut changes: VecDeque<Change> = serde_json::from_slice(json).ok()?;

    let snapshots: Vec<_> = changes.iter().map(|change| &change.manifest.snapshot).collect();
    for position in history::held(&snapshots).into_iter().chain(changes.len().checked_sub(1)) {
        changes[position].needs_check = true;
    }
    Some(changes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::{ProptestConfig, any, proptest};

    use super::{Cursor, Manifest, Pack, decode, encode};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn all_manifests_but_the_latest_are_returned_exactly_unless_the_cache_is_damaged(
            snapshots in vec((btree_map(0..9_u8, 0..2_u64, 0..9), any::<bool>()), 1..8),
            damaged_at: usize,
        ) {
            let mut cursor = Cursor::default();
            let mut listed = Vec::new();
            for (number, (packs, is_listed)) in (1..).zip(&snapshots) {
                let packs = packs.iter().map(|(key, &bytes)| (key.to_string(), Pack { bytes, lines: 1 }));
                let mut manifest = Manifest { packs: packs.collect(), ..Manifest::default() };
                manifest.snapshot.number = number;
                cursor.keep(&manifest.encode().0, &manifest);
                listed.extend(is_listed.then_some(manifest));
            }

            let mut bytes = encode(&cursor.kept);
            let mut cursor = Cursor { unread: decode(&bytes).unwrap(), ..Cursor::default() };
            for manifest in listed {
                let is_older = manifest.snapshot.number < snapshots.len() as u64;
                assert_eq!(cursor.get(&manifest.encode().0), is_older.then_some(manifest));
            }

            let at = damaged_at % bytes.len();
            bytes[at] ^= 1;
            assert!(decode(&bytes).is_none());
        }
    }
}
