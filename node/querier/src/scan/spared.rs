//! Finds the chunks in which a delete request hides no line, so that queries read them as if it did not exist.

use std::ops::ControlFlow;
use std::sync::Arc;

use grapevine_ingest::deletes::matcher::Deletion;

use super::cancellation::is_cancelled;
use super::packs::{ChunkSource, Packs};
use super::scan_task::{Fetched, ScanTask, Source, load};
use super::stream_parts::PackedChunk;
use super::{Scanner, Span, StoredLine};
use crate::request::context::TENANT_LABEL;

const ALL_TIME: Span = Span { first: i64::MIN, last: i64::MAX, forward: true };

/// Whether all deletions of a task are known to hide none of its lines.
pub(crate) fn is_spared(packs: &Packs, task: &ScanTask) -> bool {
    let spares = |deletion: &Arc<Deletion>| task.chunks().all(|chunk| packs.verdicts.spares(deletion, chunk));

    task.chunks().count() == task.parts.len() && task.deletions().all(spares)
}

/// Finds the verdicts that are missing for a task. They apply from the next query on.
pub(super) fn learn(packs: &Packs, task: &ScanTask, fetched: &Fetched) {
    // A request must be judged by the stored labels alone.
    if !task.has_deletions() || task.stream.labels.get(TENANT_LABEL).is_some() {
        return;
    }
    let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();

    for deletion in task.deletions().filter(|deletion| deletion.unfiltered_range().is_none()) {
        for ((source, _), fetched) in task.parts.iter().zip(fetched) {
            if let Source::Packed(chunk) = source
                && packs.verdicts.get(deletion, chunk).is_none()
                && let Some(is_spared) = judge(packs, deletion, &labels, chunk, fetched)
                && !is_cancelled()
            {
                packs.verdicts.put(deletion, chunk, is_spared);
            }
        }
    }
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
