//! Scan tasks: the data of each stream, divided into units that one thread reads at a time.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use grapevine_base::pushdown::ParsedLabel;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_storage::chunk_store::{ErrorKind, StoreError, TierUnavailable};
use grapevine_storage::index::{BlockRecord, Day};
use grapevine_storage::pack::{BlockText, FormatError, SealedBlock};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::{Labels, StreamId};
use smallvec::SmallVec;

use super::block_runs::{BlockTimes, Unit, units};
use super::merge::{MergeBlock, merge_matching};
use super::overlap;
use super::packs::{ChunkSource, Packs, Wanted, blocks, columns, with_source};
use super::stored_blocks::header_of;
use super::stream_parts::{PackedChunk, StreamParts};
use super::{Edges, Scanner, Span, StoredLine};

/// Where the blocks of a unit come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// A chunk in a pack.
    Packed(PackedChunk),
    /// A sealed block of a head.
    Sealed(SealedBlock),
    /// An open block of a head.
    Open(Arc<BlockText>),
}

/// Sources, each with a range of its blocks.
type Parts = SmallVec<(Source, Range<usize>), 1>;

/// A part of one stream that one thread scans. A query can have a million, so that of a low-volume chunk allocates nothing.
#[derive(Clone, Debug)]
pub struct ScanTask {
    /// The stream.
    pub stream: Arc<TaskStream>,
    /// The blocks to read from each source, in order of arrival. A single source is read directly. Several sources
    /// overlap, and are merged.
    pub parts: Parts,
    /// The earliest timestamp in it.
    pub first: i64,
    /// The latest timestamp in it.
    pub last: i64,
    /// Whether the stream's delete requests are known to hide none of its lines.
    pub(crate) is_spared: bool,
    /// The sorted timestamps of the only lines that can pass the query's filters, if the table of its pack has told them.
    pub(crate) candidates: Option<Arc<[i64]>>,
}

/// The state that the tasks of one stream share.
#[derive(Clone, Debug)]
pub struct TaskStream {
    /// The stream's tenant.
    pub tenant: Arc<str>,
    /// Its id.
    pub id: StreamId,
    /// Its labels, as the query sees them.
    pub labels: Labels,
    /// The delete requests that hide some of its entries.
    pub deletions: Vec<Arc<Deletion>>,
    /// The first and last timestamps of its chunks in damaged packs.
    pub damaged: Vec<(i64, i64)>,
}

impl TaskStream {
    /// A stream with all its lines.
    pub(crate) fn new(tenant: Arc<str>, id: StreamId, labels: Labels) -> Self {
        TaskStream { tenant, id, labels, deletions: Vec::new(), damaged: Vec::new() }
    }
}

/// The warning for a task that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(pub String);

/// The fetched source for each part of a task, or `None` if the part is local or in memory.
pub type Fetched = Vec<Option<ChunkSource>>;

/// Moves the parts of a stream into scan tasks, in ascending time order.
pub(crate) fn add_tasks(
    stream: &Arc<TaskStream>,
    parts: &mut StreamParts,
    span: Span,
    mut add: impl FnMut(ScanTask),
) {
    // Fast path: most streams have a few chunks that do not overlap.
    if parts.has_only_disjoint_chunks() {
        return parts
            .packed
            .drain(..)
            .filter_map(|chunk| ScanTask::of_chunk(stream, chunk, span))
            .for_each(add);
    }

    let StreamParts { sealed, open, packed } = parts;

    // Entries in packs arrived before those in heads.
    packed.sort_by_key(|chunk| (chunk.record.arrival, chunk.chunk.number));
    let packed = packed.drain(..).map(Source::Packed);
    let sealed = sealed.drain(..).map(Source::Sealed);
    let open = open.drain(..).map(|block| Source::Open(Arc::new(block)));
    let sources: Vec<Source> = packed.chain(sealed).chain(open).collect();
    let mut times = Vec::new();
    for (number, source) in sources.iter().enumerate() {
        for (block, (first, last)) in source.times().into_iter().enumerate() {
            if span.overlaps(first, last) {
                times.push(BlockTimes { source: number, block, first, last });
            }
        }
    }
    for timed in units(times) {
        let parts = match timed.unit {
            Unit::Run { source, blocks } => [(sources[source].clone(), blocks)].into(),
            Unit::Merge(blocks) => gather(&sources, blocks),
        };
        add(ScanTask::new(stream, parts, (timed.first, timed.last)));
    }
}

