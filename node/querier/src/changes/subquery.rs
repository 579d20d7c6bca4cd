//! The subquery of a comparison: one pass over one period on one shard.

use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::scan::{LineFilter, ParsedLabel};

use super::counter::Counter;
use super::counts::{HISTORY_PERIODS_MAX, Period};
use super::naming::{marked, unmarked};
use super::table::{Source, SourceCounts, Table};
use crate::columns::ColumnWorker;
use crate::columns::rows::{RowScan, WantedFields};
use crate::formats::rewrite::{checked_text, without_formats};
use crate::request::memory::reserve_compiled;
use crate::request::pipeline_options::OptionsOf;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::executor::{Job, Reading, drive};
use crate::scan::packs::Packs;
use crate::scan::{Scanner, Span};
use crate::select::scan_task::{Fetched, ScanTask, Unreadable};
use crate::sites::subquery::SiteSubquery;
use crate::subquery::selectors::{invalid, log_of};
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};
use crate::{Querier, QueryContext};

/// The memory of one table, which is enough for about 100,000 pairs of a source and a message.
pub(super) const TABLE_BYTES_MAX: usize = 40 << 20;

/// Between nodes, this precedes the name of a derived service.
const DERIVED: char = '\0';

/// What a pass counts for each source. Each includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Detail {
    Lines,
    Messages,
    Fields,
}

/// What a pass counts.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Pass {
    pub(super) period: Period,
    /// The number of intervals of the period.
    pub(super) buckets: usize,
    pub(super) detail: Detail,
    pub(super) table_bytes: usize,
    /// The pass warns about streams whose lines of this time have expired.
    pub(super) baseline_start: Option<i64>,
}

#[derive(Clone, Debug)]
pub(crate) struct ChangeSubquery {
    pub(super) log: LogExpr,
    pub(super) pass: Pass,
}

/// The result of a pass.
#[derive(Debug)]
pub(crate) struct PassResult {
    pub(super) table: Table,
    memory: Reservation,
}

impl PassResult {
    fn new(pass: &Pass) -> Self {
        PassResult { table: Table::new(pass.table_bytes, pass.buckets), memory: budget::reservation() }
    }

    fn reserve(&mut self) -> Result<(), MemoryExhausted> {
        self.memory.resize(self.table.bytes())
    }

    fn add_table(&mut self, table: Table) -> Result<(), MemoryExhausted> {
        self.table.derived.extend(table.derived);
        self.add(table.sources)
    }

    fn add(
        &mut self,
        parts: impl IntoIterator<Item = (Source, SourceCounts)>,
    ) -> Result<(), MemoryExhausted> {
        parts.into_iter().try_for_each(|(source, counts)| {
            self.table.merge(&source, counts);
            self.reserve()
        })
    }
}

impl ChangeSubquery {
    pub(crate) fn of_wire((query, mut pass): (String, Pass)) -> Result<Self, Refusal> {
        if !(1..=HISTORY_PERIODS_MAX).contains(&pass.buckets) {
            return Err(invalid(&format!("a period must have 1 to {HISTORY_PERIODS_MAX} intervals")));
        }

        pass.table_bytes = pass.table_bytes.min(TABLE_BYTES_MAX);
        Ok(ChangeSubquery { log: unmarked(log_of(&query)?)?, pass })
    }

    fn span(&self) -> Span {
        Span { first: self.pass.period.start, last: self.pass.period.end.saturating_sub(1), forward: true }
    }

    fn compile(&self, querier: &Querier, options: OptionsOf) -> Result<PassJob, QueryError> {
        let memory = reserve_compiled(&self.log.to_string())?;
        let scan = RowScan::new(
            &self.log.stages,
            self.span(),
            &querier.columns,
            options,
            if self.pass.detail == Detail::Fields { WantedFields::All } else { WantedFields::Only(&[]) },
        )?;

        Ok(PassJob { scan, pass: self.pass, _memory: memory })
    }

    /// Only the node that stores a stream knows its retention, which can differ between streams and between sites.
    fn has_expired_baseline(&self, querier: &Querier, tasks: &[ScanTask], now: i64) -> bool {
        let retention = querier.deletes.retention();

        self.pass.baseline_start.map(Day::of).is_some_and(|day| {
            tasks.iter().any(|task| retention.is_expired(&task.stream.tenant, &task.stream.labels, day, now))
        })
    }
}

