//! One day of the index, and the transactions that change it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::IndexError;
use super::calendar::Day;
use super::catalog::{missing_packs, moved_packs, recovery_attempts, tombstones};
use super::chunks::{self, ChunkRecord};
use super::covers::{self, Cover};
use super::env::Env;
use super::flushed::{self, FlushMark};
use super::group_filters;
use super::indexed_ranges::{self, TokenRanges};
use super::overview::DayOverview;
use super::packs::{self, PackId, PackRecord, PackState, Place};
use super::pool::Pool;
use super::snapshot::Snapshot;
use super::streams::{self, StreamRecord};
use super::table::{Tables, WriteTxn};
use crate::columns::ColumnStore;
use crate::skip_index::GroupBloomFilter;
use crate::skip_index::Sidecars;
use crate::stream::{Labels, StreamId};

const SCHEMA_KEY: &[u8] = b"schema";
pub(super) const INCOMPLETE_KEY: &[u8] = b"incomplete";
/// The key prefix before the key of an object that is marked for deletion. The value is when it was marked, in
/// little-endian Unix nanoseconds.
pub(super) const GIVEN_UP_PREFIX: &[u8] = b"given up/";
/// Incremented when tables or keys change. The index is a cache, so any other version is rebuilt, not migrated.
const SCHEMA: &[u8] = &[1];

/// The packs that a new pack replaces, that pack, and its group Bloom filters.
type PackUpdate<'a> = (&'a [PackId], &'a NewPack, &'a [GroupBloomFilter]);

/// A durable pack that is to be indexed.
#[derive(Clone, Debug)]
pub struct NewPack {
    /// The pack's ID.
    pub id: PackId,
    /// The pack's record.
    pub record: PackRecord,
    /// The streams in the pack.
    pub streams: Vec<NewStream>,
    /// The flush marks. The WAL entries that they cover can be deleted once the pack is indexed.
    pub marks: Vec<FlushMark>,
    /// The current time in Unix nanoseconds, and the pushes that the pack covers. A single node has no covers.
    pub covers: (i64, Vec<Cover>),
    /// The token ranges outside which streams were omitted, or `None` if no stream was omitted.
    pub within: Option<TokenRanges>,
}

impl NewPack {
    /// Omits the streams whose tokens are outside these ranges. Other nodes index them.
    pub fn keep_within(&mut self, arcs: TokenRanges) {
        let keep = |stream: StreamId| indexed_ranges::holds(&arcs, stream.token());
        let all = self.streams.len();
        self.streams.retain(|stream| keep(stream.id));
        self.covers.1.retain(|cover| keep(cover.stream));
        if self.streams.len() < all {
            self.within = Some(arcs);
        }
    }
}

/// A stream of a new pack.
#[derive(Clone, Debug)]
pub struct NewStream {
    /// The stream's ID.
    pub id: StreamId,
    /// Its labels.
    pub labels: Labels,
    /// The stream's chunks in the pack. There is at least one.
    pub chunks: Vec<ChunkRecord>,
}

/// The index of one UTC day. Calls block: LMDB reads from disk, and a write syncs it.
///
/// A handle does not keep any file open. The day is mapped when a transaction needs it.
pub struct DayIndex {
    day: Day,
    pub(super) env: Arc<Env>,
    sidecars: Sidecars,
    columns: ColumnStore,
    /// The last overview, and the revision that it describes.
    overview: Mutex<Option<(u64, Arc<DayOverview>)>>,
    /// The revision at which a rebuild was last completed.
    pub(super) completed_at: AtomicU64,
    /// The keys of the only packs that an incomplete day lacks, and since which moment.
    unindexed: Mutex<Option<(BTreeSet<String>, u64)>>,
}

impl DayIndex {
    pub(super) fn open(day: Day, path: &Path, map_bytes: usize, pool: Arc<Pool>) -> Result<Self, IndexError> {
        if let Some((env, overview)) = Env::open_lazily(pool.clone(), path, map_bytes) {
            let overview = Mutex::new(Some((env.revision(), Arc::new(overview))));
            return Ok(DayIndex { overview, ..DayIndex::new(day, path, env) });
        }

        let env = Env::open_in(pool, path, map_bytes)?;
        env.write(|tables, txn| match tables.meta.get(txn, SCHEMA_KEY)? {
            Some(SCHEMA) => Ok(()),
            Some(other) => Err(IndexError::Corrupt {
                what: "schema",
                reason: format!("its version is `{other:?}`, not `{SCHEMA:?}`"),
            }),
            None => Ok(tables.meta.put(txn, SCHEMA_KEY, SCHEMA)?),
        })?;

        let index = DayIndex::new(day, path, env);
        // Cache the overview while the day is mapped. It may be unmapped when the overview is first needed.
        index.overview()?;
        Ok(index)
    }

