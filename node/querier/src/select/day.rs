//! Selects the data of one tenant's day, for a range of stream IDs at a time.
//!
//! Heads are copied before the index is read. Entries that are flushed in between are then found twice rather than missed, and
//! merging the overlapping blocks removes the duplicates.

use std::collections::VecDeque;
use std::sync::Arc;

use grapevine_storage::head::Head;
use grapevine_storage::index::{Among, Day, DayIndex, IndexError, Snapshot};
use grapevine_storage::stream::StreamId;

use super::slice::{Chunks, LAST_ID, Slice};
use super::streams::SelectedStreams;
use super::{Search, Selection};
use crate::response::error::QueryError;
use crate::scan::Span;

/// The usual memory of a low-volume stream with its day.
const LOW_VOLUME_STREAM_BYTES: usize = 1024;
/// The streams whose labels are looked up together. A batch can end after each step.
const STEP_STREAMS: injected::Limit<usize> = injected::Limit { real: 512, simulated: 16 };
/// If one in this many streams is wanted, scanning all streams takes about as long as looking up each one.
const SCANNED_FROM_ONE_IN: u128 = 3;

/// The streams of a day that have yet to be selected.
pub(super) struct DaySearch {
    day: Day,
    /// The selected heads, sorted by ID.
    heads: Vec<Arc<Head>>,
    /// The sorted IDs of the streams that may be selected, once the index was read. Those of the heads are among them, so a later
    /// flush adds none.
    ids: Option<Vec<StreamId>>,
    /// The lowest ID that is left.
    first: StreamId,
}

impl DaySearch {
    pub(super) fn new(day: Day, heads: Vec<Arc<Head>>) -> Self {
        DaySearch { day, heads, ids: None, first: StreamId(0) }
    }

    /// Adds the tasks of the next streams to a batch, and returns whether those were the last ones.
    ///
    /// # Errors
    /// The query has no memory left, or the index cannot be read.
    pub(super) fn select(
        &mut self,
        search: &Search,
        streams: &mut SelectedStreams,
        span: Span,
        into: &mut Selection,
    ) -> Result<bool, QueryError> {
        let day: Day = self.day;
        let (first, last) = day.timestamps().into_inner();
        if !span.overlaps(first, last) {
            return Ok(true);
        }

        let mut slice =
            Slice { search, streams, span, into, last: LAST_ID, heads: VecDeque::new(), bytes: 0 };
        slice.copy_heads(&self.heads[self.heads.partition_point(|head| head.id < self.first)..]);

        let read = |day: Arc<DayIndex>| {
            let count: u64 = day.overview()?.streams_of(&slice.streams.tenant);
            day.read(|snapshot| self.read_index(snapshot, count, &mut slice))
        };
        match search.index.day(day).and_then(|day| day.map_or(Ok(()), read)) {
            // Opening the day again sets its index aside. Results omit the day, with a warning, until it is rebuilt.
            Err(IndexError::Corrupt { .. }) => drop(search.index.day(day)?),
            read => read?,
        }
        slice.add_remaining_heads();
        slice.into.memory.grow(slice.bytes)?;
        slice.streams.reserve()?;

        self.first = StreamId(slice.last.0.saturating_add(1));
        Ok(slice.last == LAST_ID)
    }

    /// Adds the tasks of a slice to a batch, and shortens it if they are too many. The tenant has at most `count` streams.
    fn read_index(
        &mut self,
        day: &Snapshot<'_>,
        count: u64,
        slice: &mut Slice<'_>,
    ) -> Result<(), IndexError> {
        let (search, span, tenant) = (slice.search, slice.span, slice.streams.tenant.clone());
        let left = day.left(&tenant, span.range(), &search.sought, &search.parsed)?;
        let all: &[StreamId] = match &mut self.ids {
            Some(ids) => ids,
            unknown => {
                let mut ids: Vec<StreamId> = day.candidates(&tenant, &search.matchers, left.as_ref())?;
                ids.retain(|id| search.context.share.holds(*id));
                ids.extend(self.heads.iter().map(|head| head.id));
                ids.sort();
                ids.dedup();
                unknown.insert(ids)
            }
        };
        let ids =
            &all[all.partition_point(|id| *id < self.first)..all.partition_point(|id| *id <= slice.last)];

        let mut chunks = Chunks::new(day, day.walk(&tenant, span.range(), left.as_ref()));
        let known_bytes: usize = slice.streams.bytes();

        for step in ids.chunks(STEP_STREAMS.get().min(search.bytes_max / LOW_VOLUME_STREAM_BYTES)) {
            let (known, unknown): (Vec<StreamId>, Vec<StreamId>) =
                step.iter().partition(|id| slice.streams.contains(**id));
            let mut known = known.into_iter().peekable();

            day.scan(&tenant, &search.matchers, span.range(), &among(unknown, count), &mut |stream| {
                while let Some(id) = known.next_if(|id| *id < stream.id) {
                    slice.add_known(id, &mut chunks)?;
                }
                if known.peek() == Some(&stream.id) { Ok(()) } else { slice.add_new(stream, &mut chunks) }
            })?;
            known.try_for_each(|id| slice.add_known(id, &mut chunks))?;

            // The next batch would have to copy the heads and to read the skip indexes again.
            let can_end: bool =
                slice.heads.is_empty() && left.is_none() && !slice.into.tasks.wants_whole_days();
            let is_full: bool = slice.bytes + slice.streams.bytes() - known_bytes >= search.bytes_max;
            if let Some(last) = step.last().filter(|last| ids.last() != Some(last))
                && (is_full || can_end && slice.into.has_many_tasks())
            {
                slice.last = slice.last.min(*last);
                break;
            }
        }
        Ok(())
    }
}

/// The faster way to find some of `count` streams, whose IDs are evenly distributed.
fn among(ids: Vec<StreamId>, count: u64) -> Among {
    let [first, .., last] = ids[..] else { return Among::Ids(ids) };
    let in_range: u128 = (((last.0 - first.0) >> u64::BITS) * u128::from(count)) >> u64::BITS;

    if ids.len() as u128 * SCANNED_FROM_ONE_IN >= in_range {
        Among::Range(first..=last)
    } else {
        Among::Ids(ids)
    }
}
