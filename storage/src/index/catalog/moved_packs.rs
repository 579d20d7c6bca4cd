//! Packs that this node has split or handed off. Their lines still exist, so they get no tombstone: other nodes may keep
//! the same pack, and this node may index it again.
//!
//! A tombstone with a replacement means that this node has the lines. When the replacement moves, the packs that it
//! replaced therefore count as moved too.

use std::collections::{BTreeMap, BTreeSet};

use heed::RoTxn;

use super::tombstones;
use crate::index::day::{add, give_up, given_up_key};
use crate::index::table::{Tables, WriteTxn};
use crate::index::{DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, group_filters, packs};
use crate::skip_index::GroupBloomFilter;

/// The key prefix before the ID of a moved pack. The value is the IDs of the parts into which it was split, if any.
const MOVED_PREFIX: &[u8] = b"moved/";

/// The parts of a split pack, with their filters.
type Parts = [(NewPack, Vec<GroupBloomFilter>)];

/// Where a node has the lines of a pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// In this pack, which is the pack itself or one that replaced it.
    In(PackId, PackRecord),
    /// They were deleted on purpose.
    Deleted,
    /// The node does not have them in one pack.
    Absent,
}

impl DayIndex {
    /// Atomically replaces each pack with spooled parts that together have all its lines, and marks its object for deletion
    /// at `now`. Parts that are not needed are marked too: those that were already replaced or deleted, and all if the
    /// pack has left the index meanwhile.
    ///
    /// # Errors
    /// The same as for [`Self::add_pack`].
    pub fn split_packs(&self, splits: &[(PackId, &Parts)], now: i64) -> Result<(), IndexError> {
        splits.iter().flat_map(|(_, parts)| *parts).try_for_each(|(part, _)| self.validate(part))?;
        let columns: Vec<_> = splits.iter().map(|(source, _)| self.source_columns(&[*source])).collect();

        self.env.write(|tables, txn| {
            splits.iter().try_for_each(|(source, parts)| split(tables, txn, *source, parts, now))
        })?;

        for ((_, parts), columns) in splits.iter().zip(&columns) {
            parts.iter().for_each(|(part, _)| self.inherit_columns(columns, part));
        }
        Ok(())
    }

    /// Removes indexed or missing packs whose lines are on other nodes, and marks their objects for deletion at `now`.
    ///
    /// # Errors
    /// The index cannot be read or written.
    pub fn release_packs(&self, ids: &[PackId], now: i64) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            let gone = replacements(tables, txn)?;
            let ids: Vec<PackId> = ids.iter().copied().filter(|id| !gone.contains_key(id)).collect();
            move_away(tables, txn, &ids, &[], now)
        })
    }

    /// Records that a known pack has replaced others. Does nothing if that pack has moved since the caller looked it up,
    /// because its parts can be identical to the packs that it replaced.
    pub fn set_replaced(&self, old: &[PackId], by: PackId, now: i64) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            if packs::get(tables.packs, txn, by)?.is_none() && !tombstones::is_noted(tables, txn, by)? {
                tracing::debug!(%by, replaced = old.len(), "ignored the replacements of a pack that has moved");
                return Ok(());
            }

            old.iter().filter(|id| **id != by).try_for_each(|id| give_up(tables, txn, *id, now, by).map(drop))
        })
    }

    /// Removes a pack from the index without recording what became of it.
    ///
    /// # Errors
    /// The index cannot be read or written.
    pub fn forget_pack(&self, id: PackId) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            group_filters::forget(tables, txn, id)?;
            packs::delete(tables, txn, id).map(drop)
        })
    }

    /// The packs that were split or released, each with its parts.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn moved_packs(&self) -> Result<BTreeMap<PackId, Vec<PackId>>, IndexError> {
        let ids = |bytes: &[u8]| -> Vec<PackId> {
            bytes.as_chunks().0.iter().map(|id| PackId(u128::from_be_bytes(*id))).collect()
        };
        self.env.read(|tables, txn| {
            let mut moved = BTreeMap::new();
            for entry in tables.meta.prefix_iter(txn, MOVED_PREFIX)? {
                let (key, parts) = entry?;
                moved.extend(ids(&key[MOVED_PREFIX.len()..]).first().map(|id| (*id, ids(parts))));
            }
            Ok(moved)
        })
    }

    /// Where this node has the lines of each of these packs.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn whereabouts(&self, ids: &[PackId]) -> Result<Vec<Whereabouts>, IndexError> {
        self.env.read(|tables, txn| {
            let replacements = replacements(tables, txn)?;
            ids.iter().map(|id| find(tables, txn, &replacements, *id)).collect()
        })
    }
}

