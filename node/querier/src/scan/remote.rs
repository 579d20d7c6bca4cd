//! Runs scan tasks whose packs are in an object store, and combines adjacent ranges of a pack into one
//! request.
//!
//! A request takes longer than scanning the data that it returns. Consecutive tasks of one pack are therefore
//! batched: one request fetches their Bloom filters, and then the chunks that may match are fetched. A query
//! with a line limit batches only the filters and fetches chunks task by task, because most prefetched text
//! would be wasted.

use std::sync::Arc;

use futures_util::future::join_all;
use grapevine_base::runtime::exec::Exec;

use super::executor::{Job, Queue, Reading, is_cached, leave_out, process_task, uses_bloom_filters};
use super::packs::{ChunkSource, Packs, Wanted};
use super::readable_parts;
use super::scan_task::{Fetched, ScanTask, Unreadable, unfetched};
use super::stream_parts::PackedChunk;
use crate::response::error::QueryError;

/// The maximum number of tasks in a batch. Larger batches save filter requests, but leave less for other workers.
const TASKS_MAX: usize = 64;
/// The maximum bytes of blocks in one fetch, and so the memory that each worker of a query may hold.
const BLOCK_BYTES_MAX: u64 = 2 << 20;

/// Runs tasks from the queue until it is empty.
///
/// # Errors
/// An error that ends the query.
pub(crate) async fn run<J: Job>(
    exec: &Exec,
    packs: &Arc<Packs>,
    job: &Arc<J>,
    queue: &Arc<Queue>,
    mut local: J::Local,
) -> Result<J::Local, QueryError> {
    loop {
        let one_by_one = job.reading() == Reading::UntilEnough;
        let mut batch = match one_by_one {
            true => queue.next(&**job).into_iter().collect(),
            false => queue.next_batch(&**job),
        };
        if batch.is_empty() {
            return Ok(local);
        }
        if job.uses_caches() {
            (batch, local) = uncached(exec, queue, job, batch, local).await?;
        }
        let Some(first) = batch.first() else { continue };
        if one_by_one && uses_bloom_filters(&**job) {
            prefetch_filters(packs, queue, first).await;
        }
        prune_chunks(packs, &**job, &mut batch, &mut local).await;
        while !batch.is_empty() {
            let rest = batch.split_off(batch_len(&**job, &batch));
            let mut tasks = std::mem::replace(&mut batch, rest);
            if tasks.iter().all(|task| job.is_done_before(task)) {
                continue;
            }
            let fetched = fetch(packs, &**job, queue, &mut tasks).await;
            local = process(exec, packs, job, queue, tasks, fetched, local).await?;
        }
    }
}

/// Completes the tasks that need no request because their columns or results are cached, and returns the others.
async fn uncached<J: Job>(
    exec: &Exec,
    queue: &Queue,
    job: &Arc<J>,
    batch: Vec<ScanTask>,
    mut local: J::Local,
) -> Result<(Vec<ScanTask>, J::Local), QueryError> {
    let cancellation = queue.cancellation.clone();
    let job = job.clone();
    let sift = move || {
        let mut rest = Vec::new();
        for task in batch {
            if !is_cached(&*job, &task, &mut local)? {
                rest.push(task);
            }
        }
        Ok((rest, local))
    };
    exec.run_scan(&queue.tenant, move || cancellation.run(sift)).await
}

/// Prefetches the Bloom filters of a task and the following tasks in one request. A filter that cannot be fetched is
/// requested again when its task runs.
async fn prefetch_filters(packs: &Packs, queue: &Queue, task: &ScanTask) {
    let Some(chunk) = task.chunk() else { return };
    // A worker that waits for the lock then finds the filter in the cache.
    let _turn = queue.ahead.lock().await;
    if packs.knows_filter(chunk) {
        return;
    }
    let next = queue.next_of(chunk.pack, TASKS_MAX);
    let chunks: Vec<&PackedChunk> =
        [chunk].into_iter().chain(next.iter().filter_map(ScanTask::chunk)).collect();
    let Ok(filters) = packs.fetch_filters(&chunks).await else { return };
    cache_filters(packs, chunks, filters);
}

/// Prefetches the Bloom filters of overlapping chunks. They are in different packs, so the requests run concurrently.
async fn prefetch_overlapping_filters(packs: &Packs, task: &ScanTask) {
    let fetch = |chunk| async move { (chunk, packs.fetch_filters(&[chunk]).await) };
    let fetches: Vec<_> = task.chunks().map(fetch).collect();
    for (chunk, filters) in join_all(fetches).await {
        cache_filters(packs, vec![chunk], filters.unwrap_or_default());
    }
}

