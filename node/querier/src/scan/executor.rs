//! The scan executor: runs a query's scan tasks on the blocking pool, in order and a few at a time, and stops
//! when the result is complete.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use grapevine_base::pushdown::ParsedLabel;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Exec;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::PackId;
use grapevine_storage::scan::LineFilter;

use super::cancellation::{CancelOnDrop, Cancellation, is_cancelled};
use super::packs::{ChunkSource, Packs};
use super::scan_task::{Fetched, ScanTask, Source, Unreadable};
use super::{Scanner, readable_parts, remote, spared};
use crate::response::error::QueryError;
use crate::response::warnings::Warnings;

/// The maximum bytes of text to scan in one turn on the pool. Queries take turns, so that a small query does not wait
/// for a large one to finish.
const TURN_TEXT_BYTES: u64 = 1 << 20;
/// The maximum number of lines in one turn, for scans that read columns instead of text.
pub(crate) const TURN_LINES: u64 = 100_000;
/// The maximum number of tasks in one turn. A Bloom filter excludes most tasks within a microsecond.
const TASKS_PER_TURN: usize = 256;
/// The buffers of one worker: a decompressed block, its columns and the pipeline's labels.
const WORKER_BYTES: usize = 384 << 10;
/// The bytes that one worker fetches at a time from a remote chunk store, unless a single task is larger.
pub(crate) const FETCH_BYTES: usize = 2 << 20;

/// The processing that is applied to each scan task.
pub trait Job: Send + Sync + 'static {
    /// The state of one worker.
    type Local: Send + 'static;

    /// The filter that every line must pass.
    fn filter(&self) -> &LineFilter;
    /// The values that labels must have after parsing.
    fn parsed_labels(&self) -> &[ParsedLabel] {
        &[]
    }
    /// Whether the job needs the text of the lines.
    fn reads_text(&self) -> bool {
        true
    }
    /// The order in which tasks are read, and whether the job may stop early.
    fn reading(&self) -> Reading {
        Reading::AnyOrder
    }
    /// Whether this task and all later ones can be skipped.
    fn is_done_before(&self, _: &ScanTask) -> bool {
        false
    }
    /// The worker's buffers.
    fn scanner(local: &mut Self::Local) -> &mut Scanner;
    /// Whether [`Self::process_cached`] can complete any task.
    fn uses_caches(&self) -> bool {
        false
    }
    /// Tries to complete a task from local caches, before anything is fetched for it. Returns whether it did.
    ///
    /// # Errors
    /// An error that ends the whole query.
    fn process_cached(&self, _work: &ScanTask, _local: &mut Self::Local) -> Result<bool, QueryError> {
        Ok(false)
    }
    /// Scans one task.
    ///
    /// # Errors
    /// The outer error ends the whole query. Unreadable data is the inner error.
    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        local: &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError>;
}

/// The order in which tasks are read, and whether the scan may stop early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// All tasks, in any order.
    AnyOrder,
    /// All tasks, in order.
    InOrder,
    /// In order, until the result is complete.
    UntilEnough,
}

/// The remaining tasks and the warnings so far.
pub(crate) struct Queue {
    /// The tenant whose turns the scan uses.
    pub(crate) tenant: Arc<str>,
    tasks: Mutex<VecDeque<ScanTask>>,
    warnings: Mutex<Warnings>,
    /// Held by the worker that prefetches Bloom filters for all workers.
    pub(crate) ahead: tokio::sync::Mutex<()>,
    pub(super) cancellation: Cancellation,
}

const POISON: &str = "a panic while a query runs ends the process";

