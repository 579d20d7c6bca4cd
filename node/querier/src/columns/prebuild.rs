//! Builds the common columns of a new pack before a query needs them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_ingest::ingester::Ingester;
use grapevine_logql::pipeline::Options;
use grapevine_macros::compile_once;
use grapevine_storage::columns::{ColumnKey, StripeWriter};
use grapevine_storage::index::{DayIndex, IndexError, PackId, PackRecord, Snapshot, TimeRange};
use grapevine_storage::scan::LineFilter;

use super::bundles::Bundles;
use super::cache::{ColumnCache, is_low_volume, is_worth_prebuilding};
use super::error_summaries::{ALL_TIME, ErrorScan};
use super::records::{BUNDLES, FORMER_BUNDLES, SUMMARY};
use super::tables::build::{ReadJob, TableBuilder};
use super::tables::{Batch, TableJob, TableTask, TableUse, read_tables};
use super::worker::ColumnWorker;
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::QueryError;
use crate::response::warnings::Warnings;
use crate::scan::Scanner;
use crate::scan::cancellation::is_cancelled;
use crate::scan::executor::{Job, drive};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, TaskStream, Unreadable};
use crate::scan::stream_parts::PackedChunk;
use crate::select::Collector;

/// The bytes of blocks in one step.
const STEP_BYTES: u64 = 4 << 20;

/// Builds columns ahead.
#[derive(Clone, Debug)]
pub struct ColumnPrebuilder {
    pub(crate) exec: Exec,
    pub packs: Arc<Packs>,
    pub cache: Arc<ColumnCache>,
    pub(crate) limits: Arc<TenantLimits>,
    pub(crate) ingester: Arc<Ingester>,
}

/// The remaining work for one pack.
#[derive(Debug)]
pub struct PackColumns {
    tenant: Arc<str>,
    job: Arc<BuildJob>,
    /// The next one is last.
    tasks: Vec<ScanTask>,
    table: Option<Box<TableBuilder>>,
    /// The summaries of errors are derived from the bundles, so they have a second pass over all tasks.
    errors: Arc<ErrorJob>,
    error_tasks: Vec<ScanTask>,
    /// Whether those still include the low-volume chunks that need no summaries.
    has_unread_table: bool,
}

impl ColumnPrebuilder {
    /// Lists the work for the chunks of a pack that this node serves.
    ///
    /// # Errors
    /// The index cannot be read.
    #[compile_once]
    pub async fn plan(
        &self,
        day: Arc<DayIndex>,
        pack: PackId,
        record: PackRecord,
    ) -> Result<PackColumns, IndexError> {
        let options = Options { levels: self.limits.of(&record.tenant).level_sources(), now: 0 };
        let cache = self.cache.clone();
        let packs = self.packs.clone();
        let plan = move || {
            // They usually do not exist, and are otherwise deleted with the pack.
            for bundle in *FORMER_BUNDLES {
                day.columns().remove(pack, bundle).ok();
            }

            let filter = LineFilter::new(&[]).expect("an empty filter is valid");
            let writer = Mutex::new(StripeWriter::new(day.columns().clone(), pack, *BUNDLES, record.chunks));
            let by_tenant = [(record.tenant.as_str().into(), options.clone())].into();
            let errors = ErrorJob { scan: ErrorScan::of_all(&cache, OptionsOf { by_tenant }), packs };
            let job = BuildJob { cache, pack, bundles: Bundles::default(), writer, options, filter };

            let record = Arc::new(record);
            let mut tasks = day.read(|snapshot| tasks_of(snapshot, pack, &record))?;
            sort_for_steps(&mut tasks);
            let error_tasks: Vec<ScanTask> = tasks.clone();

            let low_volume: Vec<ScanTask> =
                tasks.extract_if(.., |task| task.chunk().is_some_and(is_low_volume)).collect();
            let has_unread_table: bool = !low_volume.is_empty();
            let table = TableBuilder::new(
                (day.columns(), &job.cache, &errors.packs),
                low_volume,
                job.options.clone(),
            );
            Ok(PackColumns {
                tenant: record.tenant.as_str().into(),
                job: Arc::new(job),
                tasks,
                table: table.map(Box::new),
                errors: Arc::new(errors),
                error_tasks,
                has_unread_table,
            })
        };
        self.exec.run(Lane::Disk, plan).await
    }

