//! Reads from a consistent snapshot of one day.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeInclusive};

use heed::RoTxn;

use super::candidates::{self, CandidateChunks};
use super::chunks::{self, ChunkRecord};
use super::covers::{self, KnownCover};
use super::keys::Key;
use super::matcher::{Matcher, NARROW_ABOVE, all_match, candidates, narrow};
use super::packs::{self, PackId, PackRecord};
use super::streams::{self, StreamRecord, StreamRef, StreamValue};
use super::table::Tables;
use super::walk::ChunkWalk;
use super::{IndexError, TimeRange, codec, flushed, postings};
use crate::scan::{LineFilter, ParsedLabel};
use crate::skip_index::Sidecars;
use crate::stream::StreamId;
use crate::wal::{Mark, WalId};

/// A consistent, read-only view of a day's index.
pub struct Snapshot<'t> {
    pub(super) tables: Tables,
    pub(super) txn: &'t RoTxn<'t>,
    pub(super) sidecars: &'t Sidecars,
}

/// The streams to examine.
#[derive(Clone, Debug)]
pub enum Among {
    /// A sorted list of IDs, each of which is looked up.
    Ids(Vec<StreamId>),
    /// A range of IDs, which is scanned in one pass. This is faster if most streams are wanted.
    Range(RangeInclusive<StreamId>),
}

/// The number of postings that can be read in the time of one stream lookup.
const POSTINGS_PER_LOOK_UP: u64 = 16;