/// Runs a job on the tasks, with one worker for each of `locals`, and returns the workers' states. Dropping the
/// future cancels the turns that are running.
///
/// # Errors
/// The first error that ends the query.
pub async fn drive<J: Job>(
    exec: &Exec,
    packs: &Arc<Packs>,
    job: &Arc<J>,
    mut tasks: Vec<ScanTask>,
    locals: Vec<J::Local>,
    warnings: &mut Warnings,
) -> Result<Vec<J::Local>, QueryError> {
    let is_remote = packs.is_remote_from(tasks.iter().map(|task| task.first).min().unwrap_or(0));
    // Adjacent chunks are fetched together, and share their column files.
    if (is_remote || job.uses_caches()) && job.reading() == Reading::AnyOrder {
        tasks.sort_by_cached_key(|task| {
            task.chunk_blocks().map(|(own, blocks)| (own.pack, own.chunk.number, blocks.start))
        });
    }
    let busy_workers = locals.len().min(tasks.len());
    let fetched = if is_remote { fetched_bytes(&**job, &tasks, busy_workers) } else { 0 };
    let _buffers = budget::reserve(busy_workers * WORKER_BYTES + fetched)?;
    let queue = Arc::new(Queue {
        tenant: tasks.first().map(|task| task.stream.tenant.clone()).unwrap_or_default(),
        tasks: Mutex::new(tasks.into()),
        warnings: Mutex::default(),
        ahead: tokio::sync::Mutex::default(),
        cancellation: Cancellation::default(),
    });
    let _cancel = CancelOnDrop(queue.cancellation.clone());

    let workers = locals.into_iter().map(|local| async {
        let done = match is_remote {
            true => remote::run(exec, packs, job, &queue, local).await,
            false => run_local(exec, packs, job, &queue, local).await,
        };
        // The query has failed, so the other workers stop too.
        done.inspect_err(|_| queue.tasks.lock().expect(POISON).clear())
    });
    let done: Result<Vec<_>, QueryError> = join_all(workers).await.into_iter().collect();
    let found = std::mem::take(&mut *queue.warnings.lock().expect(POISON));
    found.into_texts().into_iter().for_each(|text| warnings.add(text));
    done
}

/// The bytes of data from a remote chunk store that this many workers hold together.
fn fetched_bytes<J: Job>(job: &J, tasks: &[ScanTask], workers: usize) -> usize {
    let sizes = tasks.iter().map(|task| task.block_bytes() as usize);
    let (total, largest) = sizes.fold((0, 0), |(total, largest), bytes| (total + bytes, bytes.max(largest)));
    let each = if job.reading() == Reading::UntilEnough { largest } else { FETCH_BYTES };
    if job.reads_text() { total.min(workers * each) } else { 0 }
}

/// Reserves the memory that a task needs beyond the worker's own buffers: its compressed blocks, and one decompressed
/// block of each part, since parts that overlap in time are merged.
pub(crate) fn reserve_blocks(task: &ScanTask) -> Result<Reservation, MemoryExhausted> {
    /// Timestamp and line offset of a decompressed entry.
    const ENTRY_BYTES: usize = 16;
    let of_part = |(source, range): &(Source, std::ops::Range<usize>)| match source {
        Source::Packed(chunk) => {
            let blocks = chunk.chunk.blocks.get(range.clone()).unwrap_or_default().iter();
            let open =
                blocks.clone().map(|block| block.text_bytes as usize + block.entries as usize * ENTRY_BYTES);
            blocks.map(|block| block.member_bytes as usize).sum::<usize>() + open.max().unwrap_or(0)
        }
        Source::Sealed(block) => block.text_bytes() as usize + block.header().entries as usize * ENTRY_BYTES,
        Source::Open(block) => block.text_bytes() + block.entries() * ENTRY_BYTES,
    };
    match task.parts.iter().map(of_part).sum::<usize>().saturating_sub(WORKER_BYTES) {
        0 => Ok(Reservation::default()),
        bytes => budget::reserve(bytes),
    }
}

impl Queue {
    pub(crate) fn next<J: Job>(&self, job: &J) -> Option<ScanTask> {
        let mut tasks = self.tasks.lock().expect(POISON);
        let done = tasks.front().is_none_or(|task| job.is_done_before(task));
        if done {
            tasks.clear();
        }
        tasks.pop_front()
    }

    fn is_empty(&self) -> bool {
        self.tasks.lock().expect(POISON).is_empty()
    }

    /// Takes the next task if it satisfies the predicate.
    pub(crate) fn next_if(&self, wanted: impl FnOnce(&ScanTask) -> bool) -> Option<ScanTask> {
        let mut tasks = self.tasks.lock().expect(POISON);
        if tasks.front().is_some_and(wanted) { tasks.pop_front() } else { None }
    }

