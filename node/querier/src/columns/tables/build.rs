//! Builds the table of a pack, a few megabytes of text at a time.

use std::ops::ControlFlow;
use std::sync::Arc;

use bincode::config::standard;
use bytes::Bytes;
use grapevine_logql::pipeline::Options;
use grapevine_logql::service::STORED_LABEL;
use grapevine_storage::columns::{ColumnStore, StripeWriter};
use grapevine_storage::index::PackId;
use grapevine_storage::pack::{Append, BlockText};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::StreamId;

use super::format::{DIRECTORY, Directory, HEADER, Header, MEMBERS, MEMBERS_MAX, STRIPE_BLOCKS};
use crate::columns::builder::BlockBuilder;
use crate::columns::cache::ColumnCache;
use crate::columns::error_summaries::ALL_TIME;
use crate::columns::records::{Needs, Records, TABLE};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::executor::Job;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::stored_blocks::StoredBlock;
use crate::scan::stream_parts::PackedChunk;
use crate::scan::{Scanner, StoredLine};

/// The text that is read and parsed in one step. The last block of a step may be small.
const STEP_TEXT_BYTES: u64 = 4 << 20;
/// A merged block is no larger than any other, so that the limits of its columns suffice.
const BLOCK_TEXT_BYTES: usize = 240 << 10;
const BLOCK_METADATA_BYTES: usize = 512 << 10;
const BLOCK_ROWS: usize = 4096;

/// The task of a low-volume chunk, and its lines.
pub(in crate::columns) struct MemberLines {
    task: ScanTask,
    lines: BlockText,
}

fn chunk_of(task: &ScanTask) -> &PackedChunk {
    task.chunk().expect("each task of a table reads one chunk")
}

/// The hosts of a service share blocks, because their lines have the same fields and messages.
fn place(task: &ScanTask) -> (Option<String>, u32) {
    (task.stream.labels.get(STORED_LABEL).map(str::to_owned), chunk_of(task).chunk.number)
}

/// Reads the lines of low-volume chunks.
pub(in crate::columns) struct ReadJob(pub(in crate::columns) LineFilter);

impl Job for ReadJob {
    type Local = (Scanner, Vec<MemberLines>);

    fn filter(&self) -> &LineFilter {
        &self.0
    }

    fn scanner((scanner, _): &mut Self::Local) -> &mut Scanner {
        scanner
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, members): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let mut lines = BlockText::new();
        let mut add = |line: StoredLine<'_>| match lines.append(&line) {
            Append::Taken => ControlFlow::Continue(()),
            Append::Full | Append::TooLarge => ControlFlow::Break(()),
        };

        let read = task.lines(packs, fetched, scanner, &self.0, ALL_TIME, &mut add);
        Ok(read.map(|_| members.push(MemberLines { task: task.clone(), lines })))
    }
}

/// The remaining work for one table.
#[derive(Debug)]
pub(in crate::columns) struct TableBuilder {
    pack: PackId,
    options: Options,
    /// The next one is last.
    tasks: Vec<ScanTask>,
    writer: StripeWriter,
    directory: Vec<[u8; 4]>,
    next_block: u32,
    builder: BlockBuilder,
}

impl TableBuilder {
    /// Starts on the low-volume chunks of a pack, unless its table has all of them or there is no room for a new one.
    pub(in crate::columns) fn new(
        (store, cache, packs): (&ColumnStore, &ColumnCache, &Packs),
        mut tasks: Vec<ScanTask>,
        options: Options,
    ) -> Option<Self> {
        let chunk: PackedChunk = chunk_of(tasks.first().filter(|task| cache.accepts_prebuilt(task))?).clone();
        if is_complete(store, chunk.pack, &tasks) {
            return None;
        }
        // It usually does not exist.
        store.remove(chunk.pack, *TABLE).ok();

        // A remote pack is read in its own order, which needs few requests.
        if packs.needs_fetch(&chunk) {
            tasks.sort_by_key(|task| chunk_of(task).chunk.number);
        } else {
            tasks.sort_by_cached_key(place);
        }
        tasks.reverse();

        Some(TableBuilder {
            pack: chunk.pack,
            options,
            writer: StripeWriter::new(store.clone(), chunk.pack, *TABLE, tasks.len() as u32 + 1),
            tasks,
            directory: vec![[0; 4]; chunk.record.chunks as usize],
            next_block: 1,
            builder: BlockBuilder::default(),
        })
    }

    /// Removes the tasks of the next step.
    pub(in crate::columns) fn next_tasks(&mut self) -> Vec<ScanTask> {
        let mut bytes: u64 = 0;
        let mut fits = |task: &mut ScanTask| {
            bytes += chunk_of(task).chunk.text_bytes + chunk_of(task).chunk.columns.length;
            bytes <= STEP_TEXT_BYTES
        };

        std::iter::from_fn(|| self.tasks.pop_if(&mut fits)).collect()
    }

