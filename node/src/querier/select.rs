//! Which streams a selector chooses, in heads and in the index, and what each of them holds of a time range.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_storage::index::{
    ChunkRecord, Day, Index, IndexError, Matcher, PackId, PackRecord, Snapshot, StreamRecord, TimeRange,
};
use grapevine_storage::pack::{BlockText, SealedBlock};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::{Labels, StreamId};

use super::asker::TENANT_LABEL;
use super::error::QueryError;
use crate::cluster::share::Share;
use crate::deletes::matcher::Deletion;
use crate::ingester::heads::Heads;
pub use crate::pushdown::{compile, matches};

/// Streams that a query holds at once. Lines and numbers of more are read range by range.
pub const STREAMS_MAX: usize = 200_000;

/// A chunk and the pack that it lies in.
#[derive(Clone, Debug)]
pub struct PackedChunk {
    /// The chunk.
    pub chunk: ChunkRecord,
    /// Its pack's name.
    pub pack: PackId,
    /// Its pack.
    pub record: Arc<PackRecord>,
}

/// What is known of one stream.
#[derive(Clone, Debug)]
pub struct StreamParts {
    /// Its labels.
    pub labels: Labels,
    /// Sealed blocks of its heads, in order of arrival.
    pub sealed: Vec<SealedBlock>,
    /// Blocks of its heads that are not compressed yet, each in order of time and without duplicates.
    pub open: Vec<BlockText>,
    /// Its chunks in packs.
    pub packed: Vec<PackedChunk>,
    /// What of it is to be deleted, and must not be seen.
    pub deletions: Vec<Arc<Deletion>>,
}

impl StreamParts {
    /// Notes which of the deletions are about this stream.
    pub fn hide(&mut self, deletions: &[Arc<Deletion>]) {
        let own = deletions.iter().filter(|deletion| deletion.selects(&self.labels));
        self.deletions.extend(own.cloned());
    }
}

/// Streams by id.
pub type Selection = BTreeMap<StreamId, StreamParts>;

/// The tenants that a selector chooses, and what it says of their streams: where several tenants are asked, a matcher
/// of [`TENANT_LABEL`] is about them.
///
/// # Errors
/// An expression that does not compile.
pub fn compile_for(
    tenants: &[Arc<str>],
    selector: &[AstMatcher],
) -> Result<(Vec<Arc<str>>, Vec<Matcher>), QueryError> {
    let several = tenants.len() > 1;
    let (of_tenant, of_stream): (Vec<_>, Vec<_>) =
        compile(selector)?.into_iter().partition(|m: &Matcher| several && m.name == TENANT_LABEL);
    let chosen = tenants.iter().filter(|tenant| of_tenant.iter().all(|m| m.matches(tenant)));
    Ok((chosen.cloned().collect(), of_stream))
}

/// Selects what one tenant's streams of a share hold of a range.
///
/// # Errors
/// More than [`STREAMS_MAX`] streams, or an index that cannot be read.
pub fn select(
    heads: &Heads,
    index: &Index,
    tenant: &str,
    matchers: &[Matcher],
    range: TimeRange,
    share: &Share,
) -> Result<Selection, QueryError> {
    let all = LineFilter::new(&[]).expect("nothing is wrong with no predicate");
    Search { tenant, matchers, range, share, sought: &all, scope: Scope::Postings { most: STREAMS_MAX } }
        .select(heads, index)
}

/// Among which streams, and how, those of a selector are looked for.
#[derive(Clone, Debug)]
pub(super) enum Scope {
    /// Among all, by postings and by the filters that speak for many chunks; of more than so many none is selected.
    Postings { most: usize },
    /// Among those of a range, each of which is looked at.
    Ids(RangeInclusive<StreamId>),
}

/// What one tenant's streams of a share hold of a range, but for chunks that surely hold no line which is sought.
pub(super) struct Search<'a> {
    pub(super) tenant: &'a str,
    pub(super) matchers: &'a [Matcher],
    pub(super) range: TimeRange,
    pub(super) share: &'a Share,
    pub(super) sought: &'a LineFilter,
    pub(super) scope: Scope,
}