    /// Returns copies of up to `most` upcoming single-chunk tasks of a pack, and leaves them in the queue.
    pub(crate) fn next_of(&self, pack: PackId, most: usize) -> Vec<ScanTask> {
        let tasks = self.tasks.lock().expect(POISON);
        let is_of_it = |task: &&ScanTask| task.chunk().is_some_and(|chunk| chunk.pack == pack);
        tasks.iter().take(4 * most).filter(is_of_it).take(most).cloned().collect()
    }

    pub(crate) fn warn(&self, unreadable: Unreadable) {
        self.warnings.lock().expect(POISON).add(unreadable.0);
    }
}

async fn run_local<J: Job>(
    exec: &Exec,
    packs: &Arc<Packs>,
    job: &Arc<J>,
    queue: &Arc<Queue>,
    mut local: J::Local,
) -> Result<J::Local, QueryError> {
    while !queue.is_empty() {
        let (packs, job, queue) = (packs.clone(), job.clone(), queue.clone());
        local = exec
            .run_scan(&queue.tenant.clone(), move || {
                queue.cancellation.run(|| turn(&packs, &*job, &queue, local))
            })
            .await?;
    }
    Ok(local)
}

fn turn<J: Job>(packs: &Packs, job: &J, queue: &Queue, mut local: J::Local) -> Result<J::Local, QueryError> {
    let scanner: &Scanner = J::scanner(&mut local);
    let (text_bytes, lines) = (scanner.stats.text_bytes, scanner.lines_read());
    for _ in 0..TASKS_PER_TURN {
        let scanner: &Scanner = J::scanner(&mut local);
        if scanner.stats.text_bytes - text_bytes > TURN_TEXT_BYTES
            || scanner.lines_read() > lines + TURN_LINES
        {
            break;
        }
        let Some(mut task) = queue.next(job) else { break };
        if is_cached(job, &task, &mut local)? || !leave_out(packs, job, &mut task, None, &mut local) {
            continue;
        }
        let fetched = vec![None; task.parts.len()];
        process_task(packs, job, queue, (task, fetched), &mut local)?;
    }
    Ok(local)
}

/// Scans what is readable of a task, and warns about the rest.
pub(super) fn process_task<J: Job>(
    packs: &Packs,
    job: &J,
    queue: &Queue,
    (mut task, mut fetched): (ScanTask, Fetched),
    local: &mut J::Local,
) -> Result<(), QueryError> {
    if is_cancelled() {
        // The query is gone, so the error only ends the turn.
        return Err(QueryError::TimedOut);
    }

    for unreadable in readable_parts::retain(packs, &mut task, &mut fetched) {
        queue.warn(unreadable);
    }

    if job.reading() != Reading::UntilEnough {
        spared::learn(packs, &task, &fetched);
    }
    if !task.parts.is_empty()
        && let Err(unreadable) = job.process(packs, &task, &fetched, local)?
    {
        queue.warn(unreadable);
    }
    Ok(())
}

/// Completes a task from local caches if possible, and returns whether it did.
pub(crate) fn is_cached<J: Job>(job: &J, task: &ScanTask, local: &mut J::Local) -> Result<bool, QueryError> {
    let is_done = job.uses_caches() && job.process_cached(task, local)?;
    J::scanner(local).stats.chunks += if is_done { task.chunks().count() as u64 } else { 0 };
    Ok(is_done)
}

/// Whether Bloom filters can exclude any chunks for this job.
pub(crate) fn uses_bloom_filters<J: Job>(job: &J) -> bool {
    job.filter().has_demands() || job.parsed_labels().iter().any(|label| label.text.has_demands())
}

/// Removes the chunks that Bloom filters exclude from a task. Returns whether anything is left.
pub(crate) fn leave_out<J: Job>(
    packs: &Packs,
    job: &J,
    task: &mut ScanTask,
    fetched: Option<&ChunkSource>,
    local: &mut J::Local,
) -> bool {
    let stats = &mut J::scanner(local).stats;
    stats.chunks += task.chunks().count() as u64;
    if uses_bloom_filters(job) {
        stats.chunks_skipped += task.leave_out(packs, (job.filter(), job.parsed_labels()), fetched);
    }
    !task.parts.is_empty()
}
