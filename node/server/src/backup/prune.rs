//! Deletes expired snapshots, and the objects that no snapshot of any node needs.
//!
//! Another node may be writing a snapshot that reuses such an object. The deleting node therefore publishes the keys first
//! and reads the manifests afterwards, while the other node writes its manifest first, waits for published deletions, and
//! then checks its objects. One of the two always sees the other.

#![expect(clippy::disallowed_methods, reason = "a backup destination is not a store of the node")]

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use grapevine_storage::chunk_store::ChunkStore;
use tokio::time::{Instant, sleep};

use super::catalog::{Catalog, read_manifest, snapshots};
use super::copy::{Writer, read_small};
use super::manifest::{Manifest, ManifestError, is_content};
use super::manifest_cache::ManifestCache;
use super::{history, repair_copy};
use crate::stored::backup_list::list_key;

const PRUNING: &str = "pruning";
/// How long a run waits for another node's deletions. That node may have been killed in the middle of them.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Deletes the expired snapshots of `node`, and returns their number.
pub(super) async fn prune(
    place: &ChunkStore,
    writer: &Writer<'_>,
    node: &str,
    keep: Duration,
    cache: &mut ManifestCache,
) -> Result<usize> {
    let marker = format!("{PRUNING}/{node}");
    let catalog = Catalog::read_with(place, Some(cache)).await?;
    if catalog.unusable.iter().any(|other| other.error == ManifestError::Newer) {
        // The objects that such a snapshot needs are unknown.
        return Ok(0);
    }
    let entries = catalog.of(node);
    let expired = history::expired(&snapshots(entries), keep);
    // An interrupted run's deletions are completed.
    let interrupted = read_keys(place, &marker).await?;
    if expired.is_empty() && interrupted.is_none() {
        return Ok(0);
    }
    let mut objects = interrupted.unwrap_or_default();
    let expired: Vec<_> = expired.into_iter().map(|position| &entries[position]).collect();
    for entry in &expired {
        // The cache may have hidden that a manifest is damaged. The next run finds its objects as orphans.
        let manifest = match &entry.name {
            Some(name) => read_manifest(place, name).await?.and_then(Result::ok),
            None => Some(entry.manifest(place).await?),
        };
        objects.extend(manifest.iter().flat_map(Manifest::objects));
    }
    let last = expired.last().map_or(0, |entry| entry.snapshot.number);
    let damaged = catalog.unusable.iter().filter(|other| other.node == node && other.number < last);
    let names = expired.iter().map(|entry| &entry.name).chain(damaged.map(|other| &other.name));
    for name in names.flatten() {
        for key in name.keys() {
            place.delete(&key).await?;
        }
    }

    let remaining = Catalog::read_with(place, Some(cache)).await?;
    objects.retain(|object| is_content(object) && !remaining.needs(object));
    drop(remaining);
    writer.put(&marker, serde_json::to_vec(&objects)?.into()).await?;
    let remaining = Catalog::read_with(place, Some(cache)).await?;
    objects.retain(|object| !remaining.needs(object));
    if let Some(mut list) = repair_copy::read(place, node).await?.filter(|list| list.snapshot.is_some()) {
        list.packs.retain(|key, _| remaining.packs.contains_key(key));
        writer.put(&list_key(node), serde_json::to_vec(&list)?.into()).await?;
    }
    for object in &objects {
        place.delete(object).await?;
    }
    place.delete(&marker).await?;
    Ok(expired.len())
}

/// Waits until no other node is about to delete an object of a snapshot whose manifest has been written.
pub(super) async fn await_deletions(place: &ChunkStore, manifest: &Manifest) -> Result<()> {
    let deadline = Instant::now() + WAIT_MAX;
    let own = format!("{PRUNING}/{}", manifest.snapshot.node);
    for marker in place.list(PRUNING).await?.into_iter().filter(|marker| marker.key != own) {
        while let Some(keys) = read_keys(place, &marker.key).await?
            && manifest.objects().any(|object| keys.contains(&object) && !manifest.orphans.contains(&object))
            && Instant::now() < deadline
        {
            sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}

/// Reads an object that holds a set of keys. A damaged one holds none.
pub(super) async fn read_keys(place: &ChunkStore, key: &str) -> Result<Option<BTreeSet<String>>> {
    Ok(read_small(place, key).await?.map(|bytes| serde_json::from_slice(&bytes).unwrap_or_default()))
}
