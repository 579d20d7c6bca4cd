//! Merges the overlapping chunks of a stream in time order, and leaves out duplicates and deleted entries.
//!
//! The node could deduplicate too, but it would compress each copy first, and the counts could not be verified.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::Result;
use grapevine_logql::level::{LEVEL_LABEL, LevelSources};
use grapevine_storage::entry::EntryRef;
use smallvec::SmallVec;

use super::sender::Sender;
use super::stream::Stream;
use crate::format::block::Block;
use crate::format::chunk::Body;
use crate::format::key::ChunkKey;
use crate::source::deletes::DeleteFilter;

/// The memory for overlapping chunks, which is enough for about 80 of the default size. Beyond it, they are sent
/// without being compared with the next ones.
const OPEN_BYTES_MAX: usize = 160 << 20;
/// The maximum number of entry hashes in each set of [`Deduplicator`].
const HASHES_MAX: usize = 1 << 20;

type Pairs<'a> = SmallVec<(&'a str, &'a str), 16>;

/// A position in a chunk, or in a run of the write-ahead log.
#[derive(Debug)]
pub(super) struct Cursor<'a> {
    pub(super) stream: Stream,
    pub(super) deletes: DeleteFilter<'a>,
    /// Entries at other times are skipped.
    pub(super) times: RangeInclusive<i64>,
    /// The remaining blocks of a chunk.
    pub(super) chunk: Option<(ChunkKey, Body)>,
    pub(super) block: Block,
    pub(super) position: usize,
}

impl Cursor<'_> {
    /// Returns the timestamp of the next entry, and decodes another block if necessary.
    fn peek(&mut self, damage: &mut Vec<(ChunkKey, anyhow::Error)>) -> Option<i64> {
        while self.position == self.block.entries.len() {
            let (key, body) = self.chunk.as_mut()?;
            match body.next()? {
                Ok(block) => {
                    (self.block, self.position) = (block, 0);
                    self.block.entries.retain(|entry| self.times.contains(&entry.timestamp));
                }
                Err(error) => damage.push((*key, error)),
            }
        }
        Some(self.block.entries[self.position].timestamp)
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.block.memory() + self.chunk.as_ref().map_or(0, |(_, body)| body.memory())
    }
}

/// Recognizes repeated entries in a sequence that is sorted by time.
#[derive(Debug, Default)]
struct Deduplicator {
    /// The current timestamp, and the hash of the first entry that has it.
    first: Option<(i64, u128)>,
    others: BTreeSet<u128>,
    /// Empty lines can precede the start time of their chunk, and then arrive out of order.
    empty_lines: BTreeSet<(i64, u128)>,
}

impl Deduplicator {
    fn is_new(&mut self, stream: &Stream, entry: EntryRef<'_>) -> bool {
        let hash = entry.hash().0 ^ stream.id;
        match self.first {
            _ if entry.line.is_empty() => insert_bounded(&mut self.empty_lines, (entry.timestamp, hash)),
            Some((time, first)) if time == entry.timestamp => {
                first != hash && insert_bounded(&mut self.others, hash)
            }
            _ => {
                self.first = Some((entry.timestamp, hash));
                self.others.clear();
                true
            }
        }
    }
}

fn insert_bounded<T: Ord>(set: &mut BTreeSet<T>, value: T) -> bool {
    if set.len() > HASHES_MAX {
        set.pop_first();
    }
    set.insert(value)
}

#[derive(Debug)]
pub(super) struct Merger<'a> {
    /// The cursors by their next timestamp and the order in which they were added.
    open: BTreeMap<(i64, usize), Box<Cursor<'a>>>,
    open_bytes: usize,
    added: usize,
    deduplicator: Deduplicator,
    normalize: fn(&str) -> Cow<'_, str>,
    levels: LevelSources,
    scratch: Vec<u8>,
    pub(super) sender: Sender<'a>,
    /// The blocks that could not be decoded.
    pub(super) damage: Vec<(ChunkKey, anyhow::Error)>,
}