/// The replacements in each tombstone. A deleted pack has none.
type Replacements = BTreeMap<PackId, Vec<PackId>>;

fn replacements(tables: &Tables, txn: &RoTxn<'_>) -> Result<Replacements, IndexError> {
    let mut replacements = Replacements::new();
    tombstones::all(tables, txn)?
        .into_iter()
        .for_each(|(id, by)| replacements.entry(id).or_default().extend(by));
    Ok(replacements)
}

/// Follows the replacements of a pack, which may branch or form a cycle.
fn find(
    tables: &Tables,
    txn: &RoTxn<'_>,
    replacements: &Replacements,
    id: PackId,
) -> Result<Whereabouts, IndexError> {
    let (mut seen, mut next, mut found) = (BTreeSet::from([id]), vec![id], Whereabouts::Absent);
    while let Some(id) = next.pop() {
        if let Some(record) = packs::get(tables.packs, txn, id)? {
            return Ok(Whereabouts::In(id, record));
        }
        match replacements.get(&id) {
            Some(by) if by.is_empty() => found = Whereabouts::Deleted,
            by => next.extend(by.into_iter().flatten().filter(|id| seen.insert(**id))),
        }
    }
    Ok(found)
}

fn split(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    source: PackId,
    parts: &Parts,
    now: i64,
) -> Result<(), IndexError> {
    let record = packs::get(tables.packs, txn, source)?;
    if record.is_some() {
        let ids: Vec<u8> = parts.iter().flat_map(|(part, _)| part.id.0.to_be_bytes()).collect();
        move_away(tables, txn, &[source], &ids, now)?;
    }

    let replacements = replacements(tables, txn)?;
    for (part, filters) in parts {
        match (find(tables, txn, &replacements, part.id)?, &record) {
            // The uploader removes the second copy from the spool.
            (Whereabouts::In(id, known), _) if id == part.id => {
                packs::put(tables.packs, txn, id, &PackRecord { state: PackState::Spooled, ..known })?;
            }
            (Whereabouts::Absent, Some(record)) => {
                add(tables, txn, part, record.arrival)?;
                group_filters::put(tables, txn, part.id, filters)?;
            }
            _ => tables.meta.put(txn, &given_up_key(&part.record.object_key), &now.to_le_bytes())?,
        }
    }
    Ok(())
}

fn move_away(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    ids: &[PackId],
    parts: &[u8],
    now: i64,
) -> Result<(), IndexError> {
    for id in ids {
        give_up(tables, txn, *id, now, PackId::NONE)?;
        tombstones::forget(tables, txn, *id)?;
        tables.meta.put(txn, &id.key(MOVED_PREFIX), parts)?;
    }
    let replacements = replacements(tables, txn)?;
    for id in replacements.keys() {
        if find(tables, txn, &replacements, *id)? == Whereabouts::Absent {
            tombstones::forget(tables, txn, *id)?;
            tables.meta.put(txn, &id.key(MOVED_PREFIX), &[])?;
        }
    }
    Ok(())
}