/// Groups blocks into one part for each source, in order of arrival. A source's blocks are sorted by time, so those
/// in one overlapping group are consecutive.
fn gather(sources: &[Source], mut blocks: Vec<(usize, usize)>) -> Parts {
    blocks.sort_unstable();
    let runs = blocks.chunk_by(|a, b| a.0 == b.0);
    runs.map(|run| (sources[run[0].0].clone(), run[0].1..run[run.len() - 1].1 + 1)).collect()
}

impl Source {
    /// The first and last timestamp of each block.
    pub(crate) fn times(&self) -> Vec<(i64, i64)> {
        match self {
            Source::Packed(chunk) => chunk.chunk.blocks.iter().map(|b| (b.first_ts, b.last_ts)).collect(),
            Source::Sealed(block) => vec![(block.header().first, block.header().last)],
            Source::Open(block) => block.time_range().into_iter().collect(),
        }
    }
}

/// The warning for an unreadable chunk. The chunks of one pack share it if they fail for the same reason.
pub(crate) fn unreadable(chunk: &PackedChunk, why: impl std::fmt::Display) -> Unreadable {
    Unreadable(format!(
        "failed to read chunks of pack `{}`, so their lines are missing: {why}",
        chunk.record.object_key
    ))
}

/// The warning for a chunk that was not fetched. A store that is away causes one for each day.
pub(crate) fn unfetched(packs: &Packs, chunk: &PackedChunk, error: &StoreError) -> Unreadable {
    let store = match error.kind {
        _ if error.source.is::<TierUnavailable>() => format!("the store `{}`", error.key),
        // In a directory, such an error may concern only one file.
        ErrorKind::Unavailable | ErrorKind::Denied if packs.has_remote_store() => {
            "the chunk store".to_owned()
        }
        _ => return unreadable(chunk, with_source(error)),
    };
    let day = Day::of(chunk.chunk.first_ts);
    Unreadable(format!(
        "results are missing entries of {day}, because {store} is unavailable ({})",
        error.reason()
    ))
}

fn unmerged(error: FormatError) -> Unreadable {
    Unreadable(format!("failed to merge overlapping blocks: {error}"))
}

pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(&format!(": {error}"));
        cause = error.source();
    }
    text
}

impl ScanTask {
    pub(crate) fn new(stream: &Arc<TaskStream>, parts: Parts, (first, last): (i64, i64)) -> Self {
        ScanTask { stream: stream.clone(), parts, first, last, is_spared: false, candidates: None }
    }

    /// The task for the blocks of a chunk that overlap a span, if any do.
    pub(crate) fn of_chunk(stream: &Arc<TaskStream>, chunk: PackedChunk, span: Span) -> Option<Self> {
        let blocks: &[BlockRecord] = &chunk.chunk.blocks;
        let is_wanted = |block: &BlockRecord| span.overlaps(block.first_ts, block.last_ts);
        let [first, last]: [usize; 2] =
            [blocks.iter().position(is_wanted)?, blocks.iter().rposition(is_wanted)?];
        let times = (blocks[first].first_ts, blocks[last].last_ts);

        Some(Self::new(stream, [(Source::Packed(chunk), first..last + 1)].into(), times))
    }

    /// A task for some of its lines.
    pub(crate) fn part(&self, part: (Source, Range<usize>), times: (i64, i64)) -> Self {
        ScanTask { is_spared: self.is_spared, ..Self::new(&self.stream, [part].into(), times) }
    }

