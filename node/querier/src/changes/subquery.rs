//! The subquery of a comparison: one pass over one period on one shard.

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::Stage;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::Day;
use grapevine_storage::scan::{LineFilter, ParsedLabel};

use super::counter::{Buffers, Counter};
use super::counts::{HISTORY_PERIODS_MAX, Period};
use super::naming::unmarked;
use super::pass::{CountingPass, PassSubquery};
use super::table::{Source, SourceCounts, Table};
use super::vocabulary::is_comparable;
use crate::Querier;
use crate::columns::ColumnWorker;
use crate::columns::rows::{RowScan, WantedFields};
use crate::columns::tables::{Batch, TableJob, TableTask, TableUse};
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::QueryError;
use crate::scan::Scanner;
use crate::scan::executor::Job;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::subquery::selectors::{invalid, log_of};
use crate::subquery::{Taken, runs};

/// The memory of one table, which is enough for about 300,000 pairs of a source and a message.
pub(super) const TABLE_BYTES_MAX: usize = 160 << 20;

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

pub(crate) type ChangeSubquery = PassSubquery<Pass>;

/// The result of a pass.
#[derive(Debug)]
pub(crate) struct PassResult {
    pub(super) table: Table,
    memory: Reservation,
}

impl PassResult {
    fn reserve(&mut self) -> Result<(), MemoryExhausted> {
        self.memory.resize(self.table.bytes())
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
}

impl CountingPass for Pass {
    const METHOD: Method = methods::COUNT_MESSAGES;
    type Table = PassResult;
    type Item = Vec<(Source, SourceCounts)>;
    type Job = PassJob;

    fn period(&self) -> Period {
        self.period
    }

    fn table(&self, bytes_max: usize) -> PassResult {
        PassResult {
            table: Table::new(self.table_bytes.min(bytes_max), self.buckets),
            memory: budget::reservation(),
        }
    }

    fn compile(
        &self,
        stages: &[Stage],
        querier: &Querier,
        options: OptionsOf,
        memory: Reservation,
    ) -> Result<PassJob, QueryError> {
        let fields = if self.detail == Detail::Fields {
            WantedFields::All(is_comparable)
        } else {
            WantedFields::Only(&[])
        };
        let scan = RowScan::new(stages, self.span(), &querier.columns, options, fields)?;

        Ok(PassJob { scan, pass: *self, _memory: memory })
    }

    /// Only the node that stores a stream knows its retention, which can differ between streams and between sites.
    fn warning(&self, querier: &Querier, batch: &Batch, now: i64) -> Option<String> {
        let (retention, day) = (querier.deletes.retention(), Day::of(self.baseline_start?));
        let is_expired =
            |task: &ScanTask| retention.is_expired(&task.stream.tenant, &task.stream.labels, day, now);
        let text = "the baseline is outside the retention period of some streams; their lines may seem new";

        batch.all_tasks().any(is_expired).then(|| text.to_owned())
    }

    fn items(found: PassResult) -> impl Iterator<Item = Self::Item> + Send {
        let PassResult { mut table, memory } = found;
        let derived = std::mem::take(&mut table.derived);
        let parts = table.into_sources().flat_map(move |(mut source, counts)| {
            if derived.contains(&source.service.name) {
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
        if !item.iter().all(|(source, counts)| source.is_valid() && counts.is_valid(self.buckets)) {
            return Ok(Taken::Unfit("a comparison has an invalid name, message or count".to_owned()));
        }

        for name in item.iter_mut().map(|(source, _)| &mut source.service.name) {
            if name.starts_with(DERIVED) {
                name.remove(0);
                into.table.derived.insert(name.clone());
            }
        }

        for (source, counts) in item {
            into.table.add_source(source, counts);
            into.reserve()?;
        }
        Ok(Taken::More)
    }

    fn merge(part: PassResult, into: &mut PassResult) -> Result<(), MemoryExhausted> {
        into.table.add(part.table);
        into.memory.absorb(part.memory);
        into.reserve()
    }

    fn is_from(site: &str, found: &PassResult) -> bool {
        found.table.sources().all(|(source, _)| source.service.site == site)
    }
}

pub(crate) struct PassJob {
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

    fn scanner(local: &mut Self::Local) -> &mut Scanner {
        &mut local.0
    }

    fn uses_caches(&self) -> bool {
        true
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, columns, result): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let mut buffers = Buffers::default();
        let mut counter = Counter::new(self.pass, &labels, &mut buffers);

        self.scan.read((packs, task, fetched), scanner, columns, &mut |rows| {
            counter.add(rows, &mut result.table);
            Ok(result.reserve()?)
        })
    }
}

impl TableJob for PassJob {
    fn table_use(&self) -> TableUse {
        self.scan.table_use()
    }

    fn read_table(
        &self,
        packs: &Packs,
        table: TableTask,
        (scanner, columns, result): &mut Self::Local,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let mut buffers = Buffers::default();

        self.scan.read_table((packs, table), scanner, columns, &mut |task, rows| {
            let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();

            Counter::new(self.pass, &labels, &mut buffers).add(rows, &mut result.table);
            Ok(result.reserve()?)
        })
    }
}
