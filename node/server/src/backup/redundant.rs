//! Removes the restored packs whose lines the node already has in a compacted pack.
//!
//! Compaction would remove them too, but needs room for a third copy. A disk that they have filled would evict a day instead.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::ingester::seal::with_sealer;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId};
use grapevine_storage::pack::{Level, PackReader, merge};

use super::copy::{Origin, check};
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

    for Replacement { id, key, sources } in found {
        let paths: Option<Vec<PathBuf>> =
            [&key].into_iter().chain(sources.values()).map(|key| store.local_file(key)).collect();
        let Some(paths) = paths else { continue };
        if check(env, Origin::Object(store, &key), &key).await.is_err() {
            continue;
        }

        let index = day.clone();
        let now = env.clock.now();
        let replace = move || match first_has_all_lines(&paths) {
            Ok(true) => index.set_gone(&Vec::from_iter(sources.into_keys()), Some(id), now),
            // The packs stay indexed, and the scrub reports any damage.
            Ok(false) | Err(_) => Ok(()),
        };
        env.exec.run(Lane::Disk, replace).await?;
    }
    Ok(())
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

/// Merges the packs without storing the result. Retention or a delete request may have removed lines from the first.
fn first_has_all_lines(paths: &[PathBuf]) -> Result<bool> {
    let open = |path: &PathBuf| Ok(PackReader::open(File::open(path)?)?);
    let packs = paths.iter().map(open).collect::<Result<Vec<_>>>()?;
    let (merged, _) =
        with_sealer(Level::default(), |sealer| merge(&packs, |_| true, std::io::sink(), sealer))?;

    let [before, after] = [packs[0].directory()?, merged.directory].map(|directory| {
        directory
            .chunks()
            .fold((0, 0), |(count, xor), chunk| (count + chunk.digest.count, xor ^ chunk.digest.xor))
    });
    Ok(before == after)
}
