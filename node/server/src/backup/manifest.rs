//! The manifest of a snapshot, and the keys of the objects in a backup.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::TokenRanges;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::source::ClusterInfo;
use crate::packs::removal::removed_days::RemovedDays;

pub(super) const PACKS: &str = "packs";
pub(super) const STATE: &str = "state";
pub(super) const SNAPSHOTS: &str = "snapshots";
/// The packs that the last verification could not repair. The next backup does not trust their size.
pub(super) const DAMAGED: &str = "damaged.json";
const VERSION: u32 = 1;

/// What a node had when it was backed up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) snapshot: Snapshot,
    /// The packs by their keys in the chunk store.
    pub(super) packs: BTreeMap<String, Pack>,
    /// Objects of the backup that no snapshot named, such as those of an interrupted run. They expire with this snapshot.
    pub(super) orphans: BTreeSet<String>,
    /// The keys of the node's packs of which neither the node nor the backup had a good copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) lost_packs: BTreeSet<String>,
}

/// The part of a manifest that does not grow with the number of packs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    /// The node's name in the backup.
    pub(super) node: String,
    /// Orders the snapshots of a node. The clock never does.
    pub(super) number: u64,
    /// Seconds since 1970 by the node's clock, or 0 if unknown.
    pub(super) time: i64,
    /// The node's confirmed time in nanoseconds, so that a wrong clock expires nothing after a restore either.
    #[serde(default)]
    pub(super) confirmed_time: Option<i64>,
    pub(super) host: String,
    pub(super) data_dir: String,
    pub(super) cluster: Option<ClusterInfo>,
    /// The token ranges whose packs the node had throughout the run, if it is in a cluster and they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ranges: Option<TokenRanges>,
    /// The lines in those packs of the previous snapshot that the node has split or released since.
    #[serde(default)]
    pub(super) moved_lines: u64,
    pub(super) lines: u64,
    /// Whether it was converted from a backup without snapshots.
    pub(super) is_imported: bool,
    /// Whether it may be much smaller than the snapshots before it: the operator has confirmed that, or no line is lost.
    pub(super) may_be_smaller: bool,
    /// The numbers of the earlier snapshots that the node did not remember, and whose lines it has lost. Releases up to 0.5.0
    /// write `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) holds: Option<BTreeSet<u64>>,
    /// How often the node had removed those days of which this snapshot has packs all the same.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) removed_days: RemovedDays,
    /// What could not be backed up. It is empty for a complete snapshot.
    pub(super) missing: Vec<String>,
    /// The key of each state file's object, by file name.
    pub(super) state: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) bytes: u64,
    pub(super) lines: u64,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    manifest: T,
}

/// Why a manifest cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ManifestError {
    #[error("its manifest is damaged")]
    Damaged,
    #[error("its manifest was written by a newer release")]
    Newer,
}

impl Snapshot {
    /// The name that `restore --at` accepts.
    pub(super) fn id(&self) -> String {
        format!("{}/{}", self.node, self.number)
    }
}

impl Manifest {
    pub(super) fn encode(&self) -> (ManifestName, Vec<u8>) {
        let versioned = Versioned { version: VERSION, manifest: self };
        let bytes = serde_json::to_vec(&versioned).expect("all keys of a manifest are strings");
        let Snapshot { node, number, .. } = &self.snapshot;
        (ManifestName { node: node.clone(), number: *number, hash: xxh3_128(&bytes) }, bytes)
    }

    pub(super) fn decode(name: &ManifestName, bytes: &[u8]) -> Result<Self, ManifestError> {
        if xxh3_128(bytes) != name.hash {
            return Err(ManifestError::Damaged);
        }
        // The bytes are the ones that were written, so a format that is not understood is a newer one.
        let Ok(Versioned::<Self> { version: VERSION, mut manifest }) = serde_json::from_slice(bytes) else {
            return Err(ManifestError::Newer);
        };
        (manifest.snapshot.node, manifest.snapshot.number) = (name.node.clone(), name.number);
        Ok(manifest)
    }

    pub(super) fn lines(&self) -> u64 {
        self.packs.values().fold(0, |sum: u64, pack| sum.saturating_add(pack.lines))
    }

    /// The keys of all objects that must stay as long as this snapshot does.
    pub(super) fn objects(&self) -> impl Iterator<Item = String> + '_ {
        let others = self.snapshot.state.values().chain(&self.orphans).cloned();
        self.packs.keys().map(|key| pack_object(key)).chain(others)
    }
}

/// What the key of a manifest says. Two runs that choose the same number get different keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ManifestName {
    pub(super) node: String,
    pub(super) number: u64,
    hash: u128,
}

impl ManifestName {
    pub(super) fn parse(key: &str) -> Option<Self> {
        let (node, file) = key.strip_prefix(SNAPSHOTS)?.strip_prefix('/')?.split_once('/')?;
        let (number, hash) = file.split_once('.')?.0.split_once('-')?;
        let (number, hash) = (number.parse().ok()?, u128::from_str_radix(hash, 16).ok()?);
        let name = ManifestName { node: node.to_owned(), number, hash };
        name.keys().iter().any(|own| own == key).then_some(name)
    }

    /// The keys of the two copies.
    pub(super) fn keys(&self) -> [String; 2] {
        let ManifestName { node, number, hash } = self;
        ["json", "copy"].map(|ending| format!("{SNAPSHOTS}/{node}/{number:06}-{hash:032x}.{ending}"))
    }
}

/// The key in a backup of the pack with this key in a chunk store.
pub(super) fn pack_object(key: &str) -> String {
    format!("{PACKS}/{key}")
}

/// The key in a chunk store of an object in a backup, if it is a pack.
pub(super) fn pack_key(object: &str) -> Option<&str> {
    object.strip_prefix(PACKS)?.strip_prefix('/').filter(|key| PackName::parse(key).is_some())
}

/// The key in a backup of a state file with this content.
pub(super) fn state_object(content: &[u8]) -> String {
    format!("{STATE}/{:032x}", xxh3_128(content))
}

/// Whether an object is a pack or a state file. Nothing else is ever deleted on behalf of a manifest.
pub(super) fn is_content(object: &str) -> bool {
    let is_hash = |name: &str| name.len() == 32 && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    pack_key(object).is_some()
        || object.split_once('/').is_some_and(|(folder, name)| folder == STATE && is_hash(name))
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{Manifest, ManifestError, ManifestName, Pack, Snapshot};

    proptest! {
        #[test]
        fn a_manifest_is_read_back_and_every_flipped_bit_is_detected(
            node in "[a-z0-9._-]{1,12}",
            number: u64,
            packs in btree_map(".{0,20}", any::<(u64, u64)>(), 0..5),
            bit: usize,
        ) {
            let packs = packs.into_iter().map(|(key, (bytes, lines))| (key, Pack { bytes, lines })).collect();
            let snapshot = Snapshot { node, number, ..Snapshot::default() };
            let manifest = Manifest { snapshot, packs, ..Manifest::default() };
            let (name, mut bytes) = manifest.encode();
            for key in name.keys() {
                prop_assert_eq!(ManifestName::parse(&key), Some(name.clone()));
            }
            prop_assert_eq!(Manifest::decode(&name, &bytes), Ok(manifest));
            let at = bit / 8 % bytes.len();
            bytes[at] ^= 1 << (bit % 8);
            prop_assert_eq!(Manifest::decode(&name, &bytes), Err(ManifestError::Damaged));
        }
    }
}
