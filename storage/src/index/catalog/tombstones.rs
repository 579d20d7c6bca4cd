//! Tombstones for packs that were replaced by compaction or deleted, and must not be indexed again.
//!
//! They are stored in the table `meta`, by pack ID. Two nodes can compact the same packs independently, so a tombstone
//! can name several replacements.

use heed::RoTxn;

use crate::index::IndexError;
use crate::index::packs::PackId;
use crate::index::table::{Tables, WriteTxn};

/// The key prefix before the pack ID of a tombstone. The value is the IDs of its replacements, or zeros.
pub(super) const GONE_PREFIX: &[u8] = b"gone/";
/// The maximum number of replacements in a tombstone. The oldest are dropped first.
const HEIRS_MAX: usize = 8;
const ID_BYTES: usize = 16;

/// Every pack with a tombstone, paired with each of its replacements or with `None`.
pub(in crate::index) fn all(
    tables: &Tables,
    txn: &RoTxn<'_>,
) -> Result<Vec<(PackId, Option<PackId>)>, IndexError> {
    let mut all = Vec::new();
    for entry in tables.meta.prefix_iter(txn, GONE_PREFIX)? {
        let (key, value) = entry?;
        let gone = key[GONE_PREFIX.len()..].try_into().map(u128::from_be_bytes).map(PackId);
        let (successors, rest) = value.as_chunks::<ID_BYTES>();
        let Some(gone) = gone.ok().filter(|_| rest.is_empty() && !successors.is_empty()) else {
            let reason = format!("invalid list of replacements `{value:02x?}`");
            return Err(IndexError::Corrupt { what: "pack tombstone", reason });
        };
        let successors = successors.iter().map(|id| PackId(u128::from_be_bytes(*id)));
        all.extend(successors.map(|by| (gone, (by != PackId::NONE).then_some(by))));
    }
    Ok(all)
}

/// Whether a pack has a tombstone.
pub(in crate::index) fn is_noted(tables: &Tables, txn: &RoTxn<'_>, id: PackId) -> Result<bool, IndexError> {
    Ok(tables.meta.get(txn, &id.key(GONE_PREFIX))?.is_some())
}

/// Whether a pack's tombstone names a replacement, or `None` if the pack has no tombstone.
pub(super) fn has_replacement(
    tables: &Tables,
    txn: &RoTxn<'_>,
    id: PackId,
) -> Result<Option<bool>, IndexError> {
    Ok(tables.meta.get(txn, &id.key(GONE_PREFIX))?.map(|value| value.iter().any(|byte| *byte != 0)))
}

/// Writes a tombstone for a pack, with its replacement or [`PackId::NONE`].
pub(in crate::index) fn note(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    id: PackId,
    by: PackId,
) -> Result<(), IndexError> {
    let before =
        tables.meta.get(txn, &id.key(GONE_PREFIX))?.unwrap_or_default().as_chunks::<ID_BYTES>().0.to_vec();
    let by = by.0.to_be_bytes();
    let nobody = PackId::NONE.0.to_be_bytes();
    if before.contains(&by) || by == nobody && !before.is_empty() {
        return Ok(());
    }
    let mut successors: Vec<_> =
        before.into_iter().filter(|successor| *successor != nobody).chain([by]).collect();
    successors.drain(..successors.len().saturating_sub(HEIRS_MAX));
    Ok(tables.meta.put(txn, &id.key(GONE_PREFIX), successors.as_flattened())?)
}

/// Deletes the tombstone of a pack that is indexed again.
pub(in crate::index) fn forget(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    id: PackId,
) -> Result<(), IndexError> {
    Ok(tables.meta.delete(txn, &id.key(GONE_PREFIX)).map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::HEIRS_MAX;
    use crate::index::PackId;
    use crate::index::tests::{DAY, index};

    #[test]
    fn each_pack_that_took_the_place_of_one_is_remembered_up_to_a_bound() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        let successors = |by: Option<u128>| {
            day.set_gone(&[PackId(1)], by.map(PackId), 5).unwrap();
            let successors = day.gone().unwrap().into_iter().map(|(_, by)| by.map(|id| id.0));
            successors.collect::<Vec<_>>()
        };
        assert_eq!(successors(None), [None]);
        assert_eq!(successors(Some(7)), [Some(7)]);
        assert_eq!(successors(Some(8)), [Some(7), Some(8)]);
        assert_eq!((successors(Some(7)), successors(None)), (vec![Some(7), Some(8)], vec![Some(7), Some(8)]));
        let counts: Vec<usize> = (10..30).map(|by| successors(Some(by)).len()).collect();
        assert_eq!((counts.iter().max(), successors(Some(29)).last()), (Some(&HEIRS_MAX), Some(&Some(29))));
    }
}
