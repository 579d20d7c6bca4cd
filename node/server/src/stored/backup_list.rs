//! A backup as release 0.1.1 wrote it: one list of packs and one set of state files for each host, without snapshots.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) const LISTS: &str = "lists";
pub(crate) const FILES: &str = "files";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct List {
    pub(crate) packs: BTreeMap<String, ListedPack>,
    /// The number of the snapshot that this list repeats. An older release drops the field when it rewrites the list.
    #[serde(default)]
    pub(crate) snapshot: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedPack {
    pub(crate) bytes: u64,
    pub(crate) lines: u64,
    /// Since when the node no longer has the pack, in seconds since 1970.
    pub(crate) gone: Option<i64>,
}

pub(crate) fn list_key(node: &str) -> String {
    format!("{LISTS}/{node}.json")
}

/// The node whose list has this key.
pub(crate) fn node_of(key: &str) -> Option<&str> {
    key.strip_prefix(LISTS)?.strip_prefix('/')?.strip_suffix(".json").filter(|node| !node.contains('/'))
}

pub(crate) fn file_key(host: &str, name: &str) -> String {
    format!("{FILES}/{host}/{name}")
}

impl List {
    /// The most lines that the node had at one time.
    pub(crate) fn lines(&self) -> u64 {
        // Compaction puts a line into several packs over time, so only packs that existed together are added up.
        let mut lines: BTreeMap<Option<i64>, u64> = BTreeMap::new();
        for pack in self.packs.values() {
            let sum = lines.entry(pack.gone).or_default();
            *sum = sum.saturating_add(pack.lines);
        }
        lines.into_values().max().unwrap_or(0)
    }
}
