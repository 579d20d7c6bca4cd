//! Removes the restored packs whose lines the node already has in a compacted pack.
//!
//! Compaction would remove them too, but needs room for a third copy. A disk that they have filled would evict a day instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId, PackStatus};

use super::stored_lines::StoredLines;
use crate::packs::catalog::replacements::Sources;

/// An indexed pack, and the indexed packs that it had replaced before the restore.
struct Replacement {
    id: PackId,
    key: String,
    sources: BTreeMap<PackId, String>,
}

/// Restores those of a day's former `tombstones` whose replacement is intact, is on a local disk, and has every line.
pub(super) async fn replace_again(
    env: &Env,
    store: &ChunkStore,
    index: Arc<Index>,
    day: Day,
    tombstones: Vec<(PackId, Option<PackId>)>,
) -> Result<()> {
    let Some(day) = env.exec.run(Lane::Disk, move || index.day(day)).await? else { return Ok(()) };
    let index = day.clone();
    let found = env.exec.run(Lane::Disk, move || replacements(&index, &tombstones)).await?;

    for Replacement { id, key, mut sources } in found {
        let stored = StoredLines::read(env, store, vec![key]).await;
        let store = store.clone();
        let index = day.clone();
        let now = env.clock.now();

        // Retention or a delete request may have left lines out of the replacement.
        let replace = move || {
            sources.retain(|_, key| store.local_file(key).is_some_and(|path| stored.has_pack(&path)));
            index.set_replaced(&Vec::from_iter(sources.into_keys()), id, now)
        };
        env.exec.run(Lane::Disk, replace).await?;
    }
    Ok(())
}

/// Restores those of a day's former `tombstones` whose packs are neither indexed nor `wanted`. A node with an older index
/// would otherwise report these packs as lost. No other node may be about to restore them. It blocks.
#[expect(clippy::disallowed_methods, reason = "these packs are not indexed, so nothing is deleted")]
pub(super) fn keep_tombstones(
    day: &DayIndex,
    tombstones: &[(PackId, Option<PackId>)],
    wanted: &BTreeSet<PackId>,
    now: i64,
) -> Result<(), IndexError> {
    let mut by_successor: BTreeMap<Option<PackId>, Vec<PackId>> = BTreeMap::new();
    for (id, successor) in tombstones {
        if !wanted.contains(id) && day.pack_status(*id)? == PackStatus::Unknown {
            by_successor.entry(*successor).or_default().push(*id);
        }
    }

    by_successor.into_iter().try_for_each(|(successor, ids)| day.set_gone(&ids, successor, now))
}

fn replacements(
    day: &DayIndex,
    tombstones: &[(PackId, Option<PackId>)],
) -> Result<Vec<Replacement>, IndexError> {
    let packs = day.read(|snapshot| snapshot.packs())?.into_iter();
    let mut current: BTreeMap<PackId, String> = packs.map(|(id, record)| (id, record.object_key)).collect();
    let mut revived: BTreeMap<PackId, String> =
        tombstones.iter().filter_map(|(id, _)| current.remove_entry(id)).collect();
    let replaced = Sources::new(tombstones);

    let with_sources = current.into_iter().map(|(id, key)| {
        let sources = replaced.of(id).iter().filter_map(|source| revived.remove_entry(source)).collect();
        Replacement { id, key, sources }
    });
    Ok(with_sources.filter(|pack| !pack.sources.is_empty()).collect())
}
