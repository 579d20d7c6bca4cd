//! Scans the parts of a task separately if they overlap in time but share no timestamp.
//!
//! Such parts have no entry in common, so no merge is needed. Each of them can then use columns and cached results,
//! which exist only for the blocks of one chunk.

use grapevine_base::runtime::budget;
use grapevine_storage::pack::BlockReader;
use grapevine_storage::pack::column::Column;

use crate::columns::cache::is_worth_caching;
use crate::response::error::QueryError;
use crate::scan::executor::Job;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Source, Unreadable};

/// Processes each part as a task of its own. Returns `None`, and processes nothing, if the parts must be merged or would
/// not benefit from a cache.
///
/// # Errors
/// The outer error ends the whole query. The inner error is that of the first unreadable part.
pub(super) fn process_parts<J: Job>(
    job: &J,
    (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
    local: &mut J::Local,
) -> Result<Option<Result<(), Unreadable>>, QueryError> {
    if task.parts.len() < 2 || task.needs_each_line() || !task.chunks().any(is_worth_caching) {
        return Ok(None);
    }
    let memory = budget::reserve(task.entries() as usize * size_of::<i64>())?;
    let Some(parts) = disjoint_parts(packs, task, fetched) else { return Ok(None) };
    drop(memory);
    let mut result = Ok(());
    for (part, fetched) in parts {
        if !job.process_cached(&part, local)? {
            result = result.and(job.process(packs, &part, &fetched, local)?);
        }
    }
    Ok(Some(result))
}

/// Returns a task for each part, unless two parts share a timestamp or one cannot be read.
fn disjoint_parts(packs: &Packs, work: &ScanTask, fetched: &Fetched) -> Option<Vec<(ScanTask, Fetched)>> {
    let (mut parts, mut all) = (Vec::new(), Vec::with_capacity(work.entries() as usize));
    let (mut reader, mut of_block) = (BlockReader::new(), Vec::new());
    for (index, part) in work.parts.iter().enumerate() {
        let mut task: ScanTask = work.part(part.clone(), (0, 0));
        let (fetched, start) = (vec![fetched.get(index).cloned().flatten()], all.len());
        // Equal timestamps within one part are adjacent, and do not count as shared.
        let mut add = |timestamp: i64| {
            if all[start..].last() != Some(&timestamp) {
                all.push(timestamp);
            }
        };
        if let (Source::Open(block), _) = part {
            block.timestamps().iter().copied().for_each(&mut add);
        } else {
            for block in task.stored_blocks(packs, &fetched, false).ok()? {
                reader.timestamps(&block.header, &Column::parse(&block.column).ok()?, &mut of_block).ok()?;
                of_block.iter().copied().for_each(&mut add);
            }
        }
        (task.first, task.last) = (*all[start..].iter().min()?, *all[start..].iter().max()?);
        parts.push((task, fetched));
    }
    all.sort_unstable();
    all.is_sorted_by(|a, b| a < b).then_some(parts)
}
