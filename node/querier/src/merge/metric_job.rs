//! The scan job of a metric query. For each task it takes the cheapest path: a table, summaries, a cached result, columns,
//! or the lines.

use std::sync::Arc;

use grapevine_base::pushdown::ParsedLabel;
use grapevine_logql::leaf_scan::Fate;
use grapevine_logql::plan::Leaf;
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::{BlockReader, FormatError};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::StreamId;

use super::disjoint::process_parts;
use super::metric_query::{LeafJob, LeafLocal};
use crate::columns::result_cache::{CachedResult, LeafResults};
use crate::columns::tables::{Members, MergedBlock, TableJob, TableTask, TableUse};
use crate::columns::{ColumnReport, ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::scan::Scanner;
use crate::scan::cancellation::is_cancelled;
use crate::scan::executor::{Job, reserve_blocks};
use crate::scan::known_streams::KnownStreams;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, TaskStream, Unreadable};
use crate::scan::stored_blocks::StoredBlock;

/// After this many results in a row were too large to cache, a worker stops recording them.
const OVERSIZED_MAX: u32 = 4;

/// The scan job of one leaf.
#[derive(Debug)]
pub(super) struct MetricJob {
    pub(super) leaf: Arc<Leaf>,
    /// Processes lines.
    pub(super) rows: Arc<LeafJob>,
    pub(super) columns: ColumnScan,
    pub(super) results: Option<LeafResults>,
    pub(super) needs_text: bool,
}

/// The state of one worker.
#[derive(Debug)]
pub(super) struct MetricWorker {
    pub(super) rows: LeafLocal,
    columns: ColumnWorker,
    fates: KnownStreams<Fate>,
    /// The number of tasks whose result came from the cache.
    cached_results: u64,
    oversized: u32,
}

impl MetricWorker {
    pub(super) fn new(rows: LeafLocal, columns: ColumnWorker) -> Self {
        MetricWorker { rows, columns, fates: KnownStreams::default(), cached_results: 0, oversized: 0 }
    }

    fn state(&mut self) -> ScanState<'_> {
        ScanState {
            columns: &mut self.columns,
            scanner: &mut self.rows.scanner,
            sums: Some(&mut self.rows.sums),
        }
    }
}

impl MetricJob {
    /// Whether the labels of a task's stream determine the series, so that its lines only have to be counted.
    fn is_settled(&self, task: &ScanTask) -> bool {
        self.leaf.hit_filters.is_some()
            && self.leaf.is_settled_by(&task.stream.labels.iter().collect::<Vec<_>>())
    }

    /// Whether a task is only counted, and its shapes cannot spare that the text.
    fn is_counted_directly(&self, task: &ScanTask) -> bool {
        self.is_settled(task) && !self.columns.has_deciding_shapes(task)
    }

    /// The result cache, unless the task only counts timestamps, which is as fast as a lookup.
    fn results_for(&self, task: &ScanTask) -> Option<&LeafResults> {
        self.results.as_ref().filter(|_| self.needs_text || !self.is_settled(task))
    }

    /// What the labels of a task's stream determine, for a leaf that reads no text.
    fn fate(
        &self,
        (id, task): (StreamId, &ScanTask),
        known: &mut KnownStreams<Fate>,
        sums: &mut Accumulator,
    ) -> Result<Fate, QueryError> {
        if let Some(fate) = known.get(id) {
            return Ok(fate);
        }

        let stream: &TaskStream = &task.stream;
        let labels: Vec<(&str, &str)> = stream.labels.iter().collect();
        Ok(known
            .insert(stream.id, self.rows.scan.settle(&labels, &self.rows.options.of(&stream.tenant), sums)?))
    }

    /// Counts a task from the index or from summaries, if those suffice. Returns whether it has.
    fn count_summaries(&self, task: &ScanTask, worker: &mut MetricWorker) -> Result<bool, QueryError> {
        let Some((chunk, blocks)) = task.chunk_blocks().filter(|_| task.is_run()) else { return Ok(false) };
        let fate: Fate = if self.rows.reads_text {
            Fate::Lines
        } else {
            self.fate((task.stream.id, task), &mut worker.fates, &mut worker.rows.sums)?
        };

        let blocks = &chunk.chunk.blocks[blocks];
        match fate {
            Fate::Lines => self.columns.count_levels(task, &mut worker.state()),
            Fate::Dropped => Ok(true),
            Fate::Series(series) if self.rows.are_within_intervals(blocks) => {
                self.rows.count_blocks(series, blocks, &mut worker.rows).map(|()| true)
            }
            Fate::Series(series) => self.columns.count_all(task, series, &mut worker.state()),
        }
    }

