//! Finds the streams that match a selector in the heads and in the index, and the data that each has in a
//! time range.

pub(super) mod batches;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::pushdown::matches_by_any_name;
pub use grapevine_base::pushdown::{compile, matches};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::heads::Heads;
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::{
    Among, BlockRecord, Day, Index, IndexError, Matcher, Snapshot, StreamRef, TimeRange,
};
use grapevine_storage::scan::{LineFilter, ParsedLabel};
use grapevine_storage::stream::{Labels, StreamId};

use super::request::context::TENANT_LABEL;
use super::request::memory::labels_bytes;
use super::response::error::{QueryError, STREAMS_MAX};
use super::scan::stream_parts::{PackedChunk, Selection, StreamParts};

/// The memory of a selected stream, chunk or head block, including that of its scan task.
const SELECTED_BYTES: usize = 400;

/// The memory of a selection.
#[derive(Debug, Default)]
pub(crate) struct SelectionMemory {
    pub(crate) reservation: Reservation,
    /// Set if the selection ended because the reservation could not grow.
    pub(crate) exhausted: Option<MemoryExhausted>,
}

impl SelectionMemory {
    fn grow(&mut self, bytes: usize) -> Option<()> {
        self.reservation.grow(bytes).inspect_err(|error| self.exhausted = Some(*error)).ok()
    }
}

/// Compiles a selector into the tenants that it selects and the matchers for their streams. In a multi-tenant query,
/// matchers on [`TENANT_LABEL`] apply to the tenants.
///
/// # Errors
/// A regular expression does not compile.
pub(crate) fn compile_for(
    tenants: &[Arc<str>],
    selector: &[AstMatcher],
) -> Result<(Vec<Arc<str>>, Vec<Matcher>), QueryError> {
    let several = tenants.len() > 1;
    let (of_tenant, of_stream): (Vec<_>, Vec<_>) =
        compile(selector)?.into_iter().partition(|m: &Matcher| several && m.name == TENANT_LABEL);
    let chosen = tenants.iter().filter(|tenant| of_tenant.iter().all(|m| m.matches(tenant)));
    Ok((chosen.cloned().collect(), of_stream))
}

/// Selects one tenant's data within a shard and a time range.
///
/// # Errors
/// More than [`STREAMS_MAX`] streams match, or the index cannot be read.
pub fn select(
    heads: &Heads,
    index: &Index,
    tenant: &str,
    matchers: &[Matcher],
    range: TimeRange,
    share: &TokenRangeSet,
) -> Result<Selection, QueryError> {
    let all = LineFilter::new(&[]).expect("nothing is wrong with no predicate");
    let visible = &StreamFilter::default();
    Search {
        tenant,
        matchers,
        by_any_name: &[],
        visible,
        range,
        share,
        sought: &all,
        parsed: &[],
        scope: Scope::All,
    }
    .select(heads, index, &mut |_, _| false, &mut SelectionMemory::default())
}

/// Which streams a search considers, and how it finds them.
#[derive(Clone, Debug)]
pub(crate) enum Scope {
    /// All streams, using postings and the skip indexes that cover many chunks.
    All,
    /// Like `All`, but fails if more than `most` streams may be selected.
    Few { most: usize },
    /// The streams in a range of IDs, each of which is checked.
    Ids(RangeInclusive<StreamId>),
}

/// A callback that receives a stream with all its chunks of one day, if none of its entries of that day is in a head. It returns
/// whether it has processed the chunks, in which case they are not selected.
pub(crate) type Shortcut<'a> = dyn FnMut(&StreamRef<'_>, &[PackedChunk]) -> bool + 'a;

/// A search for one tenant's data within a shard and a time range. It skips chunks that cannot contain a match.
pub(crate) struct Search<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) matchers: &'a [Matcher],
    /// Further matchers, which the index cannot look up.
    pub(crate) by_any_name: &'a [Matcher],
    pub(crate) visible: &'a StreamFilter,
    pub(crate) range: TimeRange,
    pub(crate) share: &'a TokenRangeSet,
    pub(crate) sought: &'a LineFilter,
    pub(crate) parsed: &'a [ParsedLabel],
    pub(crate) scope: Scope,
}