/// Deletes the record of a pack that is indexed again.
pub(in crate::index) fn forget(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    id: PackId,
) -> Result<(), IndexError> {
    Ok(tables.meta.delete(txn, &id.key(MOVED_PREFIX)).map(drop)?)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::Whereabouts;
    use crate::columns::ColumnKey;
    use crate::index::catalog::status::tests::new_pack;
    use crate::index::tests::{DAY, index};
    use crate::index::{DayIndex, PackId, PackStatus};

    fn split(day: &DayIndex, source: u128, parts: &[u128]) {
        let parts: Vec<_> = parts.iter().map(|id| (new_pack(*id), Vec::new())).collect();
        day.split_packs(&[(PackId(source), &parts[..])], 7).unwrap();
    }

    fn indexed(day: &DayIndex) -> Vec<u128> {
        day.read(|snapshot| snapshot.packs()).unwrap().into_iter().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn a_released_pack_and_its_sources_can_be_indexed_again_but_a_deleted_pack_cannot() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        day.put_pack(&[PackId(1)], &new_pack(2), &[], 5).unwrap();
        day.remove_packs(&[PackId(3)], 5).unwrap();
        let ids = [1, 2, 3].map(PackId);
        let found = day.whereabouts(&ids).unwrap();
        assert!(matches!(
            found[..],
            [Whereabouts::In(PackId(2), _), Whereabouts::In(PackId(2), _), Whereabouts::Deleted]
        ));
        day.release_packs(&ids[1..], 6).unwrap();
        assert_eq!(
            ids.map(|id| day.pack_status(id).unwrap()),
            [PackStatus::Unknown, PackStatus::Unknown, PackStatus::Deleted]
        );
        assert_eq!(day.given_up().unwrap(), [("key 2".to_owned(), 6)]);
        day.add_pack(&new_pack(2)).unwrap();
        assert_eq!(
            (day.given_up().unwrap(), day.moved_packs().unwrap()),
            (vec![], [(PackId(1), vec![])].into())
        );
    }

    #[test]
    fn a_split_keeps_a_part_that_its_source_had_replaced_and_skips_parts_that_are_not_needed() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        day.put_pack(&[PackId(1)], &new_pack(10), &[], 5).unwrap();
        day.put_pack(&[PackId(2)], &new_pack(20), &[], 5).unwrap();
        day.remove_packs(&[PackId(3)], 5).unwrap();
        split(&day, 10, &[1, 2, 3, 4]);
        assert_eq!(indexed(&day), [1, 4, 20]);
        assert_eq!(day.moved_packs().unwrap(), [(PackId(10), [1, 2, 3, 4].map(PackId).to_vec())].into());
        split(&day, 10, &[4, 5]);
        assert_eq!(indexed(&day), [1, 4, 20], "the source is no longer indexed");
        let marked: Vec<String> = day.given_up().unwrap().into_iter().map(|(key, _)| key).collect();
        assert_eq!(marked, ["key 10", "key 2", "key 3", "key 5"]);
    }

    #[test]
    fn a_pack_replaces_nothing_once_it_is_split_or_released() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        let sources = [1, 2].map(PackId);
        for id in [1, 10, 20] {
            day.add_pack(&new_pack(id)).unwrap();
        }
        day.set_replaced(&sources, PackId(10), 5).unwrap();
        assert_eq!(indexed(&day), [10, 20]);

        split(&day, 10, &[1, 2]);
        day.release_packs(&[PackId(20)], 7).unwrap();
        for by in [10, 20] {
            day.set_replaced(&sources, PackId(by), 8).unwrap();
            assert_eq!((indexed(&day), day.gone().unwrap()), (vec![1, 2], vec![]));
        }

        day.put_pack(&[PackId(10)], &new_pack(30), &[], 9).unwrap();
        day.set_replaced(&sources, PackId(10), 9).unwrap();
        assert_eq!(indexed(&day), [30], "the lines are in the replacement's successor");
    }

    #[test]
    fn a_part_keeps_the_columns_of_its_chunks_but_not_the_cached_pages() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        let records = vec![Bytes::from("values"); new_pack(1).streams[0].chunks[0].blocks.len()];
        day.add_pack(&new_pack(1)).unwrap();
        for key in [ColumnKey(7), ColumnKey::PAGES] {
            day.columns().create(PackId(1), key).unwrap().write(1, 0, 0, &records).unwrap();
        }

        split(&day, 1, &[2]);

        assert_eq!(
            day.columns().open(PackId(2), ColumnKey(7)).unwrap().read(0, 0..records.len()),
            Some(records)
        );
        assert!(day.columns().open(PackId(2), ColumnKey::PAGES).is_none());
    }
}
