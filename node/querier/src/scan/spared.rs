//! Remembers the chunks in which a delete request hides no line, so that queries read them as if it did not exist.
//!
//! A verdict cannot become stale: a pack's ID is the hash of its content, and a changed request is compiled with a new ID.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_storage::index::PackId;

use super::cancellation::is_cancelled;
use super::lru::Cache;
use super::packs::{ChunkSource, Packs};
use super::scan_task::{Fetched, ScanTask, Source, load};
use super::stream_parts::PackedChunk;
use super::{Scanner, Span, StoredLine};
use crate::request::context::TENANT_LABEL;

/// The number of verdicts, which take about 8 MB.
const VERDICTS_MAX: usize = 1 << 17;
const ALL_TIME: Span = Span { first: i64::MIN, last: i64::MAX, forward: true };

/// The ID of a deletion, a pack, and the number of a chunk in it.
type Key = (u64, PackId, u32);

/// Whether deletions spare chunks.
#[derive(Debug)]
pub(crate) struct Verdicts(Mutex<Cache<Key, bool>>);

impl Default for Verdicts {
    fn default() -> Self {
        Verdicts(Mutex::new(Cache::new(VERDICTS_MAX)))
    }
}

impl Verdicts {
    /// Whether a chunk is known to have no line that the deletion hides.
    pub(crate) fn spares(&self, deletion: &Deletion, chunk: &PackedChunk) -> bool {
        !deletion.overlaps(chunk.chunk.first_ts, chunk.chunk.last_ts)
            || lock(&self.0).get(&key(deletion, chunk)) == Some(true)
    }

    /// Whether that holds for all parts and all deletions of a task.
    pub(crate) fn spares_task(&self, task: &ScanTask) -> bool {
        let spares_all = |deletion: &Arc<Deletion>| {
            task.parts
                .iter()
                .all(|(source, _)| matches!(source, Source::Packed(chunk) if self.spares(deletion, chunk)))
        };

        task.deletions().all(spares_all)
    }

    /// Finds the verdicts that are missing for a task. They apply from the next query on.
    pub(super) fn learn(&self, packs: &Packs, task: &ScanTask, fetched: &Fetched) {
        // A request must be judged by the stored labels alone.
        if !task.has_deletions() || task.stream.labels.get(TENANT_LABEL).is_some() {
            return;
        }
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();

        for deletion in task.deletions().filter(|deletion| deletion.unfiltered_range().is_none()) {
            for ((source, _), fetched) in task.parts.iter().zip(fetched) {
                if let Source::Packed(chunk) = source
                    && !self.has(&key(deletion, chunk))
                    && let Some(is_spared) = judge(packs, deletion, &labels, chunk, fetched)
                    && !is_cancelled()
                {
                    lock(&self.0).put(key(deletion, chunk), is_spared, 1);
                }
            }
        }
    }

    fn has(&self, key: &Key) -> bool {
        lock(&self.0).get(key).is_some()
    }
}

fn key(deletion: &Deletion, chunk: &PackedChunk) -> Key {
    (deletion.id(), chunk.pack, chunk.chunk.number)
}

/// Whether a deletion hides no line of a whole chunk, or `None` if the chunk cannot be read or was fetched only in part.
fn judge(
    packs: &Packs,
    deletion: &Deletion,
    labels: &[(&str, &str)],
    chunk: &PackedChunk,
    fetched: &Option<ChunkSource>,
) -> Option<bool> {
    // The scanner of the query would skip the lines that its search cannot match.
    let (mut scanner, mut stream) = (Scanner::new(), deletion.stream(labels));
    let mut find = |line: StoredLine<'_>| match stream.covers(&line) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };

    for (number, block) in chunk.chunk.blocks.iter().enumerate() {
        if deletion.overlaps(block.first_ts, block.last_ts) {
            let block = load(packs, chunk, number..number + 1, Some(fetched)).ok()?.pop()?;
            if scanner.sealed_lines(&block, deletion.filter(), ALL_TIME, &mut find).ok()?.is_break() {
                return Some(false);
            }
        }
    }
    Some(true)
}