impl Search<'_> {
    /// Heads come first: what moves from a head into the index meanwhile is then found twice, and one of the two is dropped
    /// when blocks that overlap are merged.
    ///
    /// # Errors
    /// Too many streams, or an index that cannot be read.
    pub(super) fn select(&self, heads: &Heads, index: &Index) -> Result<Selection, QueryError> {
        let (mut selection, range) = (Selection::new(), self.range);
        let days = Day::of(range.first)..=Day::of(range.last);
        let (ids, most) = match &self.scope {
            Scope::Postings { most } => (&StreamId::ALL, *most),
            Scope::Ids(ids) => (ids, STREAMS_MAX),
        };
        for (_, head) in heads.within(self.tenant, days.clone(), ids) {
            if !self.share.holds(head.id) || !matches(self.matchers, &head.labels) {
                continue;
            }
            let snapshot = head.snapshot(range.first, range.last);
            if snapshot.sealed.is_empty() && snapshot.open.is_empty() {
                continue;
            }
            let parts = parts_of(&mut selection, most, head.id, head.labels.clone())?;
            parts.sealed.extend(snapshot.sealed);
            parts.open.extend(snapshot.open);
        }
        for day in index.days()?.into_iter().filter(|day| days.contains(day)) {
            let read = index
                .day(day)
                .and_then(|open| open.map(|open| open.read(|day| self.of_day(day))).transpose());
            let found = match read {
                // Its packs are whole: the answer lacks this day until housekeeping has indexed them anew.
                Err(error @ IndexError::Corrupt { .. }) => {
                    index.set_aside(day, error.to_string())?;
                    continue;
                }
                Err(IndexError::TooMany { .. }) => return Err(QueryError::TooManyStreams),
                found => found?.unwrap_or_default(),
            };
            for (stream, packed) in found.into_iter().filter(|(_, packed)| !packed.is_empty()) {
                match &mut parts_of(&mut selection, most, stream.id, stream.labels)?.packed {
                    known if known.is_empty() => *known = packed,
                    known => known.extend(packed),
                }
            }
        }
        Ok(selection)
    }

    fn of_day(&self, day: &Snapshot<'_>) -> Result<Vec<(StreamRecord, Vec<PackedChunk>)>, IndexError> {
        let Search { tenant, matchers, range, .. } = *self;
        let (mut streams, mut left) = (Vec::new(), None);
        match &self.scope {
            Scope::Postings { most } => {
                left = day.left(tenant, range, self.sought)?;
                streams = day.select_left(tenant, matchers, range, left.as_ref(), *most)?;
            }
            Scope::Ids(ids) => day.scan(tenant, matchers, range, ids, &mut |stream| streams.push(stream))?,
        }
        streams.retain(|stream| self.share.holds(stream.id));
        let ids: Vec<StreamId> = streams.iter().map(|stream| stream.id).collect();
        let mut chunks = Vec::with_capacity(ids.len());
        day.chunks_left(tenant, &ids, range, left.as_ref(), |stream, chunk| chunks.push((stream, chunk)))?;
        let mut packs: BTreeMap<PackId, Arc<PackRecord>> = BTreeMap::new();
        let mut found: Vec<_> = streams.into_iter().map(|stream| (stream, Vec::with_capacity(1))).collect();
        for (stream, chunk) in chunks {
            let pack = chunk.pack;
            let record = match packs.get(&pack) {
                Some(record) => record.clone(),
                None => {
                    let Some(record) = day.pack(pack)? else { continue };
                    packs.entry(pack).or_insert(Arc::new(record)).clone()
                }
            };
            found[stream].1.push(PackedChunk { chunk, pack, record });
        }
        Ok(found)
    }
}

fn parts_of(
    selection: &mut Selection,
    most: usize,
    id: StreamId,
    labels: Labels,
) -> Result<&mut StreamParts, QueryError> {
    if selection.len() >= most && !selection.contains_key(&id) {
        return Err(QueryError::TooManyStreams);
    }
    Ok(selection.entry(id).or_insert_with(|| StreamParts {
        labels,
        sealed: Vec::new(),
        open: Vec::new(),
        packed: Vec::new(),
        deletions: Vec::new(),
    }))
}