impl Subquery for ChangeSubquery {
    const METHOD: Method = methods::COUNT_MESSAGES;
    type Wire = (String, Pass);
    type Found = PassResult;
    type Item = Vec<(Source, SourceCounts)>;

    fn wire(&self) -> Self::Wire {
        (marked(&self.log), self.pass)
    }

    fn range(&self) -> TimeRange {
        self.span().range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some(self.log.clone())
    }

    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        checked_text(&Expr::Log(log.clone()))?;
        Ok(ChangeSubquery { log, pass: self.pass })
    }

    fn nothing(&self, _: &QueryContext) -> PassResult {
        PassResult::new(&self.pass)
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        notes: &mut QueryDiagnostics,
    ) -> Result<PassResult, QueryError> {
        let exec = &querier.env.exec;
        let subquery = self.clone();
        let options = OptionsOf::of_piece(context);
        let own = querier.clone();
        let job = Arc::new(exec.run(Lane::Scan, move || subquery.compile(&own, options)).await?);

        let share = exec.budget().query_bytes_max() / 4 / querier.worker_count();
        let pass = Pass { table_bytes: self.pass.table_bytes.min(share), ..self.pass };
        let mut workers =
            querier.workers(|| (Scanner::new(), querier.column_worker(), PassResult::new(&pass)));

        let mut batches = querier.choose(context, &self.log.selector, job.filter(), job.parsed_labels())?;
        while let Some(tasks) = batches.next(self.span(), notes).await? {
            if self.has_expired_baseline(querier, &tasks, context.now) {
                let text =
                    "the baseline is outside the retention period of some streams; their lines may seem new";
                notes.warnings.add(text.to_owned());
            }
            workers = drive(exec, &querier.packs, &job, tasks, workers, &mut notes.warnings).await?;
        }
        workers.iter().for_each(|(scanner, ..)| notes.stats.merge(&scanner.stats));

        let mut all = self.nothing(&context.asker);
        let merge = move || {
            workers.into_iter().try_for_each(|(.., part)| all.add_table(part.table))?;
            Ok(all)
        };
        exec.run(Lane::Scan, merge).await
    }

    fn items(found: PassResult) -> impl Iterator<Item = Self::Item> + Send {
        let PassResult { table, memory } = found;
        let parts = table.sources.into_iter().flat_map(move |(mut source, counts)| {
            if table.derived.contains(&source.service.name) {
                source.service.name.insert(0, DERIVED);
            }
            counts.split().map(move |part| (source.clone(), part))
        });

        runs(parts, move |(source, counts)| {
            let _reserved = &memory;
            source.bytes() + counts.bytes()
        })
    }

    fn take(&self, mut item: Self::Item, into: &mut PassResult) -> Result<Taken, QueryError> {
        if !item.iter().all(|(source, counts)| source.is_valid() && counts.is_valid(self.pass.buckets)) {
            return Ok(Taken::Unfit("a comparison has an invalid name, message or count".to_owned()));
        }

        for name in item.iter_mut().map(|(source, _)| &mut source.service.name) {
            if name.starts_with(DERIVED) {
                name.remove(0);
                into.table.derived.insert(name.clone());
            }
        }

        into.add(item)?;
        Ok(Taken::More)
    }

    fn merge(&self, part: PassResult, into: &mut PassResult) -> Result<(), QueryError> {
        Ok(into.add_table(part.table)?)
    }
}

impl SiteSubquery for ChangeSubquery {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.log.selector)
    }

    fn text(&self) -> String {
        without_formats(&self.log).to_string()
    }

    fn is_from(&self, site: &str, found: &PassResult) -> bool {
        found.table.sources.keys().all(|source| source.service.site == site)
    }
}

struct PassJob {
    scan: RowScan,
    pass: Pass,
    _memory: Reservation,
}

impl Job for PassJob {
    type Local = (Scanner, ColumnWorker, PassResult);

    fn filter(&self) -> &LineFilter {
        &self.scan.filter
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        &self.scan.parsed_labels
    }

    fn reads_text(&self) -> bool {
        true
    }

    fn reading(&self) -> Reading {
        Reading::AnyOrder
    }

    fn is_done_before(&self, _: &ScanTask) -> bool {
        false
    }

    fn scanner(local: &mut Self::Local) -> &mut Scanner {
        &mut local.0
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, columns, result): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let mut counter = Counter::new(self.pass, &labels);

        self.scan.read((packs, task, fetched), scanner, columns, &mut |rows| {
            counter.add(rows, &mut result.table);
            Ok(result.reserve()?)
        })
    }
}