impl Search<'_> {
    /// Searches the heads and then the index. In this order, entries that are flushed in between are found twice
    /// rather than missed, and merging the overlapping blocks removes the duplicates.
    ///
    /// # Errors
    /// The streams exceed the limit or `memory`, or the index cannot be read.
    pub(crate) fn select(
        &self,
        heads: &Heads,
        index: &Index,
        shortcut: &mut Shortcut<'_>,
        memory: &mut SelectionMemory,
    ) -> Result<Selection, QueryError> {
        let (mut selection, range) = (Selection::new(), self.range);
        let days = Day::of(range.first)..=Day::of(range.last);
        let ids = if let Scope::Ids(ids) = &self.scope { ids } else { &StreamId::ALL };
        let mut in_heads: BTreeSet<(Day, StreamId)> = BTreeSet::new();
        for (key, head) in heads.within(self.tenant, days.clone(), ids) {
            if !self.share.holds(head.id)
                || !matches(self.matchers, &head.labels)
                || !matches_by_any_name(self.by_any_name, &|name| head.labels.get(name))
                || !self.visible.allows(&head.labels)
            {
                continue;
            }
            let snapshot = head.snapshot(range.first, range.last);
            if snapshot.sealed.is_empty() && snapshot.open.is_empty() {
                continue;
            }
            let open: usize =
                snapshot.open.iter().map(|block| block.text_bytes() + 16 * block.entries()).sum();
            let blocks = 1 + snapshot.sealed.len() + snapshot.open.len();
            memory.grow(open + blocks * SELECTED_BYTES).ok_or(QueryError::TooManyStreams)?;
            let parts = self
                .parts_of(&mut selection, head.id, || head.labels.clone())
                .ok_or(QueryError::TooManyStreams)?;
            parts.sealed.extend(snapshot.sealed);
            parts.open.extend(snapshot.open);
            in_heads.insert((key.day, head.id));
        }
        for day in index.days()?.into_iter().filter(|day| days.contains(day)) {
            let mut shortcut = |stream: &StreamRef<'_>, chunks: &[PackedChunk]| {
                !in_heads.contains(&(day, stream.id)) && shortcut(stream, chunks)
            };
            let of_day = |day: &Snapshot<'_>| self.of_day(day, &mut selection, &mut shortcut, memory);
            match index.day(day).and_then(|open| open.map_or(Ok(()), |open| open.read(of_day))) {
                // Opening the day again sets its index aside. Results omit the day, with a warning, until it is
                // rebuilt.
                Err(IndexError::Corrupt { .. }) => drop(index.day(day)?),
                Err(IndexError::TooMany { .. }) => return Err(QueryError::TooManyStreams),
                read => read?,
            }
        }
        Ok(selection)
    }

    fn of_day(
        &self,
        day: &Snapshot<'_>,
        selection: &mut Selection,
        shortcut: &mut Shortcut<'_>,
        memory: &mut SelectionMemory,
    ) -> Result<(), IndexError> {
        let Search { tenant, matchers, range, .. } = *self;
        let too_many = || IndexError::TooMany { what: "streams", limit: self.most() };
        let (among, left) = match &self.scope {
            Scope::Ids(ids) => (Among::Range(ids.clone()), None),
            scope => {
                let left = day.left(tenant, range, self.sought, self.parsed)?;
                let ids = day.candidates(tenant, matchers, left.as_ref())?;
                if matches!(scope, Scope::Few { most } if ids.len() > *most) {
                    return Err(too_many());
                }
                (Among::Ids(ids), left)
            }
        };
        let (mut walk, mut packs, mut packed) =
            (day.walk(tenant, range, left.as_ref()), BTreeMap::new(), Vec::new());
        day.scan(tenant, matchers, range, &among, &mut |stream| {
            let value_of =
                |name: &str| stream.labels().iter().find(|label| label.0 == name).map(|label| label.1);
            if !self.share.holds(stream.id)
                || !matches_by_any_name(self.by_any_name, &value_of)
                || !self.visible.allows_indexed(&stream)
            {
                return Ok(());
            }
            packed.clear();
            for chunk in walk.of(stream.id)? {
                let record = match packs.entry(chunk.pack) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(place) => place.insert(day.pack(chunk.pack)?.map(Arc::new)),
                };
                packed.extend(record.clone().map(|record| PackedChunk { pack: chunk.pack, chunk, record }));
            }
            if packed.is_empty() || shortcut(&stream, &packed) {
                return Ok(());
            }
            let blocks: usize = packed.iter().map(|chunk| chunk.chunk.blocks.len()).sum();
            let labels = labels_bytes(stream.labels().iter().copied());
            let bytes = labels + (1 + packed.len()) * SELECTED_BYTES + blocks * size_of::<BlockRecord>();
            memory.grow(bytes).ok_or_else(too_many)?;
            let parts =
                self.parts_of(selection, stream.id, || stream.into_record().labels).ok_or_else(too_many)?;
            parts.packed.reserve_exact(packed.len());
            parts.packed.append(&mut packed);
            Ok(())
        })
    }

    fn most(&self) -> usize {
        if let Scope::Few { most } = self.scope { most } else { STREAMS_MAX }
    }

    /// Returns `None` if the stream would exceed the limit.
    fn parts_of<'s>(
        &self,
        selection: &'s mut Selection,
        id: StreamId,
        labels: impl FnOnce() -> Labels,
    ) -> Option<&'s mut StreamParts> {
        let has_room = selection.len() < self.most() || selection.contains_key(&id);
        has_room.then(|| {
            selection.entry(id).or_insert_with(|| StreamParts {
                labels: labels(),
                sealed: Vec::new(),
                open: Vec::new(),
                packed: Vec::new(),
                deletions: Vec::new(),
                damaged: Vec::new(),
            })
        })
    }
}
