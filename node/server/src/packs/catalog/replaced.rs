//! Identifies objects in the chunk store that were replaced by another pack and are waiting for deletion.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Index, IndexError, PackId};

use crate::packs::catalog::replacements::Sources;

/// Maps the key of each replaced pack to the key of the pack that replaced it.
///
/// # Errors
/// The index cannot be read.
pub fn successors(index: &Index) -> Result<BTreeMap<String, String>, IndexError> {
    let mut found = BTreeMap::new();
    for day in index.days()? {
        let Some(day) = index.day(day)? else { continue };
        let named = |(key, _): (String, i64)| Some((PackId(PackName::parse(&key)?.content_hash), key));
        let mut waiting: BTreeMap<PackId, String> = day.given_up()?.into_iter().filter_map(named).collect();
        if waiting.is_empty() {
            continue;
        }
        let gone = day.gone()?;
        let sources = Sources::new(&gone);
        let merged: BTreeSet<PackId> = gone.iter().filter_map(|(_, by)| *by).collect();
        for (id, pack) in day.read(|day| day.packs())?.into_iter().filter(|(id, _)| merged.contains(id)) {
            let keys = sources.of(id).into_iter().filter_map(|old| waiting.remove(&old));
            found.extend(keys.map(|key| (key, pack.object_key.clone())));
        }
    }
    Ok(found)
}