    fn new(day: Day, path: &Path, env: Arc<Env>) -> Self {
        DayIndex {
            day,
            env,
            sidecars: Sidecars::of_day(path),
            columns: ColumnStore::of_day(path),
            overview: Mutex::default(),
            completed_at: AtomicU64::default(),
            unindexed: Mutex::default(),
        }
    }

    /// A number that changes whenever the day is written or replaced. It is unique within one [`Index`](super::Index).
    pub fn revision(&self) -> u64 {
        self.env.revision()
    }

    /// Counts of what the day holds. Opens the day only if it has changed since the last call.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn overview(&self) -> Result<Arc<DayOverview>, IndexError> {
        self.env.ensure_usable()?;
        let cache = || self.overview.lock().unwrap_or_else(PoisonError::into_inner);
        let revision = self.revision();
        if let Some((_, overview)) = cache().as_ref().filter(|(cached, _)| *cached == revision) {
            return Ok(overview.clone());
        }
        let overview = Arc::new(self.env.read(DayOverview::read)?);
        *cache() = Some((revision, overview.clone()));
        Ok(overview)
    }

    /// The day that this index covers.
    pub fn day(&self) -> Day {
        self.day
    }

    /// The sidecar files of the day's packs.
    pub fn sidecars(&self) -> &Sidecars {
        &self.sidecars
    }

    /// The cached columns of the day's packs.
    pub fn columns(&self) -> &ColumnStore {
        &self.columns
    }

    /// Writes the day to a new file, because the unused pages of the old one keep the labels of removed streams. Reads and
    /// writes of the day wait meanwhile.
    ///
    /// # Errors
    /// The day is damaged, or the disk has no room for a copy. No entry is lost.
    pub fn rewrite(&self) -> Result<(), IndexError> {
        self.env.rewrite()
    }

    /// Runs a function on one snapshot. The function must not call this day's methods. It should be short, because
    /// while it runs, the snapshot's pages cannot be reused and the environment cannot grow.
    pub fn read<R>(
        &self,
        read: impl FnOnce(&Snapshot<'_>) -> Result<R, IndexError>,
    ) -> Result<R, IndexError> {
        self.env.read(|tables, txn| read(&Snapshot { tables: *tables, txn, sidecars: &self.sidecars }))
    }

    /// Indexes a durable pack with its streams, postings, chunks and flush marks. This is idempotent.
    ///
    /// # Errors
    /// [`IndexError::Invalid`] if the pack's data is inconsistent or belongs to another day. Nothing is written.
    pub fn add_pack(&self, pack: &NewPack) -> Result<(), IndexError> {
        self.put_pack(&[], pack, &[], 0)
    }

    /// Adds streams that were omitted when a pack was indexed. Does nothing if the pack is not in the index.
    ///
    /// # Errors
    /// The same as for [`Self::add_pack`].
    pub fn add_streams(&self, pack: &NewPack) -> Result<(), IndexError> {
        self.validate(pack)?;
        self.env.write(|tables, txn| match packs::get(tables.packs, txn, pack.id)? {
            Some(known) => add(tables, txn, pack, known.arrival),
            None => Ok(()),
        })
    }

    /// Atomically replaces packs with a new one and its group Bloom filters, as after a compaction, so that readers see every
    /// entry exactly once. The old objects, if any, are [marked for deletion](Self::given_up) at `now`.
    ///
    /// # Errors
    /// The same as for [`Self::add_pack`].
    pub fn put_pack(
        &self,
        old: &[PackId],
        pack: &NewPack,
        filters: &[GroupBloomFilter],
        now: i64,
    ) -> Result<(), IndexError> {
        self.put_packs(&[(old, pack, filters)], now)
    }

    /// Like [`Self::put_pack`] for several packs, in one transaction.
    ///
    /// # Errors
    /// The same as for [`Self::add_pack`]. None of the packs is indexed then.
    pub fn put_packs(&self, packs: &[PackUpdate<'_>], now: i64) -> Result<(), IndexError> {
        packs.iter().try_for_each(|(_, pack, _)| self.validate(pack))?;
        let columns: Vec<_> = packs.iter().map(|(replaced, ..)| self.source_columns(replaced)).collect();

        self.env.write(|tables, txn| {
            for (replaced, pack, filters) in packs {
                let arrival = arrival_of(tables, txn, replaced, pack.id)?;
                add(tables, txn, pack, arrival)?;
                group_filters::put(tables, txn, pack.id, filters)?;
                for &id in replaced.iter().filter(|&&id| id != pack.id) {
                    give_up(tables, txn, id, now, pack.id)?;
                }
            }
            Ok(())
        })?;

        columns.iter().zip(packs).for_each(|(columns, (_, pack, _))| self.inherit_columns(columns, pack));
        Ok(())
    }

    /// Removes packs that retention or a user has deleted, and any streams left without chunks. Their objects are
    /// [marked for deletion](Self::given_up) at `now`. Returns the number of packs removed.
    pub fn remove_packs(&self, ids: &[PackId], now: i64) -> Result<usize, IndexError> {
        self.env.write(|tables, txn| {
            let mut removed = 0;
            for &id in ids {
                removed += usize::from(give_up(tables, txn, id, now, PackId::NONE)?);
            }
            Ok(removed)
        })
    }

    /// Removes streams from the index, although their packs still contain them. Returns the number removed.
    pub fn hide_streams(&self, tenant: &str, ids: &[StreamId]) -> Result<usize, IndexError> {
        self.env.write(|tables, txn| {
            let mut hidden = 0;
            for &id in ids {
                hidden += usize::from(packs::hide_stream(tables, txn, tenant, id)?);
            }
            Ok(hidden)
        })
    }

    /// The keys of the objects that are marked for deletion, and when each was marked, in Unix nanoseconds. An object
    /// is deleted once all queries that started earlier have finished. The marks survive a restart.
    pub fn given_up(&self) -> Result<Vec<(String, i64)>, IndexError> {
        if !self.overview()?.has_given_up {
            return Ok(Vec::new());
        }
        self.env.read(|tables, txn| {
            let mut all = Vec::new();
            for entry in tables.meta.prefix_iter(txn, GIVEN_UP_PREFIX)? {
                let (key, value) = entry?;
                let when = value.try_into().map(i64::from_le_bytes).map_err(|_| IndexError::Corrupt {
                    what: "deletion marker",
                    reason: format!("invalid timestamp length {}", value.len()),
                })?;
                all.push((String::from_utf8_lossy(&key[GIVEN_UP_PREFIX.len()..]).into_owned(), when));
            }
            Ok(all)
        })
    }

    /// The preferred name of [`Self::given_up`].
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn marked_for_deletion(&self) -> Result<Vec<(String, i64)>, IndexError> {
        self.given_up()
    }

    /// Marks unindexed objects for deletion at `now`. This is for objects that have reappeared in the chunk store
    /// although another pack contains their entries.
    pub fn give_up_objects(&self, object_keys: &[String], now: i64) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            object_keys
                .iter()
                .try_for_each(|key| Ok(tables.meta.put(txn, &given_up_key(key), &now.to_le_bytes())?))
        })
    }

    /// The packs that have tombstones, each paired with its replacement, if any. A pack is listed once per replacement;
    /// there are several if two nodes compacted the same packs.
    pub fn gone(&self) -> Result<Vec<(PackId, Option<PackId>)>, IndexError> {
        self.env.read(tombstones::all)
    }

    /// Whether a pack has a tombstone.
    pub fn is_gone(&self, id: PackId) -> Result<bool, IndexError> {
        self.env.read(|tables, txn| tombstones::is_noted(tables, txn, id))
    }

    /// Writes tombstones for packs, with their replacement, if any. Those that are indexed are removed and marked for
    /// deletion at `now`.
    pub fn set_gone(&self, old: &[PackId], by: Option<PackId>, now: i64) -> Result<(), IndexError> {
        let by = by.unwrap_or(PackId::NONE);
        self.env.write(|tables, txn| {
            old.iter().filter(|id| **id != by).try_for_each(|id| give_up(tables, txn, *id, now, by).map(drop))
        })
    }

    /// The token ranges for which the index has every stream of its packs, or `None` if no stream was omitted.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn reach(&self) -> Result<Option<TokenRanges>, IndexError> {
        Ok(self.overview()?.reach.clone())
    }

    /// The preferred name of [`Self::reach`].
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn indexed_ranges(&self) -> Result<Option<TokenRanges>, IndexError> {
        self.reach()
    }

    /// Records that every pack in `seen` is indexed with all its streams in these token ranges. If the index has packs
    /// that are not in `seen`, it records nothing and returns them, so that the caller can reindex them too.
    ///
    /// # Errors
    /// The index cannot be read or written.
    pub fn widen(&self, arcs: &[(u64, u64)], seen: &BTreeSet<PackId>) -> Result<Vec<PackId>, IndexError> {
        self.env.write(|tables, txn| {
            let mut unseen = Vec::new();
            packs::each(tables.packs, txn, |id, _| {
                if !seen.contains(&id) {
                    unseen.push(id);
                }
            })?;
            if unseen.is_empty() {
                indexed_ranges::put(tables, txn, arcs)?;
            }
            Ok(unseen)
        })
    }

    /// Removes the deletion marks of objects that have been deleted.
    pub fn forget_given_up(&self, object_keys: &[String]) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            for key in object_keys {
                tables.meta.delete(txn, &given_up_key(key))?;
            }
            Ok(())
        })
    }

    /// Records that packs were uploaded to the chunk store. Returns whether all are in the index.
    pub fn mark_all_shipped(&self, ids: &[PackId]) -> Result<bool, IndexError> {
        self.set_state(ids, PackState::Shipped)
    }

    /// Returns whether all packs are in the index.
    fn set_state(&self, ids: &[PackId], state: PackState) -> Result<bool, IndexError> {
        self.env.write(|tables, txn| {
            let mut has_all = true;
            for &id in ids {
                match packs::get(tables.packs, txn, id)? {
                    Some(record) => packs::put(tables.packs, txn, id, &PackRecord { state, ..record })?,
                    None => has_all = false,
                }
            }
            Ok(has_all)
        })
    }

    /// Marks a pack as spooled, whatever its state was, because it was restored and must be uploaded again.
    /// Returns whether the pack is known.
    pub fn mark_spooled(&self, id: PackId) -> Result<bool, IndexError> {
        self.set_state(&[id], PackState::Spooled)
    }

    /// Advances flush marks for entries that are already in indexed packs.
    pub fn raise_marks(&self, tenant: &str, marks: &[FlushMark]) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            marks.iter().try_for_each(|mark| flushed::raise(tables.flushed, txn, tenant, mark))
        })
    }

    /// Records additional pushes that a pack covers, with the timestamp `now`.
    pub fn add_covers(
        &self,
        tenant: &str,
        pack: PackId,
        now: i64,
        covers: &[Cover],
    ) -> Result<(), IndexError> {
        self.env.write(|tables, txn| {
            covers.iter().try_for_each(|cover| covers::put(tables.covers, txn, pack, (tenant, now), cover))
        })
    }

    /// Whether a rebuild has started and not finished, so that packs may be missing.
    pub fn is_incomplete(&self) -> Result<bool, IndexError> {
        Ok(self.overview()?.is_incomplete)
    }

    /// Records that a rebuild has indexed all packs but these, at a moment of the index. [`Self::set_incomplete`] undoes it.
    pub fn set_unindexed(&self, keys: BTreeSet<String>, moment: u64) {
        assert!(!keys.is_empty(), "a day that lacks no pack is complete");
        *self.unindexed.lock().unwrap_or_else(PoisonError::into_inner) = Some((keys, moment));
    }

    /// The only packs that a read since a moment has missed, if they are known.
    pub fn unindexed(&self, moment: u64) -> Option<BTreeSet<String>> {
        let (keys, since) = self.unindexed.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        (since < moment).then_some(keys)
    }

    /// Sets or clears the flag that packs may be missing. The flag survives a restart.
    pub fn set_incomplete(&self, incomplete: bool) -> Result<(), IndexError> {
        *self.unindexed.lock().unwrap_or_else(PoisonError::into_inner) = None;

        if !incomplete {
            // This value covers queries that check between the commit and the final store below.
            self.completed_at.store(u64::MAX, Ordering::SeqCst);
        }
        let written = self.env.write(|tables, txn| {
            match incomplete {
                true => tables.meta.put(txn, INCOMPLETE_KEY, &[])?,
                false => drop(tables.meta.delete(txn, INCOMPLETE_KEY)?),
            }
            Ok(())
        });
        if !incomplete {
            self.completed_at.store(self.revision(), Ordering::SeqCst);
        }
        written
    }

    pub(super) fn close(&self) {
        self.env.close();
    }

    pub(super) fn validate(&self, pack: &NewPack) -> Result<(), IndexError> {
        let invalid = |reason| Err(IndexError::Invalid { pack: pack.id, reason });
        let day = self.day.timestamps();
        for stream in &pack.streams {
            if stream.id != StreamId::of(&pack.record.tenant, &stream.labels) {
                return invalid(format!("stream `{}` does not have labels {}", stream.id, stream.labels));
            }
            if stream.chunks.is_empty() {
                return invalid(format!("stream `{}` has no chunk", stream.id));
            }
            for chunk in &stream.chunks {
                if chunk.pack != pack.id {
                    return invalid(format!("chunk `{}` belongs to pack `{}`", chunk.number, chunk.pack));
                }
                let in_order = chunk.first_ts <= chunk.last_ts;
                if !in_order || !day.contains(&chunk.first_ts) || !day.contains(&chunk.last_ts) {
                    let (first, last, day) = (chunk.first_ts, chunk.last_ts, self.day);
                    return invalid(format!("times `{first}` to `{last}` are not within {day}"));
                }
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for DayIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DayIndex").field("day", &self.day).finish_non_exhaustive()
    }
}

/// The arrival number for a pack: its existing one, or else the lowest of the packs it replaces, or else the next one.
fn arrival_of(tables: &Tables, txn: &WriteTxn<'_>, old: &[PackId], new: PackId) -> Result<u64, IndexError> {
    if let Some(known) = packs::get(tables.packs, txn, new)? {
        return Ok(known.arrival);
    }
    let (mut last, mut replaced) = (0, None);
    packs::each(tables.packs, txn, |id, record| {
        last = last.max(record.arrival);
        if old.contains(&id) {
            replaced = Some(replaced.map_or(record.arrival, |first: u64| first.min(record.arrival)));
        }
    })?;
    Ok(replaced.unwrap_or(last + 1))
}

pub(super) fn given_up_key(object_key: &str) -> Vec<u8> {
    [GIVEN_UP_PREFIX, object_key.as_bytes()].concat()
}

pub(super) fn give_up(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    id: PackId,
    now: i64,
    by: PackId,
) -> Result<bool, IndexError> {
    tombstones::note(tables, txn, id, by)?;
    missing_packs::forget(tables, txn, id)?;
    recovery_attempts::forget(tables, txn, id)?;
    group_filters::forget(tables, txn, id)?;
    let Some(record) = packs::delete(tables, txn, id)? else { return Ok(false) };
    tracing::debug!(key = record.object_key, %by, "marked a pack for deletion");
    tables.meta.put(txn, &given_up_key(&record.object_key), &now.to_le_bytes())?;
    Ok(true)
}

pub(super) fn add(
    tables: &Tables,
    txn: &mut WriteTxn<'_>,
    pack: &NewPack,
    arrival: u64,
) -> Result<(), IndexError> {
    let tenant = &pack.record.tenant;
    // The same content can be written again, so cancel any pending deletion of this key.
    tables.meta.delete(txn, &given_up_key(&pack.record.object_key))?;
    tombstones::forget(tables, txn, pack.id)?;
    missing_packs::forget(tables, txn, pack.id)?;
    moved_packs::forget(tables, txn, pack.id)?;
    if let Some(within) = &pack.within {
        indexed_ranges::narrow(tables, txn, within)?;
    }
    for stream in &pack.streams {
        let NewStream { id, labels, chunks } = stream;
        for chunk in chunks {
            chunks::put(tables.chunks, txn, tenant, *id, chunk)?;
            let place = Place { stream: *id, first_ts: chunk.first_ts, number: chunk.number };
            packs::add_place(tables.contents, txn, pack.id, &place)?;
        }
        let first_ts = chunks.iter().map(|chunk| chunk.first_ts).min();
        let last_ts = chunks.iter().map(|chunk| chunk.last_ts).max();
        if let (Some(first_ts), Some(last_ts)) = (first_ts, last_ts) {
            let record = StreamRecord { id: *id, labels: labels.clone(), first_ts, last_ts };
            streams::put(tables, txn, tenant, &record)?;
        }
    }
    let mut record = PackRecord { arrival, ..pack.record.clone() };
    if let Some(known) = packs::get(tables.packs, txn, pack.id)? {
        record.state = record.state.max(known.state); // An uploaded pack stays uploaded.
    }
    packs::put(tables.packs, txn, pack.id, &record)?;
    let (now, covers) = &pack.covers;
    covers.iter().try_for_each(|cover| covers::put(tables.covers, txn, pack.id, (tenant, *now), cover))?;
    pack.marks.iter().try_for_each(|mark| flushed::raise(tables.flushed, txn, tenant, mark))
}