impl Snapshot<'_> {
    /// The streams that match all matchers and may have chunks in the range, sorted by ID.
    ///
    /// # Errors
    /// [`IndexError::TooMany`] when there are more than `limit`.
    pub fn select(
        &self,
        tenant: &str,
        matchers: &[Matcher],
        range: TimeRange,
        limit: usize,
    ) -> Result<Vec<StreamRecord>, IndexError> {
        let mut selected = Vec::new();
        self.each(tenant, matchers, range, |stream| {
            if selected.len() == limit {
                return Err(IndexError::TooMany { what: "streams", limit });
            }
            selected.push(stream.into_record());
            Ok(())
        })?;
        Ok(selected)
    }

    /// Visits the streams that [`Self::select`] would return, without a limit.
    ///
    /// # Errors
    /// The index cannot be read, or the visitor fails.
    pub fn each(
        &self,
        tenant: &str,
        matchers: &[Matcher],
        range: TimeRange,
        mut on_stream: impl FnMut(StreamRef<'_>) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        self.scan(
            tenant,
            matchers,
            range,
            &Among::Ids(self.candidates(tenant, matchers, None)?),
            &mut on_stream,
        )
    }

    /// A sorted superset of the IDs of the streams that match all matchers and have a chunk that was not pruned.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn candidates(
        &self,
        tenant: &str,
        matchers: &[Matcher],
        left: Option<&CandidateChunks>,
    ) -> Result<Vec<StreamId>, IndexError> {
        let mut ids = left.map(CandidateChunks::streams);
        let few = (self.stream_count()? / POSTINGS_PER_LOOK_UP).max(NARROW_ABOVE as u64);
        if ids.as_ref().is_none_or(|ids| ids.len() as u64 > few) {
            narrow(&mut ids, candidates(&self.tables, self.txn, tenant, matchers)?);
        }
        Ok(ids.unwrap_or_default())
    }

    /// Visits, in ID order, the streams in `among` that match all matchers and may have chunks in the range.
    ///
    /// # Errors
    /// The index cannot be read, or the visitor fails.
    pub fn scan(
        &self,
        tenant: &str,
        matchers: &[Matcher],
        range: TimeRange,
        among: &Among,
        on_stream: &mut dyn FnMut(StreamRef<'_>) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        let mut visit = |id, value: StreamValue<'_>| match value.overlaps(range.first, range.last)
            && all_match(matchers, &value)
        {
            true => on_stream(StreamRef { id, value }),
            false => Ok(()),
        };
        match among {
            Among::Ids(ids) => ids.iter().try_for_each(|id| {
                streams::get(self.tables.streams, self.txn, tenant, *id)?
                    .map_or(Ok(()), |value| visit(*id, value))
            }),
            Among::Range(ids) => {
                let (first, last) =
                    (Key::of(tenant)?.stream(*ids.start()), Key::of(tenant)?.stream(*ids.end()));
                let keys = (Bound::Included(first.as_bytes()), Bound::Included(last.as_bytes()));
                self.tables.streams.range(self.txn, &keys)?.try_for_each(|entry| {
                    let (key, value) = entry?;
                    visit(streams::id_at_end(key)?, codec::decode(value)?)
                })
            }
        }
    }

    /// Applies the skip indexes, and returns the chunks that may match the line filter and the parsed labels. Returns
    /// `None` if too few chunks are pruned.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn left(
        &self,
        tenant: &str,
        range: TimeRange,
        sought: &LineFilter,
        parsed: &[ParsedLabel],
    ) -> Result<Option<CandidateChunks>, IndexError> {
        candidates::find(&self.tables, self.txn, self.sidecars, (tenant, range), (sought, parsed))
    }

    /// Looks up a stream by ID.
    pub fn stream(&self, tenant: &str, id: StreamId) -> Result<Option<StreamRecord>, IndexError> {
        let value = streams::get(self.tables.streams, self.txn, tenant, id)?;
        Ok(value.map(|value| value.into_record(id)))
    }

    /// The label names of the matching streams. Without matchers, it returns all names of the day and ignores the
    /// range.
    ///
    /// # Errors
    /// [`IndexError::TooMany`] when there are more than `limit`.
    pub fn label_names(
        &self,
        tenant: &str,
        matchers: &[Matcher],
        range: TimeRange,
        limit: usize,
    ) -> Result<BTreeSet<String>, IndexError> {
        let mut names = BTreeSet::new();
        if matchers.is_empty() {
            postings::names(&self.tables, self.txn, tenant, &mut names)?;
        } else {
            self.each(tenant, matchers, range, |stream| {
                stream
                    .labels()
                    .iter()
                    .try_for_each(|(name, _)| insert(&mut names, name, "label names", limit))
            })?;
        }
        match names.len() > limit {
            true => Err(IndexError::TooMany { what: "label names", limit }),
            false => Ok(names),
        }
    }

    /// The values of a label. Without matchers, it returns all values of the day and ignores the range.
    ///
    /// # Errors
    /// [`IndexError::TooMany`] when there are more than `limit`.
    pub fn label_values(
        &self,
        tenant: &str,
        name: &str,
        matchers: &[Matcher],
        range: TimeRange,
        limit: usize,
    ) -> Result<BTreeSet<String>, IndexError> {
        let mut values = BTreeSet::new();
        let mut take = |value: &str| insert(&mut values, value, "label values", limit);
        if matchers.is_empty() {
            postings::each_value(&self.tables, self.txn, tenant, name, |value, _| take(value))?;
        } else {
            self.each(tenant, matchers, range, |stream| stream.value.get(name).map_or(Ok(()), &mut take))?;
        }
        Ok(values)
    }

    /// The chunks of a stream that overlap the range, sorted by first timestamp.
    pub fn chunks_of(
        &self,
        tenant: &str,
        stream: StreamId,
        range: TimeRange,
    ) -> Result<Vec<ChunkRecord>, IndexError> {
        chunks::of_stream(self.tables.chunks, self.txn, tenant, stream, range.first, range.last)
    }

    /// Starts to look up the chunks of many streams that overlap the range, restricted to `left` if it is given.
    pub fn walk<'w>(
        &'w self,
        tenant: &'w str,
        range: TimeRange,
        left: Option<&'w CandidateChunks>,
    ) -> ChunkWalk<'w> {
        ChunkWalk::new(self.tables.chunks, self.txn, tenant, range, left)
    }

    /// Looks up a pack by ID.
    pub fn pack(&self, id: PackId) -> Result<Option<PackRecord>, IndexError> {
        packs::get(self.tables.packs, self.txn, id)
    }

    /// All packs of the day, sorted by ID. Compaction keeps their number to a few thousand at most.
    pub fn packs(&self) -> Result<Vec<(PackId, PackRecord)>, IndexError> {
        let mut all = Vec::new();
        packs::each(self.tables.packs, self.txn, |id, record| all.push((id, record)))?;
        Ok(all)
    }

    /// The indexed streams of a pack, sorted by ID, each with the compressed size of its text in the pack. Streams that
    /// were [hidden](super::DayIndex::hide_streams) are omitted.
    pub fn contents(&self, id: PackId) -> Result<Vec<(StreamId, u64)>, IndexError> {
        let Some(record) = self.pack(id)? else { return Ok(Vec::new()) };
        packs::contents(&self.tables, self.txn, id, &record.tenant)
    }

    /// Whether [`Self::contents`] would return any stream.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn has_contents(&self, id: PackId) -> Result<bool, IndexError> {
        packs::has_places(self.tables.contents, self.txn, id)
    }

    /// The stream and number of each indexed chunk of a pack, sorted. In a cluster, these are the chunks of this node's
    /// streams. It is much faster than [`Self::contents`], because no chunk is looked up.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn places(&self, id: PackId) -> Result<Vec<(StreamId, u32)>, IndexError> {
        let mut places = Vec::new();
        packs::each_place(self.tables.contents, self.txn, id, |place| {
            places.push((place.stream, place.number))
        })?;
        Ok(places)
    }

    /// Pairs of packs, each with a stream in which a chunk of the first lies within the time of a chunk of the second. It
    /// reads all chunks.
    pub fn packs_with_enclosed_chunks(&self) -> Result<Vec<([PackId; 2], StreamId)>, IndexError> {
        Ok(chunks::enclosed(self.tables.chunks, self.txn)?.into_iter().collect())
    }

    /// The pairs of packs that contain the same chunk, each with a stream in which they do. It reads all chunk keys.
    pub fn packs_with_equal_chunks(&self) -> Result<Vec<([PackId; 2], StreamId)>, IndexError> {
        Ok(chunks::duplicates(self.tables.chunks, self.txn)?.into_iter().collect())
    }

    /// The WAL position up to which a stream is in packs. If nothing was flushed, it is before the first record.
    pub fn flushed(&self, wal_id: WalId, tenant: &str, stream: StreamId) -> Result<Mark, IndexError> {
        flushed::get(self.tables.flushed, self.txn, wal_id, tenant, stream)
    }

    /// The covers of one pack, or of all packs.
    pub fn covers(&self, pack: Option<PackId>) -> Result<Vec<KnownCover>, IndexError> {
        let mut all = Vec::new();
        covers::each(self.tables.covers, self.txn, pack, |cover| all.push(cover))?;
        Ok(all)
    }

    /// Visits the covers of all packs, without holding them in memory together.
    pub fn each_cover(&self, on_cover: impl FnMut(KnownCover)) -> Result<(), IndexError> {
        covers::each(self.tables.covers, self.txn, None, on_cover)
    }

    /// Visits the covers of one pack, encoded by [`PushSet::to_bytes`](crate::push_id::PushSet::to_bytes).
    pub fn covers_of(&self, pack: PackId, on_cover: impl FnMut(StreamId, &[u8])) -> Result<(), IndexError> {
        covers::each_of(self.tables.covers, self.txn, pack, on_cover)
    }

    /// The number of streams in the day, across all tenants.
    pub(crate) fn stream_count(&self) -> Result<u64, IndexError> {
        Ok(self.tables.streams.len(self.txn)?)
    }

    /// Decodes every stream, chunk and pack.
    ///
    /// # Errors
    /// [`IndexError::Corrupt`] for the first record that cannot be decoded. The day must then be set aside and rebuilt.
    pub fn check(&self) -> Result<(), IndexError> {
        for entry in self.tables.streams.iter(self.txn)? {
            codec::decode::<StreamValue<'_>>(entry?.1)?;
        }
        for entry in self.tables.chunks.iter(self.txn)? {
            let (key, value) = entry?;
            chunks::decode(key, value)?;
        }
        packs::each(self.tables.packs, self.txn, |_, _| ())
    }
}

impl std::fmt::Debug for Snapshot<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("txn", &self.txn.id()).finish_non_exhaustive()
    }
}

fn insert(
    set: &mut BTreeSet<String>,
    text: &str,
    what: &'static str,
    limit: usize,
) -> Result<(), IndexError> {
    if !set.contains(text) {
        if set.len() == limit {
            return Err(IndexError::TooMany { what, limit });
        }
        set.insert(text.to_owned());
    }
    Ok(())
}