    /// Builds the columns of some chunks, and returns the bytes that it has read, or `None` if none is left. An
    /// unreadable chunk is reported for repair and skipped.
    ///
    /// # Errors
    /// As for a query.
    #[compile_once]
    pub async fn step(&self, pack: &mut PackColumns) -> Result<Option<u64>, QueryError> {
        if let Some(table) = pack.table.take() {
            return self.add_to_table(table, pack).await.map(Some);
        }
        if pack.tasks.is_empty() {
            return self.summarize_errors(pack).await;
        }

        let bytes: u64 = self.run(&pack.job, next_tasks(&mut pack.tasks)).await?;
        if pack.tasks.is_empty() {
            let job = pack.job.clone();
            self.exec
                .run(Lane::Disk, move || job.cache.write_bundles(job.pack, || lock(&job.writer).flush()))
                .await;
        }
        Ok(Some(bytes))
    }

    async fn add_to_table(
        &self,
        mut table: Box<TableBuilder>,
        pack: &mut PackColumns,
    ) -> Result<u64, QueryError> {
        let job = Arc::new(ReadJob(pack.job.filter.clone()));
        let workers = vec![(Scanner::new(), Vec::new())];
        let mut done =
            drive(&self.exec, &self.packs, &job, table.next_tasks(), workers, &mut Warnings::default())
                .await?;
        let (scanner, members) = done.pop().expect("the executor returns every worker");

        let cache: Arc<ColumnCache> = self.cache.clone();
        pack.table = self.exec.run_scan(&pack.tenant, move || table.add(&cache, members)).await;
        Ok(scanner.stats.compressed_bytes)
    }

    /// Low-volume chunks need no summaries if their table decides their errors.
    async fn summarize_errors(&self, pack: &mut PackColumns) -> Result<Option<u64>, QueryError> {
        if std::mem::take(&mut pack.has_unread_table) {
            let tasks: Vec<ScanTask> = std::mem::take(&mut pack.error_tasks);
            let mut batch = Batch::new(pack.errors.table_use(), &self.cache, &self.packs);
            let group = move || {
                tasks.into_iter().for_each(|task| batch.add(task));
                batch
            };
            let batch: Batch = self.exec.run(Lane::Disk, group).await;
            let workers = vec![(Scanner::new(), ColumnWorker::new(0))];

            pack.error_tasks = read_tables(&self.exec, &self.packs, &pack.errors, batch, workers).await?.0;
            sort_for_steps(&mut pack.error_tasks);
        }

        match next_tasks(&mut pack.error_tasks) {
            tasks if tasks.is_empty() => Ok(None),
            tasks => self.run(&pack.errors, tasks).await.map(Some),
        }
    }

    /// Returns the bytes that a job has read.
    async fn run(
        &self,
        job: &Arc<impl Job<Local = (Scanner, ColumnWorker)>>,
        tasks: Vec<ScanTask>,
    ) -> Result<u64, QueryError> {
        let worker = (Scanner::new(), ColumnWorker::new(0));
        let done = drive(&self.exec, &self.packs, job, tasks, vec![worker], &mut Warnings::default()).await?;

        Ok(done.iter().map(|(scanner, _)| scanner.stats.compressed_bytes).sum())
    }
}

/// Makes [`next_tasks`] return the chunks of a pack in their stored order.
fn sort_for_steps(tasks: &mut [ScanTask]) {
    tasks.sort_by_key(|task| Reverse(task.chunk().map(|chunk| chunk.chunk.number)));
}

/// Removes the tasks of the next step.
fn next_tasks(remaining: &mut Vec<ScanTask>) -> Vec<ScanTask> {
    let (mut tasks, mut bytes) = (Vec::new(), 0_u64);

    while bytes < STEP_BYTES
        && let Some(task) = remaining.pop()
    {
        bytes += task.block_bytes();
        tasks.push(task);
    }
    tasks
}

