//! The status of a pack: one value that sums up its pack record, tombstone, deletion marker and missing pack record.
//!
//! The status is derived from these records and is not stored itself.

use std::collections::BTreeMap;

use super::{missing_packs, tombstones};
use crate::index::IndexError;
use crate::index::day::DayIndex;
use crate::index::packs::{self, PackId, PackState};

/// What a day's index knows about a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackStatus {
    /// The index has no record of it.
    Unknown,
    /// It is indexed and waits in the spool for its upload.
    Spooled,
    /// It is indexed and was uploaded to the chunk store.
    Uploaded,
    /// Another node listed it, but no copy was found, so it is not indexed.
    Missing,
    /// It is indexed, but no copy was found when more of its streams had to be indexed.
    PartlyMissing,
    /// Its tombstone names a pack that replaced it.
    Replaced,
    /// It was replaced, but all replacements are missing. Only [`DayCatalog::mark_last_copy`] assigns this status.
    LastCopy,
    /// It was removed without a replacement.
    Deleted,
}

impl From<PackState> for PackStatus {
    fn from(state: PackState) -> Self {
        match state {
            PackState::Spooled => PackStatus::Spooled,
            PackState::Shipped => PackStatus::Uploaded,
        }
    }
}

impl PackStatus {
    fn of_tombstone(has_replacement: bool) -> Self {
        if has_replacement { PackStatus::Replaced } else { PackStatus::Deleted }
    }

    fn of_missing(is_indexed: bool) -> Self {
        if is_indexed { PackStatus::PartlyMissing } else { PackStatus::Missing }
    }
}

/// The status of every pack of a day, for comparison with a listing of objects.
#[derive(Debug, Default)]
pub struct DayCatalog {
    /// By object key, because a second object with the ID of an indexed pack is not that pack's object.
    objects: BTreeMap<String, PackStatus>,
    /// By ID, because a tombstone applies to every object with that ID.
    tombstones: BTreeMap<PackId, PackStatus>,
}

impl DayCatalog {
    /// The status of the object with this key. `id` is the pack ID in the key.
    pub fn status(&self, id: PackId, object_key: &str) -> PackStatus {
        match self.objects.get(object_key).copied() {
            Some(missing @ (PackStatus::Missing | PackStatus::PartlyMissing)) => missing,
            status => self.tombstones.get(&id).copied().or(status).unwrap_or(PackStatus::Unknown),
        }
    }

    /// Sets aside the tombstone of a pack whose replacements are all missing. The index itself does not change.
    pub fn mark_last_copy(&mut self, id: PackId, object_key: String) {
        self.tombstones.remove(&id);
        self.objects.insert(object_key, PackStatus::LastCopy);
    }
}

impl DayIndex {
    /// The status of one pack. It takes at most three point lookups.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn pack_status(&self, id: PackId) -> Result<PackStatus, IndexError> {
        self.env.read(|tables, txn| {
            if let Some(has_replacement) = tombstones::has_replacement(tables, txn, id)? {
                return Ok(PackStatus::of_tombstone(has_replacement));
            }
            let record = packs::get(tables.packs, txn, id)?;
            if tables.meta.get(txn, &id.key(missing_packs::LOST_PREFIX))?.is_some() {
                return Ok(PackStatus::of_missing(record.is_some()));
            }
            Ok(record.map_or(PackStatus::Unknown, |record| record.state.into()))
        })
    }

    /// The status of all packs. It reads every pack record and tombstone of the day.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn catalog(&self) -> Result<DayCatalog, IndexError> {
        // Pack records are read before tombstones, so a pack that is removed meanwhile does not appear as unknown.
        let packs = self.read(|snapshot| snapshot.packs())?;
        let mut objects: BTreeMap<String, PackStatus> =
            packs.into_iter().map(|(_, record)| (record.object_key, record.state.into())).collect();
        for (key, _) in self.given_up()? {
            objects.entry(key).or_insert(PackStatus::Deleted);
        }
        let gone = self.gone()?.into_iter();
        let tombstones = gone.map(|(id, by)| (id, PackStatus::of_tombstone(by.is_some()))).collect();
        for (_, key) in self.lost()? {
            let is_indexed = matches!(objects.get(&key), Some(PackStatus::Spooled | PackStatus::Uploaded));
            objects.insert(key, PackStatus::of_missing(is_indexed));
        }
        Ok(DayCatalog { objects, tombstones })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::PackStatus;
    use crate::index::tests::{DAY, index, labels, pack};
    use crate::index::{NewPack, PackId};

    pub(in crate::index) fn new_pack(id: u128) -> NewPack {
        let mut pack = pack(id, "t", &[labels(&[("n", "a")])], 0, 10);
        pack.record.object_key = format!("key {id}");
        pack
    }

    #[test]
    fn the_point_lookup_and_the_catalog_agree_throughout_the_life_of_a_pack() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        let status = |id: u128| {
            let status = day.pack_status(PackId(id)).unwrap();
            assert_eq!(day.catalog().unwrap().status(PackId(id), &format!("key {id}")), status);
            status
        };
        assert_eq!(status(1), PackStatus::Unknown);
        day.note_lost(PackId(1), "key 1").unwrap();
        assert_eq!(status(1), PackStatus::Missing);
        day.add_pack(&new_pack(1)).unwrap();
        day.mark_spooled(PackId(1)).unwrap();
        assert_eq!(status(1), PackStatus::Spooled);
        day.mark_all_shipped(&[PackId(1)]).unwrap();
        assert_eq!(status(1), PackStatus::Uploaded);
        day.note_lost(PackId(1), "key 1").unwrap();
        assert_eq!(status(1), PackStatus::PartlyMissing);
        day.put_pack(&[PackId(1)], &new_pack(2), &[], 5).unwrap();
        assert_eq!(status(1), PackStatus::Replaced);
        day.remove_packs(&[PackId(2)], 6).unwrap();
        assert_eq!(status(2), PackStatus::Deleted);
        day.forget_given_up(&["key 1".to_owned(), "key 2".to_owned()]).unwrap();
        assert_eq!([1, 2].map(status), [PackStatus::Replaced, PackStatus::Deleted], "tombstones remain");
    }

    #[test]
    fn a_tombstone_applies_to_every_key_of_a_pack_and_other_records_to_one_key() {
        let (_dir, index) = index();
        let day = index.day_or_create(DAY).unwrap();
        day.add_pack(&new_pack(1)).unwrap();
        day.put_pack(&[PackId(1)], &new_pack(2), &[], 5).unwrap();
        day.give_up_objects(&["key 3".to_owned()], 6).unwrap();
        let mut catalog = day.catalog().unwrap();
        assert_eq!(catalog.status(PackId(1), "other key"), PackStatus::Replaced);
        assert_eq!(catalog.status(PackId(2), "other key"), PackStatus::Unknown);
        assert_eq!(catalog.status(PackId(3), "key 3"), PackStatus::Deleted);
        catalog.mark_last_copy(PackId(1), "key 1".to_owned());
        assert_eq!(catalog.status(PackId(1), "key 1"), PackStatus::LastCopy);
        assert_eq!(day.pack_status(PackId(1)).unwrap(), PackStatus::Replaced);
    }
}