    /// Removes the chunks whose Bloom filters exclude a match, and returns their number. This is safe for merges,
    /// because a matching line that is in several chunks is excluded from none of them. An unreadable filter excludes
    /// nothing.
    pub fn leave_out(
        &mut self,
        packs: &Packs,
        (filter, parsed): (&LineFilter, &[ParsedLabel]),
        fetched: Option<&ChunkSource>,
    ) -> u64 {
        let (before, stream) = (self.parts.len(), &self.stream);
        self.parts.retain(|(source, _)| {
            let Source::Packed(chunk) = source else { return true };
            let local = || packs.local(chunk).map(ChunkSource::File);
            let found = packs.filter_from(chunk, || fetched.cloned().or_else(local));
            let found = found.unwrap_or_else(|error| {
                packs.on_failure(chunk);
                tracing::warn!(
                    why = unreadable(chunk, with_causes(&error)).0,
                    "failed to read a Bloom filter"
                );
                None
            });
            let Some(found) = found else { return true };
            // A label may also come from structured metadata, which Bloom filters do not cover.
            let may_have = |label: &ParsedLabel| {
                let in_metadata = || packs.any_column(chunk, |column| label.may_be_in_metadata(column));
                label.may_be_in(&stream.labels, (chunk.pack, chunk.chunk.number), &found, in_metadata)
            };
            filter.may_match(&found) && parsed.iter().all(may_have)
        });
        (before - self.parts.len()) as u64
    }

    /// The chunks that the task reads.
    pub fn chunks(&self) -> impl Iterator<Item = &PackedChunk> {
        self.parts.iter().filter_map(|(source, _)| match source {
            Source::Packed(chunk) => Some(chunk),
            _ => None,
        })
    }

    /// Fetches the parts that are not available locally.
    ///
    /// # Errors
    /// The request to the chunk store failed.
    pub async fn fetch(&self, packs: &Packs, text: bool) -> Result<Fetched, Unreadable> {
        let mut fetched = Vec::with_capacity(self.parts.len());
        for (source, blocks) in &self.parts {
            fetched.push(match source {
                Source::Packed(chunk) if packs.needs_fetch(chunk) => {
                    let wanted = Wanted { blocks: blocks.clone(), text };
                    let fetched = packs.fetch_chunks(&[(chunk, wanted)]).await;
                    fetched.map_err(|error| unfetched(packs, chunk, &error))?.pop()
                }
                _ => None,
            });
        }
        Ok(fetched)
    }