fn tasks_of(day: &Snapshot<'_>, pack: PackId, record: &Arc<PackRecord>) -> Result<Vec<ScanTask>, IndexError> {
    let (tenant, range) = (
        Arc::<str>::from(record.tenant.as_str()),
        TimeRange { first: record.first_ts, last: record.last_ts },
    );
    let mut tasks: Vec<ScanTask> = Vec::new();
    for id in day.places(pack)?.into_iter().map(|(id, _)| id).collect::<BTreeSet<_>>() {
        let Some(stream) = day.stream(&tenant, id)? else { continue };
        let stream = Arc::new(TaskStream::new(tenant.clone(), id, stream.labels));

        let own = day.chunks_of(&tenant, id, range)?.into_iter().filter(|chunk| chunk.pack == pack);
        let own =
            own.map(|chunk| PackedChunk { chunk, pack, record: record.clone() }).filter(is_worth_prebuilding);
        tasks.extend(own.filter_map(|chunk| ScanTask::of_chunk(&stream, chunk, ALL_TIME)));
    }
    Ok(tasks)
}

#[derive(Debug)]
struct BuildJob {
    cache: Arc<ColumnCache>,
    pack: PackId,
    bundles: Bundles,
    writer: Mutex<StripeWriter>,
    options: Options,
    filter: LineFilter,
}

impl BuildJob {
    fn lacks_bundles(&self, task: &ScanTask) -> bool {
        self.cache.accepts_prebuilt(task) && self.bundles.of(&self.cache, task).is_none()
    }

    fn has_summaries(&self, worker: &mut ColumnWorker, task: &ScanTask, key: ColumnKey) -> bool {
        task.chunk_blocks().is_some_and(|blocks| worker.summaries(&self.cache, key, blocks).is_some())
    }
}

impl Job for BuildJob {
    type Local = (Scanner, ColumnWorker);

    fn filter(&self) -> &LineFilter {
        &self.filter
    }

    fn scanner((scanner, _): &mut Self::Local) -> &mut Scanner {
        scanner
    }

    fn uses_caches(&self) -> bool {
        true
    }

    fn process_cached(&self, task: &ScanTask, (_, worker): &mut Self::Local) -> Result<bool, QueryError> {
        let is_built = !self.lacks_bundles(task) && self.has_summaries(worker, task, *SUMMARY);

        Ok(is_built || !self.cache.accepts_prebuilt(task))
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, worker): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let built =
            worker.build_bundles(&self.cache, (packs, task, fetched), &self.options, &mut scanner.stats);

        Ok(built.map(|(bundles, mut summaries)| {
            // Eviction deletes the bundles first, and any file can be damaged.
            for records in &mut summaries {
                records.retain(|(key, _)| !self.has_summaries(worker, task, *key));
            }
            worker.store(&self.cache, task, &summaries);

            let is_wanted = !is_cancelled() && self.lacks_bundles(task);
            if let Some(chunk) = task.chunk().filter(|_| is_wanted) {
                self.cache.write_bundles(self.pack, || lock(&self.writer).add(chunk.chunk.number, bundles));
            }
        }))
    }
}

#[derive(Debug)]
struct ErrorJob {
    scan: ErrorScan,
    packs: Arc<Packs>,
}

impl Job for ErrorJob {
    type Local = (Scanner, ColumnWorker);

    fn filter(&self) -> &LineFilter {
        self.scan.filter()
    }

    fn scanner((scanner, _): &mut Self::Local) -> &mut Scanner {
        scanner
    }

    fn uses_caches(&self) -> bool {
        true
    }

    fn process_cached(
        &self,
        task: &ScanTask,
        (scanner, worker): &mut Self::Local,
    ) -> Result<bool, QueryError> {
        Ok(!self.scan.lacks_summaries(task, worker)
            || self.scan.build_from_bundles(&self.packs, task, scanner, worker))
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, worker): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        Ok(self.scan.build((packs, task, fetched), self.scan.fingerprint(task), scanner, worker)?.map(drop))
    }
}

impl TableJob for ErrorJob {
    fn table_use(&self) -> TableUse {
        TableUse::IfBuilt
    }

    fn read_table(
        &self,
        packs: &Packs,
        table: TableTask,
        (scanner, worker): &mut Self::Local,
    ) -> Result<Vec<ScanTask>, QueryError> {
        self.scan.read_table((packs, table), scanner, worker, &mut |_, _| {})
    }
}
