//! Reads which snapshots a backup holds. Its memory grows with the packs, not with the snapshots.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Day;
use serde::Serialize;

use super::copy::read_small;
use super::history::with_lost_lines;
use super::manifest::{Manifest, ManifestError, ManifestName, Pack, SNAPSHOTS, Snapshot};
use super::manifest_cache::{Cursor, ManifestCache};
use super::repair_copy;
use crate::stored::backup_list::{LISTS, list_key, node_of};

/// The snapshots of a backup.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The usable snapshots of each node, ordered by number.
    pub(super) nodes: BTreeMap<String, Vec<Entry>>,
    pub(super) unusable: Vec<Unusable>,
    /// The packs of all usable snapshots.
    pub(super) packs: BTreeMap<String, Pack>,
    /// The keys of the state objects and orphans of all usable snapshots.
    pub(super) others: BTreeSet<String>,
}

/// A usable snapshot, without its packs.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// `None` for the list of a release without snapshots.
    pub(super) name: Option<ManifestName>,
    pub(super) snapshot: Snapshot,
    packs: usize,
    bytes: u64,
    /// The days for which it has packs, by tenant.
    pub(super) days: BTreeMap<String, BTreeSet<Day>>,
}

/// A snapshot whose manifest cannot be used.
#[derive(Clone, Debug)]
pub(super) struct Unusable {
    pub(super) name: Option<ManifestName>,
    pub(super) node: String,
    pub(super) number: u64,
    pub(super) error: ManifestError,
}

impl std::fmt::Display for Unusable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "snapshot {}/{} cannot be used: {}", self.node, self.number, self.error)
    }
}

impl Catalog {
    pub(super) async fn read(place: &ChunkStore) -> Result<Self> {
        Self::read_with(place, None).await
    }

    /// Downloads only the manifests that are not in the cache, and updates it.
    pub(super) async fn read_with(place: &ChunkStore, mut cache: Option<&mut ManifestCache>) -> Result<Self> {
        let mut catalog = Catalog::default();
        // Lists are written after their manifests, so they are read first.
        let mut lists = Vec::new();
        for object in place.list(LISTS).await? {
            let Some(node) = node_of(&object.key) else { continue };
            let list = repair_copy::read(place, node).await?;
            if list.as_ref().is_none_or(|list| !list.packs.is_empty() || list.snapshot.is_none()) {
                lists.push((node.to_owned(), list.map(|list| list.snapshot)));
            }
        }
        let objects = place.list(SNAPSHOTS).await?;
        let names: BTreeSet<_> =
            objects.iter().filter_map(|object| ManifestName::parse(&object.key)).collect();
        let names = Vec::from_iter(names);
        let nodes: Vec<&[ManifestName]> = names.chunk_by(|a, b| a.node == b.node).collect();
        for names in nodes {
            match cache.as_deref_mut() {
                Some(cache) => {
                    let mut cursor = cache.open(place, &names[0].node).await;
                    catalog.add_node(place, names, Some(&mut cursor)).await?;
                    cache.close(&names[0].node, cursor);
                }
                None => catalog.add_node(place, names, None).await?,
            }
        }
        for (node, repeated) in lists {
            let number = catalog.next_number(&node);
            let last = catalog.of(&node).last().map(|entry| entry.snapshot.number);
            match repeated {
                Some(Some(repeated)) if Some(repeated) <= last => {}
                // An older release wrote the list, or the list is all that remains of the latest snapshot.
                Some(_) => catalog.add(None, read_list(place, &node, number).await?),
                None if last.is_some() => {}
                None => catalog.unusable.push(Unusable {
                    name: None,
                    node,
                    number,
                    error: ManifestError::Damaged,
                }),
            }
        }
        Ok(catalog)
    }

    async fn add_node(
        &mut self,
        place: &ChunkStore,
        names: &[ManifestName],
        mut cursor: Option<&mut Cursor>,
    ) -> Result<()> {
        for name in names {
            let found = match cursor.as_mut().and_then(|cursor| cursor.get(name)) {
                Some(cached) => Some(Ok(cached)),
                None => read_manifest(place, name).await?,
            };

            match found {
                Some(Ok(manifest)) => {
                    if let Some(cursor) = &mut cursor {
                        cursor.keep(name, &manifest);
                    }
                    self.add(Some(name.clone()), manifest);
                }
                Some(Err(error)) => self.unusable.push(Unusable {
                    name: Some(name.clone()),
                    node: name.node.clone(),
                    number: name.number,
                    error,
                }),
                // It has expired since the listing.
                None => {}
            }
        }
        Ok(())
    }