    /// Writes the blocks of a step. After the last one, or if no room is left, it writes the directory and returns `None`.
    pub(in crate::columns) fn add(
        mut self: Box<Self>,
        cache: &ColumnCache,
        mut members: Vec<MemberLines>,
    ) -> Option<Box<Self>> {
        members.sort_by_cached_key(|member| place(&member.task));

        let mut rest: &[MemberLines] = &members;
        while rest.first().is_some_and(|member| cache.accepts_prebuilt(&member.task)) {
            let own: &[MemberLines] =
                rest.split_off(..block_length(rest)).expect("a block has no more than the rest");
            self.add_block(cache, own);
        }
        if self.tasks.last().is_some_and(|task| cache.accepts_prebuilt(task)) {
            return Some(self);
        }

        let directory: Records = vec![(*DIRECTORY, Bytes::copy_from_slice(self.directory.as_flattened()))];
        let TableBuilder { pack, writer, .. } = &mut *self;
        cache.write_bundles(*pack, || {
            Ok(writer.flush()? + writer.add(0, vec![directory])? + writer.flush()?)
        });
        None
    }

    fn add_block(&mut self, cache: &ColumnCache, members: &[MemberLines]) {
        let number: u32 = self.next_block;
        let chunks = Vec::from_iter(members.iter().map(|member| &chunk_of(&member.task).chunk));
        let first = chunks.iter().map(|chunk| chunk.first_ts).min().unwrap_or_default();
        let last = chunks.iter().map(|chunk| chunk.last_ts).max().unwrap_or_default();
        let header = Header {
            rows: members.iter().map(|member| member.lines.entries()).sum(),
            time_range: (first, last),
            chunks: chunks.iter().map(|chunk| chunk.number).collect(),
        };

        // Queries read the lines of a block that has only its header.
        let mut records: Records = self.columns(members).unwrap_or_default();
        records.push((
            *HEADER,
            bincode::encode_to_vec(&header, standard()).expect("a vector accepts all bytes").into(),
        ));

        for (member, chunk) in (0..=u8::MAX).zip(header.chunks) {
            if let Some(entry) = self.directory.get_mut(chunk as usize) {
                *entry = Directory::entry(number, member);
            }
        }
        self.next_block += 1;

        let ends_stripe: bool = self.next_block.is_multiple_of(STRIPE_BLOCKS);
        let writer: &mut StripeWriter = &mut self.writer;
        cache.write_bundles(self.pack, || {
            Ok(writer.add(number, vec![records])? + if ends_stripe { writer.flush()? } else { 0 })
        });
    }

    fn columns(&mut self, members: &[MemberLines]) -> Option<Records> {
        let (lines, member_of_rows) = merge(members)?;
        let mut block = StoredBlock::of_open(&Arc::new(lines), StreamId(0));
        let stored = members.iter().map(|member| &chunk_of(&member.task).chunk);
        block.header.member_length =
            stored.map(|chunk| (chunk.text.length + chunk.columns.length) as u32).sum();

        let queries: [Needs<'_>; 2] = Needs::of_bundle(&[], &self.options, true);
        let levels = self.options.levels.as_deref();
        let mut records: Records =
            self.builder.bundle(&block, &queries, levels, None, &mut Stats::default()).ok()?;

        records.extend(self.builder.summaries(&block, &queries, &records).ok()?);
        records.push((*MEMBERS, member_of_rows.into()));
        Some(records)
    }
}

fn is_complete(store: &ColumnStore, pack: PackId, tasks: &[ScanTask]) -> bool {
    let Some((directory, mut reader)) = Directory::open(store, pack) else { return false };
    let blocks = tasks.iter().map(|task| Some(directory.find(chunk_of(task).chunk.number)?.0));

    blocks
        .collect::<Option<Vec<u32>>>()
        .and_then(|blocks| blocks.into_iter().max())
        .is_some_and(|last| (1..=last).all(|block| reader.chunk(block).is_some()))
}

/// The number of members in the next block. It is at least one.
fn block_length(members: &[MemberLines]) -> usize {
    let [mut text, mut metadata, mut rows]: [usize; 3] = [0; 3];
    let fits = |MemberLines { lines, .. }: &&MemberLines| {
        text += lines.text_bytes();
        metadata += lines.metadata().memory_bytes();
        rows += lines.entries();
        text <= BLOCK_TEXT_BYTES && metadata <= BLOCK_METADATA_BYTES && rows <= BLOCK_ROWS
    };

    members.iter().take(MEMBERS_MAX).take_while(fits).count().max(1)
}

/// The lines of some members by time, and the member of each. It is `None` if they do not fit in a block.
fn merge(members: &[MemberLines]) -> Option<(BlockText, Vec<u8>)> {
    if members.iter().any(|member| member.lines.entries() as u64 != member.task.entries()) {
        return None;
    }

    let mut order: Vec<(i64, u8, usize)> = Vec::new();
    for (index, member) in (0..=u8::MAX).zip(members) {
        order.extend(member.lines.timestamps().iter().enumerate().map(|(row, time)| (*time, index, row)));
    }
    order.sort_unstable();

    let starts: Vec<Vec<usize>> = members.iter().map(|member| member.lines.line_starts()).collect();
    let mut merged = BlockText::new();
    let mut metadata: Vec<(&str, &str)> = Vec::new();
    for &(timestamp, index, row) in &order {
        let (lines, starts) = (&members[usize::from(index)].lines, &starts[usize::from(index)]);
        metadata.clear();
        metadata.extend(lines.metadata().pairs(row));

        let line: &[u8] = &lines.text()[starts[row]..starts[row + 1] - 1];
        (merged.append(&StoredLine { timestamp, line, metadata: &metadata }) == Append::Taken)
            .then_some(())?;
    }
    Some((merged, order.into_iter().map(|(_, index, _)| index).collect()))
}