impl<'a> Merger<'a> {
    pub(super) fn new(sender: Sender<'a>, normalize: fn(&str) -> Cow<'_, str>) -> Self {
        let (open, deduplicator, levels, scratch, damage) = Default::default();
        Merger { open, open_bytes: 0, added: 0, deduplicator, normalize, levels, scratch, sender, damage }
    }

    /// Adds a cursor whose entries start at `first`. Cursors must be added in the order of that time.
    pub(super) async fn add(&mut self, first: i64, cursor: Cursor<'a>) -> Result<()> {
        self.send_until(first.saturating_sub(1)).await?;
        if self.open_bytes > OPEN_BYTES_MAX {
            self.send_until(i64::MAX).await?;
            // The node merges duplicates only if they are in different pushes.
            self.sender.send().await?;
        }
        self.added += 1;
        self.insert(self.added, Box::new(cursor));
        Ok(())
    }

    /// Passes all remaining entries of the stream to the sender.
    pub(super) async fn finish_stream(&mut self) -> Result<()> {
        self.send_until(i64::MAX).await?;
        self.deduplicator = Deduplicator::default();
        Ok(())
    }

    fn insert(&mut self, order: usize, mut cursor: Box<Cursor<'a>>) {
        if let Some(timestamp) = cursor.peek(&mut self.damage) {
            self.open_bytes += cursor.memory();
            self.open.insert((timestamp, order), cursor);
        }
    }

    async fn send_until(&mut self, last: i64) -> Result<()> {
        while let Some(earliest) = self.open.first_entry().filter(|entry| entry.key().0 <= last) {
            let ((_, order), mut cursor) = earliest.remove_entry();
            self.open_bytes -= cursor.memory();
            self.advance(&mut cursor, self.open.keys().next().map_or(last, |(next, _)| last.min(*next)));
            self.insert(order, cursor);
            if self.sender.is_full() {
                self.sender.send().await?;
            }
        }
        Ok(())
    }

    /// Takes the entries of the cursor's block up to the time `last`, or until the batch is full.
    fn advance(&mut self, cursor: &mut Cursor<'_>, last: i64) {
        let Cursor { stream, deletes, block, position, .. } = cursor;
        // Only these labels affect the level, and most streams have none of them.
        let is_level = |(name, _): &(&str, &str)| self.levels.fields().iter().any(|field| field == name);
        let level_labels: Pairs<'_> = stream.labels.iter().filter(is_level).collect();
        while let Some(entry) =
            block.entries.get(*position).filter(|entry| entry.timestamp <= last && !self.sender.is_full())
        {
            *position += 1;
            let (timestamp, line) = (entry.timestamp, block.line(entry));
            let named = block.metadata(entry).filter(|(name, _)| !name.is_empty());
            let normalized: SmallVec<_, 8> =
                named.map(|(name, value)| ((self.normalize)(name), value)).collect();
            // As on the node, the last value of a repeated name wins.
            let mut metadata: Pairs<'_> =
                normalized.iter().rev().map(|(name, value)| (&**name, *value)).collect();
            metadata.sort_by_key(|(name, _)| *name);
            metadata.dedup_by_key(|(name, _)| *name);
            let is_deleted = deletes.hides(timestamp, line, &metadata);
            self.remove_redundant_level(&mut metadata, &level_labels, line);
            let entry = EntryRef { timestamp, line, metadata: &metadata };
            if !self.deduplicator.is_new(stream, entry) {
                self.sender.record.counts.duplicates += 1;
            } else if is_deleted {
                self.sender.record.counts.deleted += 1;
            } else {
                self.sender.add(stream, entry);
            }
        }
    }

    /// Removes Loki's `detected_level` if the node derives the same level at query time. The entry is then equal to one
    /// that an agent has sent to both systems.
    fn remove_redundant_level<'t>(
        &mut self,
        metadata: &mut Pairs<'t>,
        labels: &[(&str, &'t str)],
        line: &[u8],
    ) {
        let Some(at) = metadata.iter().position(|(name, _)| *name == LEVEL_LABEL) else { return };
        let stored = metadata.remove(at);
        if self.levels.detect(labels, metadata, line, &mut self.scratch) != stored.1 {
            metadata.insert(at, stored);
        }
    }
}