    /// Counts the members of a merged block whose labels determine their series.
    fn count_members(
        &self,
        (block, members): (&MergedBlock, &mut Members<'_>),
        known: &mut KnownStreams<Fate>,
        state: &mut ScanState<'_>,
    ) -> Result<(), QueryError> {
        let ScanState { scanner, sums: Some(sums), .. } = state else {
            unreachable!("a metric query has a result")
        };
        let parts = block.parts::<Option<SeriesId>>(members, |id, task| {
            Ok(match self.fate((id, task), known, sums)? {
                Fate::Lines => None,
                Fate::Dropped => Some(None),
                Fate::Series(series) => Some(Some(series)),
            })
        })?;
        let Some(all) = (!parts.is_empty()).then(|| block.timestamps()).flatten() else { return Ok(()) };

        for part in parts {
            if let Some(series) = part.class {
                let own: Option<Vec<i64>> = part.rows.map(|rows| rows.iter().map(|row| all[*row]).collect());
                let counted = self.rows.count(sums, series, scanner, |scanner, edges, add| {
                    scanner.count_timestamps(own.as_ref().unwrap_or(&all), edges, add);
                    Ok(())
                });
                counted?.expect("nothing is read");
            }
            members.finish(&part.members, &mut scanner.stats);
        }
        Ok(())
    }

    /// Runs `scan`, and caches what it adds to the result if it reports that the task is complete and was not cancelled.
    fn recorded<T>(
        &self,
        task: &ScanTask,
        worker: &mut MetricWorker,
        scan: impl FnOnce(&mut MetricWorker) -> Result<(T, bool), QueryError>,
    ) -> Result<T, QueryError> {
        worker.rows.sums.set_origin(task.stream.id.token());
        let results = self.results_for(task).filter(|_| worker.oversized < OVERSIZED_MAX);
        let Some((results, key)) =
            results.and_then(|results| Some((results, results.key(task, worker.rows.sums.windows())?)))
        else {
            return Ok(scan(worker)?.0);
        };
        let passed_before = worker.rows.scanner.stats.lines_passed;
        worker.rows.sums.begin_fragment();
        let (scanned, is_complete) = scan(worker)?;
        match worker.rows.sums.end_fragment(task.first, results.fragment_bytes_max(task))? {
            _ if !is_complete || is_cancelled() => {}
            None => worker.oversized += 1,
            Some(fragment) => {
                worker.oversized = 0;
                let lines_passed = worker.rows.scanner.stats.lines_passed - passed_before;
                results.put(key, CachedResult { fragment, lines_passed });
            }
        }
        Ok(scanned)
    }

    /// Processes the lines of a task.
    fn by_rows(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        state: &mut ScanState<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let ScanState { scanner, sums: Some(sums), .. } = state else {
            unreachable!("a metric query has a result")
        };
        if self.needs_text || !task.is_sealed_run() || self.is_settled(task) {
            return self.rows.scan_task((packs, task, fetched), scanner, sums);
        }
        // The text was not fetched, and is not needed.
        let _blocks = reserve_blocks(task)?;
        let blocks = match task.stored_blocks(packs, fetched, false) {
            Ok(blocks) => blocks,
            Err(unreadable) => return Ok(Err(unreadable)),
        };
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let mut stream = self.rows.scan.stream(&labels, &self.rows.options.of(&task.stream.tenant));
        let (mut reader, mut timestamps) = (BlockReader::new(), Vec::new());
        for StoredBlock { header, column, .. } in &blocks {
            let mut decode = || -> Result<_, FormatError> {
                let column = Column::parse(column)?;
                reader.timestamps(header, &column, &mut timestamps)?;
                reader.metadata(header, &column)
            };
            let metadata = match decode() {
                Ok(metadata) => metadata,
                Err(error) => return Ok(Err(task.damaged(packs, error))),
            };
            let stats = &mut scanner.stats;
            (stats.blocks, stats.lines) = (stats.blocks + 1, stats.lines + u64::from(header.entries));
            stats.metadata_bytes += metadata.memory_bytes() as u64;
            let mut pairs = Vec::new();
            for (row, timestamp) in timestamps.iter().enumerate() {
                pairs.clear();
                pairs.extend(metadata.pairs(row));
                stats.lines_passed += u64::from(stream.add(sums, *timestamp, b"", &pairs)?);
            }
        }
        Ok(Ok(()))
    }

    /// The `explain` lines for the paths that the workers took.
    pub(super) fn explain(&self, workers: &[MetricWorker]) -> Vec<String> {
        let mut report = ColumnReport::default();
        workers.iter().for_each(|worker| report.merge(&worker.columns.report));
        let mut lines = self.columns.explain(&report);
        let cached: u64 = workers.iter().map(|worker| worker.cached_results).sum();
        lines.push(match self.results {
            Some(_) => format!("chunk sections with cached results: {cached}"),
            None => "cached results: none, because the cache is off or the query has a template".to_owned(),
        });
        lines
    }
}

impl Job for MetricJob {
    type Local = MetricWorker;