    /// Visits the lines of the span that may match the filter in order, without duplicates and deleted entries.
    ///
    /// # Errors
    /// A part cannot be read. The lines before it have been visited.
    pub fn lines<B>(
        &self,
        packs: &Packs,
        fetched: &Fetched,
        scanner: &mut Scanner,
        filter: &LineFilter,
        span: Span,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, Unreadable> {
        if !self.has_deletions() {
            return self.reported(packs, self.stored_lines(packs, fetched, scanner, filter, span, visit));
        }
        let labels: Vec<(&str, &str)> = self.stream.labels.iter().collect();
        let mut deletions: Vec<_> = self.deletions().map(|deletion| deletion.stream(&labels)).collect();
        let read = self.stored_lines(packs, fetched, scanner, filter, span, &mut |line| match deletions
            .iter_mut()
            .any(|deletion| deletion.covers(&line))
        {
            true => ControlFlow::Continue(()),
            false => visit(line),
        });
        self.reported(packs, read)
    }

    /// Reports all packs of the task if a read failed. A failed merge does not say which of them is damaged.
    pub(super) fn reported<T>(&self, packs: &Packs, read: Result<T, Unreadable>) -> Result<T, Unreadable> {
        read.inspect_err(|_| self.chunks().for_each(|chunk| packs.on_failure(chunk)))
    }

    /// The delete requests that overlap the task, even if it is spared.
    pub(crate) fn deletions(&self) -> impl Iterator<Item = &Arc<Deletion>> {
        self.stream.deletions.iter().filter(|deletion| deletion.overlaps(self.first, self.last))
    }

    pub(crate) fn has_deletions(&self) -> bool {
        !self.is_spared && self.deletions().next().is_some()
    }

    /// Whether a delete request or known damage overlaps the task, so that no index, summary or cache can stand in for its lines.
    pub(crate) fn needs_each_line(&self) -> bool {
        self.has_deletions()
            || self.stream.damaged.iter().any(|(first, last)| *first <= self.last && self.first <= *last)
    }

    fn stored_lines<B>(
        &self,
        packs: &Packs,
        fetched: &Fetched,
        scanner: &mut Scanner,
        filter: &LineFilter,
        span: Span,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, Unreadable> {
        let damaged = |error| Unreadable(format!("a block in memory is damaged: {error}"));
        match &self.parts[..] {
            [(Source::Open(block), _)] => scanner.open_lines(block, filter, span, visit).map_err(damaged),
            [(Source::Sealed(block), _)] => {
                self.note_head(scanner, block);
                scanner.sealed_lines(block, filter, span, visit).map_err(damaged)
            }
            [(Source::Packed(chunk), range)] => {
                let mut blocks = load(packs, chunk, range.clone(), fetched.first())?;
                if !span.forward {
                    blocks.reverse();
                }
                for block in blocks {
                    let visited = scanner.sealed_lines(&block, filter, span, visit);
                    if let ControlFlow::Break(reason) = visited.map_err(|error| unreadable(chunk, error))? {
                        return Ok(ControlFlow::Break(reason));
                    }
                }
                Ok(ControlFlow::Continue(()))
            }
            _ => merge_matching(self.blocks(packs, fetched)?, span, filter, &mut scanner.stats, visit)
                .map_err(unmerged),
        }
    }

    /// The blocks of all its parts.
    fn blocks(&self, packs: &Packs, fetched: &Fetched) -> Result<Vec<MergeBlock>, Unreadable> {
        let mut merging = Vec::new();
        for (n, (source, range)) in self.parts.iter().enumerate() {
            match source {
                Source::Open(block) => merging.push(MergeBlock::Open((**block).clone())),
                Source::Sealed(block) => merging.push(MergeBlock::Sealed(block.clone())),
                Source::Packed(chunk) => {
                    let blocks = load(packs, chunk, range.clone(), fetched.get(n))?;
                    merging.extend(blocks.into_iter().map(MergeBlock::Packed));
                }
            }
        }
        Ok(merging)
    }

    fn note_head(&self, scanner: &mut Scanner, block: &SealedBlock) {
        scanner.stats.head_bytes += u64::from(block.text_bytes());
        scanner.stats.head_lines += u64::from(block.header().entries);
    }

    /// The number of entries in its blocks, including duplicates.
    pub fn entries(&self) -> u64 {
        let of = |(source, range): &(Source, Range<usize>)| match source {
            Source::Packed(chunk) => {
                let blocks = chunk.chunk.blocks.get(range.clone()).unwrap_or_default();
                blocks.iter().map(|block| u64::from(block.entries)).sum()
            }
            Source::Sealed(block) => u64::from(block.header().entries),
            Source::Open(block) => block.entries() as u64,
        };
        self.parts.iter().map(of).sum()
    }

    /// Whether the entries can be counted without merging or inspecting them. Any other task always needs the text.
    pub(crate) fn is_run(&self) -> bool {
        self.parts.len() == 1 && !self.needs_each_line()
    }

    /// Counts the entries in each interval, including deleted ones. For a run, it reads only the timestamps.
    ///
    /// # Errors
    /// The columns cannot be read.
    pub(crate) fn count_entries(
        &self,
        packs: &Packs,
        fetched: &Fetched,
        scanner: &mut Scanner,
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) -> Result<(), Unreadable> {
        match &self.parts[..] {
            [(Source::Open(block), _)] => scanner.count_open(block, edges, add),
            [(Source::Sealed(block), _)] => {
                scanner.stats.head_lines += u64::from(block.header().entries);
                let counted = scanner.count_entries(block.header(), block.column_bytes(), edges, add);
                counted.map_err(|error| Unreadable(format!("a block in memory is damaged: {error}")))?;
            }
            [(Source::Packed(chunk), range)] => {
                let source = || local_or(packs, chunk, fetched.first());
                let counted =
                    count_packed((self.stream.id, chunk), range.clone(), source, scanner, edges, add);
                self.reported(packs, counted)?;
            }
            _ => {
                let blocks = self.reported(packs, self.blocks(packs, fetched))?;
                self.reported(packs, overlap::count(blocks, scanner, edges, add).map_err(unmerged))?;
            }
        }
        Ok(())
    }

    /// Counts the lines of a run that match the filter, in each interval.
    ///
    /// # Errors
    /// The blocks cannot be read.
    pub(crate) fn count_matches(
        &self,
        packs: &Packs,
        fetched: &Fetched,
        scanner: &mut Scanner,
        filter: &LineFilter,
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) -> Result<(), Unreadable> {
        let in_memory = |error| Unreadable(format!("a block in memory is damaged: {error}"));
        match &self.parts[..] {
            [(Source::Packed(chunk), range)] => {
                for block in self.reported(packs, load(packs, chunk, range.clone(), fetched.first()))? {
                    let counted = scanner.count_matches(&block, filter, edges, add);
                    self.reported(packs, counted.map_err(|error| unreadable(chunk, error)))?;
                }
                Ok(())
            }
            [(Source::Sealed(block), _)] => {
                self.note_head(scanner, block);
                scanner.count_matches(block, filter, edges, add).map_err(in_memory)
            }
            _ => unreachable!("open blocks and merges are counted line by line"),
        }
    }

    /// Whether matches can be counted block by block.
    pub(crate) fn is_sealed_run(&self) -> bool {
        matches!(&self.parts[..], [(Source::Packed(_) | Source::Sealed(_), _)]) && !self.needs_each_line()
    }

    /// The chunk, if the task reads exactly one chunk and nothing else.
    pub fn chunk(&self) -> Option<&PackedChunk> {
        self.chunk_blocks().map(|(chunk, _)| chunk)
    }

    /// Like `chunk`, but also returns the range of blocks.
    pub(crate) fn chunk_blocks(&self) -> Option<(&PackedChunk, Range<usize>)> {
        match &self.parts[..] {
            [(Source::Packed(chunk), blocks)] => Some((chunk, blocks.clone())),
            _ => None,
        }
    }

    /// The size of its blocks in bytes if the task reads a single chunk, and otherwise 0.
    pub fn block_bytes(&self) -> u64 {
        let Some((chunk, blocks)) = self.chunk_blocks() else { return 0 };
        let entry = chunk.chunk.entry();
        let ends = entry.block_range(blocks.start).zip(entry.block_range(blocks.end.saturating_sub(1)));
        ends.map_or(0, |(first, last)| last.end.saturating_sub(first.start))
    }
}

/// Counts the entries of a chunk's blocks in each interval. `source` is called only if a block crosses an edge.
fn count_packed(
    (stream, chunk): (StreamId, &PackedChunk),
    range: Range<usize>,
    source: impl FnOnce() -> Result<ChunkSource, Unreadable>,
    scanner: &mut Scanner,
    edges: &Edges<'_>,
    add: &mut dyn FnMut(usize, u64),
) -> Result<(), Unreadable> {
    let of_chunk = chunk.chunk.blocks.get(range.clone()).unwrap_or_default();
    let is_whole = |block: &BlockRecord| edges.only(block.first_ts, block.last_ts).is_some();
    if of_chunk.iter().all(is_whole) {
        for block in of_chunk {
            scanner.count_whole((block.first_ts, block.last_ts), block.entries, edges, add);
        }
        return Ok(());
    }

    let (entry, columns) =
        columns(chunk, &source()?).map_err(|error| unreadable(chunk, with_causes(&error)))?;
    for n in range {
        let column = entry.column_range(n).and_then(|range| columns.get(range));
        let (Some(block), Some(column)) = (entry.blocks.get(n), column) else {
            return Err(unreadable(chunk, "a column is out of bounds"));
        };
        let counted = scanner.count_entries(&header_of(block, stream), column, edges, add);
        counted.map_err(|error| unreadable(chunk, error))?;
    }
    Ok(())
}

pub(super) fn local_or(
    packs: &Packs,
    chunk: &PackedChunk,
    fetched: Option<&Option<ChunkSource>>,
) -> Result<ChunkSource, Unreadable> {
    let fetched = fetched.cloned().flatten();
    let source = fetched.or_else(|| packs.local(chunk).map(ChunkSource::File));
    source.ok_or_else(|| unreadable(chunk, "the object does not exist"))
}

pub(crate) fn load(
    packs: &Packs,
    chunk: &PackedChunk,
    range: Range<usize>,
    fetched: Option<&Option<ChunkSource>>,
) -> Result<Vec<SealedBlock>, Unreadable> {
    let source = local_or(packs, chunk, fetched)?;
    blocks(chunk, &source, range).map_err(|error| unreadable(chunk, with_causes(&error)))
}