fn cache_filters(packs: &Packs, chunks: Vec<&PackedChunk>, filters: Vec<Option<ChunkSource>>) {
    for (chunk, filter) in chunks.into_iter().zip(filters) {
        if let Err(error) = packs.filter_from(chunk, || filter) {
            tracing::debug!(%error, "failed to read a Bloom filter");
        }
    }
}

/// The number of leading tasks to fetch and scan together. It is at least one.
fn batch_len<J: Job>(job: &J, batch: &[ScanTask]) -> usize {
    let wants_text = job.reads_text();
    let mut bytes = 0;
    let fits = |task: &&ScanTask| {
        bytes += if wants_text { task.block_bytes() } else { 0 };
        bytes <= BLOCK_BYTES_MAX
    };
    batch.iter().take_while(fits).count().max(1)
}

/// Removes the chunks that Bloom filters exclude. A filter that cannot be fetched excludes nothing.
async fn prune_chunks<J: Job>(packs: &Packs, job: &J, batch: &mut Vec<ScanTask>, local: &mut J::Local) {
    let wanted = uses_bloom_filters(job);
    if wanted
        && let [task] = &batch[..]
        && task.chunk().is_none()
    {
        prefetch_overlapping_filters(packs, task).await;
    }
    let chunks: Vec<&PackedChunk> = batch.iter().filter_map(ScanTask::chunk).collect();
    let filters = match wanted && chunks.len() == batch.len() {
        true => packs.fetch_filters(&chunks).await.unwrap_or_else(|why| {
            tracing::warn!(why, "failed to fetch Bloom filters");
            Vec::new()
        }),
        false => Vec::new(),
    };
    let mut filters = filters.into_iter();
    batch.retain_mut(|task| leave_out(packs, job, task, filters.next().flatten().as_ref(), local));
}

/// Fetches the data that each task needs and that is not available locally.
async fn fetch<J: Job>(
    packs: &Packs,
    job: &J,
    queue: &Queue,
    tasks: &mut [ScanTask],
) -> Vec<Result<Fetched, Unreadable>> {
    let wants_text = |task: &ScanTask| job.reads_text() || !task.is_run();
    if let [task] = tasks {
        let text = wants_text(task);
        let (fetched, warnings) = readable_parts::fetch(packs, task, text).await;
        warnings.into_iter().for_each(|unreadable| queue.warn(unreadable));
        return vec![Ok(fetched)];
    }

    let wanted: Vec<(&PackedChunk, Wanted)> = tasks
        .iter()
        .filter_map(|task| {
            let (chunk, blocks) = task.chunk_blocks()?;
            Some((chunk, Wanted { blocks, text: wants_text(task) }))
        })
        .collect();
    if wanted.first().is_some_and(|(chunk, _)| !packs.needs_fetch(chunk)) {
        return tasks.iter().map(|_| Ok(vec![None])).collect();
    }
    match packs.fetch_chunks(&wanted).await {
        Ok(sources) => sources.into_iter().map(|source: ChunkSource| Ok(vec![Some(source)])).collect(),
        Err(why) => wanted.iter().map(|(chunk, _)| Err(unfetched(packs, chunk, &why))).collect(),
    }
}

async fn process<J: Job>(
    exec: &Exec,
    packs: &Arc<Packs>,
    job: &Arc<J>,
    queue: &Arc<Queue>,
    tasks: Vec<ScanTask>,
    fetched: Vec<Result<Fetched, Unreadable>>,
    mut local: J::Local,
) -> Result<J::Local, QueryError> {
    let tenant = &queue.tenant;
    let cancellation = queue.cancellation.clone();
    let (packs, job, queue) = (packs.clone(), job.clone(), queue.clone());
    let read = move || {
        for (task, fetched) in tasks.into_iter().zip(fetched) {
            match fetched {
                Ok(fetched) => process_task(&packs, &*job, &queue, (task, fetched), &mut local)?,
                Err(unreadable) => queue.warn(unreadable),
            }
        }
        Ok(local)
    };
    exec.run_scan(tenant, move || cancellation.run(read)).await
}

impl Queue {
    /// Takes consecutive tasks of one pack. The batch is empty if no needed task is left.
    fn next_batch<J: Job>(&self, job: &J) -> Vec<ScanTask> {
        let mut batch: Vec<ScanTask> = self.next(job).into_iter().collect();
        let Some(pack) = batch.first().and_then(ScanTask::chunk).map(|chunk| chunk.pack) else {
            return batch;
        };
        let fits = |task: &ScanTask, count: usize| {
            let is_of_it = task.chunk().is_some_and(|chunk| chunk.pack == pack);
            is_of_it && count < TASKS_MAX && !job.is_done_before(task)
        };
        while let Some(task) = self.next_if(|task| fits(task, batch.len())) {
            batch.push(task);
        }
        batch
    }
}