    fn filter(&self) -> &LineFilter {
        self.rows.filter()
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        self.rows.parsed_labels()
    }

    fn reads_text(&self) -> bool {
        self.needs_text
    }

    fn scanner(worker: &mut MetricWorker) -> &mut Scanner {
        &mut worker.rows.scanner
    }

    fn uses_caches(&self) -> bool {
        self.columns.is_planned() || self.results.is_some() || !self.rows.reads_text
    }

    fn process_cached(&self, task: &ScanTask, worker: &mut MetricWorker) -> Result<bool, QueryError> {
        if self.count_summaries(task, worker)? {
            return Ok(true);
        }

        let sums = &mut worker.rows.sums;
        if let Some(cached) =
            self.results_for(task).and_then(|results| results.get(results.key(task, sums.windows())?))
        {
            sums.add_fragment(task.first, &cached.fragment)?;
            worker.rows.scanner.stats.lines_passed += cached.lines_passed;
            worker.cached_results += 1;
            return Ok(true);
        }
        if !self.columns.is_planned() || self.is_counted_directly(task) {
            return Ok(false);
        }
        self.recorded(task, worker, |worker| {
            self.columns.scan_cached(task, &mut worker.state()).map(|is_done| (is_done, is_done))
        })
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        worker: &mut MetricWorker,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let only_counts = !self.needs_text && self.is_settled(task);
        if self.uses_caches()
            && !only_counts
            && let Some(scanned) = process_parts(self, (packs, task, fetched), worker)?
        {
            return Ok(scanned);
        }
        self.recorded(task, worker, |worker| {
            let by_rows =
                |task: &ScanTask, state: &mut ScanState<'_>| self.by_rows((packs, task, fetched), state);
            let scanned = match self.is_counted_directly(task) {
                true => by_rows(task, &mut worker.state())?,
                false => self.columns.scan(
                    (packs, task, fetched),
                    Some(self.rows.span),
                    &mut worker.state(),
                    &by_rows,
                )?,
            };
            let is_complete = scanned.is_ok();
            Ok((scanned, is_complete))
        })
    }
}

impl TableJob for MetricJob {
    fn table_use(&self) -> TableUse {
        match (self.columns.is_planned(), self.rows.reads_text) {
            (true, _) if self.columns.aggregates() && self.needs_text => TableUse::Always,
            (false, true) => TableUse::Never,
            _ => TableUse::IfBuilt,
        }
    }

    fn read_table(
        &self,
        _: &Packs,
        table: TableTask,
        worker: &mut MetricWorker,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let MetricWorker { rows: LeafLocal { scanner, sums }, columns, fates, .. } = worker;
        let mut state = ScanState { columns, scanner, sums: Some(sums) };

        self.columns.read_table(table, &mut state, &mut |block, members, state| match self.rows.reads_text {
            true => Ok(()),
            false => self.count_members((block, members), fates, state),
        })
    }
}