    fn add(&mut self, name: Option<ManifestName>, manifest: Manifest) {
        let Manifest { snapshot, packs, orphans, .. } = manifest;
        let mut days: BTreeMap<&str, BTreeSet<Day>> = BTreeMap::new();
        for pack in packs.keys().filter_map(|key| PackName::parse(key)) {
            days.entry(pack.tenant).or_default().insert(pack.day);
        }
        let days = days.into_iter().map(|(tenant, days)| (tenant.to_owned(), days)).collect();
        let bytes = packs.values().fold(0, |sum: u64, pack| sum.saturating_add(pack.bytes));
        self.others.extend(snapshot.state.values().cloned().chain(orphans));
        let entry = Entry { name, snapshot, packs: packs.len(), bytes, days };
        self.packs.extend(packs);
        self.nodes.entry(entry.snapshot.node.clone()).or_default().push(entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.unusable.is_empty()
    }

    pub(super) fn of(&self, node: &str) -> &[Entry] {
        self.nodes.get(node).map_or(&[], Vec::as_slice)
    }

    pub(super) fn next_number(&self, node: &str) -> u64 {
        let usable = self.of(node).iter().map(|entry| entry.snapshot.number);
        let unusable = self.unusable.iter().filter(|other| other.node == node).map(|other| other.number);
        usable.chain(unusable).max().unwrap_or(0).saturating_add(1)
    }

    /// Whether a usable snapshot needs an object.
    pub(super) fn needs(&self, object: &str) -> bool {
        self.others.contains(object)
            || super::manifest::pack_key(object).is_some_and(|key| self.packs.contains_key(key))
    }
}

impl Entry {
    pub(super) async fn manifest(&self, place: &ChunkStore) -> Result<Manifest> {
        let Some(name) = &self.name else {
            return read_list(place, &self.snapshot.node, self.snapshot.number).await;
        };
        let context = || format!("read snapshot {}", self.snapshot.id());
        read_manifest(place, name)
            .await?
            .context("it has just expired")
            .with_context(context)?
            .with_context(context)
    }
}

pub(super) fn snapshots(entries: &[Entry]) -> Vec<&Snapshot> {
    entries.iter().map(|entry| &entry.snapshot).collect()
}

/// Reads a manifest from either of its copies. Returns `None` if neither exists.
pub(super) async fn read_manifest(
    place: &ChunkStore,
    name: &ManifestName,
) -> Result<Option<Result<Manifest, ManifestError>>> {
    let mut outcome = Ok(None);
    for key in name.keys() {
        match read_small(place, &key).await.map(|bytes| bytes.map(|bytes| Manifest::decode(name, &bytes))) {
            Ok(None) => {}
            Ok(Some(Err(ManifestError::Damaged))) => {
                outcome = outcome.map(|_| Some(Err(ManifestError::Damaged)))
            }
            Ok(decoded) => return Ok(decoded),
            // A failed read is not taken for damage: the packs of the snapshot would be treated as orphans.
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

async fn read_list(place: &ChunkStore, node: &str, number: u64) -> Result<Manifest> {
    let list = repair_copy::read(place, node).await?;
    let list = list.with_context(|| format!("`{}` in the backup is damaged", list_key(node)))?;
    list.into_manifest(place, node, number).await
}

/// A snapshot, as `grapevine backup list` shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ListedSnapshot {
    /// The node's name and the snapshot's number, as in `web-1/7`.
    pub id: String,
    /// When it was taken, in seconds since 1970, if that is known.
    pub time: Option<i64>,
    /// The number of its packs.
    pub packs: usize,
    /// The size of its packs.
    pub bytes: u64,
    /// The number of lines in its packs.
    pub lines: u64,
    /// What could not be backed up.
    pub missing: Vec<String>,
    /// Whether it was converted from a backup without snapshots.
    pub imported: bool,
    /// Whether it does not expire because the node has lost some of its lines.
    pub held: bool,
    /// Why it cannot be used, if so.
    pub error: Option<String>,
}

/// Lists the snapshots of a backup by node, oldest first.
///
/// # Errors
/// The backup cannot be read.
#[compile_once]
pub async fn list(place: &ChunkStore) -> Result<Vec<ListedSnapshot>> {
    let catalog = Catalog::read(place).await?;
    let mut listed = Vec::new();
    for entries in catalog.nodes.values() {
        let held = with_lost_lines(&snapshots(entries));
        for (position, Entry { snapshot, packs, bytes, .. }) in entries.iter().enumerate() {
            let row = ListedSnapshot {
                id: snapshot.id(),
                time: (!snapshot.is_imported).then_some(snapshot.time),
                packs: *packs,
                bytes: *bytes,
                lines: snapshot.lines,
                missing: snapshot.missing.clone(),
                imported: snapshot.is_imported,
                held: held.contains(&position),
                error: None,
            };
            listed.push(((&snapshot.node, snapshot.number), row));
        }
    }
    for Unusable { node, number, error, .. } in &catalog.unusable {
        let (id, error) = (format!("{node}/{number}"), Some(error.to_string()));
        listed.push(((node, *number), ListedSnapshot { id, error, ..ListedSnapshot::default() }));
    }
    listed.sort_by_key(|(order, _)| *order);
    Ok(listed.into_iter().map(|(_, row)| row).collect())
}
