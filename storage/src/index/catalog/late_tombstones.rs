//! Recovers the tombstones of a rebuilt day from a copy that had a temporary read error during the rebuild.

use super::erased_tenants::ERASED_PREFIX;
use super::tombstone_file::Entries;
use super::tombstones::GONE_PREFIX;
use crate::index::day::DayIndex;
use crate::index::{IndexError, PackId, packs};

/// Adds the tombstones of the former index to a day. Returns false, and changes nothing, if the rebuild has used a pack that had
/// one.
pub(in crate::index) fn recover(day: &DayIndex, mut entries: Entries) -> Result<bool, IndexError> {
    entries.retain(|(key, _)| key.starts_with(GONE_PREFIX) || key.starts_with(ERASED_PREFIX));

    day.env.write(|tables, txn| {
        for (key, value) in &entries {
            let Some(id) = key.strip_prefix(GONE_PREFIX).and_then(|id| id.try_into().ok()) else { continue };
            let is_indexed = packs::get(tables.packs, txn, PackId(u128::from_be_bytes(id)))?.is_some();

            if is_indexed || tables.meta.get(txn, key)?.is_some_and(|current| current != value.as_slice()) {
                return Ok(false);
            }
        }

        entries.iter().try_for_each(|(key, value)| tables.meta.put(txn, key, value))?;
        Ok(true)
    })
}
