//! Visits the blocks of streams in the heads and in the index, without the parts that delete requests hide.

use std::sync::Arc;

use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_ingest::ingester::heads::Heads;
use grapevine_storage::head::BlockExtent;
use grapevine_storage::index::{ChunkRecord, Day, Index, Matcher, TimeRange};
use grapevine_storage::stream::{Labels, StreamId};

use super::volume::clipped;
use crate::response::error::QueryError;
use crate::select::matches;
use crate::subquery::selectors::Bounds;
use crate::view::ranges::{join, subtract};

/// The requests that hide whole streams for some time on the days of a range. There are usually none.
#[derive(Debug)]
pub(super) struct HiddenStreams(Vec<Arc<Deletion>>);

impl HiddenStreams {
    pub(super) fn of(deletes: &Deletes, tenant: &str, range: TimeRange) -> Self {
        // The postings of labels cover whole days.
        const DAY: i64 = 86_400 * 1_000_000_000;
        let days = TimeRange { first: range.first.saturating_sub(DAY), last: range.last.saturating_add(DAY) };
        let mut deletions: Vec<Arc<Deletion>> = deletes.overlapping(tenant, days);

        deletions.retain(|deletion| deletion.unfiltered_range().is_some());
        HiddenStreams(deletions)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls `each` for every chunk of the matching streams that has lines left in the range.
    pub(super) fn visit_others(
        &self,
        (heads, index): (&Heads, &Index),
        tenant: &str,
        matchers: &[Matcher],
        range: TimeRange,
        each: &mut StreamVisitor<'_>,
    ) -> Result<(), QueryError> {
        let mut remaining = |id: StreamId, labels: &Labels, blocks: &[BlockExtent]| {
            let own = self.0.iter().filter(|deletion| deletion.selects(labels));
            let mut hidden: Vec<Bounds> = own.filter_map(|deletion| deletion.unfiltered_range()).collect();
            if hidden.is_empty() {
                return each(id, labels, blocks);
            }

            join(&mut hidden, usize::MAX);
            let kept: Vec<Bounds> = subtract(&[(i64::MIN, i64::MAX)], &hidden);
            let parts = blocks.iter().flat_map(|block| kept.iter().filter_map(|kept| clipped(block, *kept)));
            match &Vec::from_iter(parts.filter(|part| overlaps(part, range)))[..] {
                [] => Ok(()),
                parts => each(id, labels, parts),
            }
        };

        count_heads(heads, tenant, matchers, range, &mut remaining)?;
        count_index(index, tenant, matchers, range, &mut remaining)
    }
}

pub(super) type StreamVisitor<'a> =
    dyn FnMut(StreamId, &Labels, &[BlockExtent]) -> Result<(), QueryError> + 'a;

fn overlaps(block: &BlockExtent, range: TimeRange) -> bool {
    block.first <= range.last && range.first <= block.last
}

fn count_heads(
    heads: &Heads,
    tenant: &str,
    matchers: &[Matcher],
    range: TimeRange,
    each: &mut StreamVisitor<'_>,
) -> Result<(), QueryError> {
    for head in heads.of_tenant(tenant, Day::of(range.first), Day::of(range.last)) {
        if !matches(matchers, &head.labels) {
            continue;
        }
        for mut chunk in head.extents() {
            chunk.retain(|block| overlaps(block, range));
            if !chunk.is_empty() {
                each(head.id, &head.labels, &chunk)?;
            }
        }
    }
    Ok(())
}

fn count_index(
    index: &Index,
    tenant: &str,
    matchers: &[Matcher],
    range: TimeRange,
    each: &mut StreamVisitor<'_>,
) -> Result<(), QueryError> {
    let days = Day::of(range.first)..=Day::of(range.last);
    for day in index.days()?.into_iter().filter(|day| days.contains(day)) {
        let Some(day) = index.day(day)? else { continue };
        let mut refused = Ok(());
        day.read(|snapshot| {
            let mut walk = snapshot.walk(tenant, range, None);
            snapshot.each(tenant, matchers, range, |stream| {
                let stream = stream.into_record();
                for blocks in walk.of(stream.id)?.map(|chunk| extents(&chunk, range)) {
                    if !blocks.is_empty() && refused.is_ok() {
                        refused = each(stream.id, &stream.labels, &blocks);
                    }
                }
                Ok(())
            })
        })?;
        refused?;
    }
    Ok(())
}

fn extents(chunk: &ChunkRecord, range: TimeRange) -> Vec<BlockExtent> {
    let blocks = chunk.blocks.iter().map(|block| BlockExtent {
        first: block.first_ts,
        last: block.last_ts,
        entries: u64::from(block.entries),
        text_bytes: u64::from(block.text_bytes),
    });
    blocks.filter(|block| overlaps(block, range)).collect()
}
