//! The subquery that counts the errors of each service in one period on one shard.

use std::cell::LazyCell;
use std::ops::ControlFlow;

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::Stage;
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::StreamId;

use super::surge::{HOUR, LOOKBACK};
use super::table::{CLIENT_ERROR, Part, Table};
use crate::Querier;
use crate::changes::Period;
use crate::changes::naming::{StreamSources, unmarked};
use crate::changes::pass::{CountingPass, PassSubquery};
use crate::changes::table::Source;
use crate::columns::ColumnWorker;
use crate::columns::error_counts::ErrorCount;
use crate::columns::error_summaries::ErrorScan;
use crate::columns::tables::{TableJob, TableTask, TableUse};
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::QueryError;
use crate::scan::executor::{Job, reserve_blocks};
use crate::scan::known_streams::KnownStreams;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Scanner, Span, StoredLine};
use crate::subquery::selectors::invalid;
use crate::subquery::{Taken, runs};

/// The size from which a table keeps fewer messages of each service.
pub(super) const TABLE_BYTES_MAX: usize = 32 << 20;

/// What a pass finds out about each service. Each includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Detail {
    /// The time of its oldest line, which the index has. Each host gets that too.
    Age,
    /// The messages that summaries and tables have. Other blocks are skipped.
    Summaries,
    Messages,
    Hosts,
}

/// What a pass counts.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Pass {
    pub(super) period: Period,
    pub(super) detail: Detail,
    pub(super) table_bytes: usize,
}

/// It counts the errors among the lines of its query.
pub(crate) type ErrorSubquery = PassSubquery<Pass>;

/// A table and its memory.
#[derive(Debug)]
pub(crate) struct ReservedTable {
    pub(super) table: Table,
    /// The oldest time that the table has from each stream.
    oldest: KnownStreams<i64>,
    memory: Reservation,
}

impl ReservedTable {
    pub(super) fn new(table_bytes: usize) -> Self {
        ReservedTable {
            table: Table::new(table_bytes),
            oldest: KnownStreams::default(),
            memory: budget::reservation(),
        }
    }

    fn reserve(&mut self) -> Result<(), MemoryExhausted> {
        self.memory.resize(self.table.bytes())
    }

    pub(super) fn add(&mut self, parts: impl IntoIterator<Item = Part>) -> Result<(), MemoryExhausted> {
        parts.into_iter().try_for_each(|part| {
            self.table.add(&part);
            self.reserve()
        })
    }
}

impl ErrorSubquery {
    /// The selector may match all streams, because a service may have no name.
    pub(crate) fn of_wire((query, mut pass): (String, Pass)) -> Result<Self, Refusal> {
        pass.table_bytes = pass.table_bytes.min(TABLE_BYTES_MAX);

        let log = parse_any_log(&query).map_err(|error| invalid(&error))?;
        Ok(ErrorSubquery { log: unmarked(log)?, pass })
    }
}

impl CountingPass for Pass {
    const METHOD: Method = methods::COUNT_ERRORS;
    type Table = ReservedTable;
    type Item = Vec<Part>;
    type Job = PassJob;

    fn period(&self) -> Period {
        self.period
    }

    fn table(&self, bytes_max: usize) -> ReservedTable {
        ReservedTable::new(self.table_bytes.min(bytes_max))
    }

    fn compile(
        &self,
        stages: &[Stage],
        querier: &Querier,
        options: OptionsOf,
        memory: Reservation,
    ) -> Result<PassJob, QueryError> {
        let scan = ErrorScan::new(stages, self.span(), &querier.columns, options)?;

        Ok(PassJob { scan, span: self.span(), detail: self.detail, _memory: memory })
    }

    fn items(ReservedTable { table, memory, .. }: ReservedTable) -> impl Iterator<Item = Self::Item> + Send {
        runs(table.into_parts(), move |part| {
            let _reserved = &memory;
            part.bytes()
        })
    }

    fn take(&self, item: Self::Item, into: &mut ReservedTable) -> Result<Taken, QueryError> {
        if !item.iter().all(Part::is_valid) {
            return Ok(Taken::Unfit("a list of errors has an invalid message or time".to_owned()));
        }

        into.add(item)?;
        Ok(Taken::More)
    }

    fn merge(part: ReservedTable, into: &mut ReservedTable) -> Result<(), MemoryExhausted> {
        into.add(part.table.into_parts())
    }

    /// A result names no site.
    fn is_from(_: &str, _: &ReservedTable) -> bool {
        true
    }
}

pub(crate) struct PassJob {
    scan: ErrorScan,
    span: Span,
    detail: Detail,
    _memory: Reservation,
}

fn sources_of(task: &ScanTask) -> StreamSources {
    StreamSources::new(&Vec::from_iter(task.stream.labels.iter()))
}

impl PassJob {
    /// The host whose age a stream's lines tell, if this pass reads that.
    fn aged_host<'s>(&self, sources: &'s StreamSources) -> Option<&'s str> {
        Some(sources.stored().host.as_str()).filter(|host| self.detail == Detail::Age && !host.is_empty())
    }

    /// Whether a line at this time would be the oldest of its service or its host.
    fn is_oldest(&self, sources: &StreamSources, time: i64, table: &mut Table) -> bool {
        let of_host = self.aged_host(sources).map(|host| table.hosts.get(host).copied());
        let of_service: Option<i64> = table.service(sources.service("").0).service.totals.oldest;

        of_host.into_iter().chain([of_service]).any(|oldest| oldest.is_none_or(|oldest| time < oldest))
    }

    fn add_line_time(&self, sources: &StreamSources, time: i64, table: &mut Table) {
        table.service(sources.service("").0).service.totals.add_line_time(Some(time));

        if let Some(host) = self.aged_host(sources) {
            table.add_host(host, time);
        }
    }

    /// Notes the first line of a task without deletions. Damaged lines still tell how old their service is.
    fn add_task_time(&self, (id, first): (StreamId, i64), task: &ScanTask, result: &mut ReservedTable) {
        if result.oldest.get(id).is_none_or(|oldest| first < oldest) {
            result.oldest.insert(id, first);
            self.add_line_time(&sources_of(task), first, &mut result.table);
        }
    }

    fn add(&self, sources: &StreamSources, count: &ErrorCount<'_>, table: &mut Table) {
        let source: &Source = sources.stored();
        let (name, is_derived) = sources.service(count.service);
        let mut writer = table.service(name);
        writer.service.is_derived |= is_derived;
        writer.service.totals.lines += count.lines;
        writer.service.totals.add_line_time(Some(count.first));

        let prefixed = count.is_client_error.then(|| format!("{CLIENT_ERROR}{}", count.message));
        match self.detail {
            _ if count.is_client_error => {}
            Detail::Hosts => {
                let start: i64 = self.span.last.saturating_sub(LOOKBACK);
                writer.add_activity(count.minutes().filter(|(minute, _)| *minute >= start));
                if count.is_severe {
                    writer.mark_severe(count.message);
                }
            }
            Detail::Messages => {
                writer.add_activity(
                    count.minutes().map(|(minute, lines)| (minute - minute.rem_euclid(HOUR), lines)),
                );
            }
            Detail::Age | Detail::Summaries => {}
        }

        writer.message(prefixed.as_deref().unwrap_or(count.message), |occurrences| {
            occurrences.lines += count.lines;
            occurrences.has_lower_levels |= count.has_lower_levels;
            occurrences.add_episode((count.first, count.last));

            if self.detail == Detail::Hosts {
                occurrences.add_host(&source.host);
                for time in [count.first, count.last] {
                    occurrences.add_sighting(time, &source.service.host_label, &source.host);
                }
            }
        });
    }
}

impl Job for PassJob {
    type Local = (Scanner, ColumnWorker, ReservedTable);

    fn filter(&self) -> &LineFilter {
        self.scan.filter()
    }

    fn scanner(local: &mut Self::Local) -> &mut Scanner {
        &mut local.0
    }

    fn uses_caches(&self) -> bool {
        true
    }

    fn process_cached(
        &self,
        task: &ScanTask,
        (_, columns, result): &mut Self::Local,
    ) -> Result<bool, QueryError> {
        if task.has_deletions() {
            return Ok(self.detail == Detail::Summaries);
        }

        self.add_task_time((task.stream.id, task.first), task, result);

        let sources = LazyCell::new(|| sources_of(task));
        let mut add = |count: &ErrorCount<'_>| self.add(&sources, count, &mut result.table);
        let is_done: bool = self.detail == Detail::Age
            || !task.needs_each_line() && self.scan.read_summaries(task, columns, &mut add);
        result.reserve()?;
        Ok(is_done || self.detail == Detail::Summaries)
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, columns, result): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let sources: StreamSources = sources_of(task);

        // The index also has the times of deleted lines.
        if self.is_oldest(&sources, task.first, &mut result.table) {
            let _blocks: Reservation = reserve_blocks(task)?;
            let mut first = |line: StoredLine<'_>| ControlFlow::Break(line.timestamp);

            match task.lines(packs, fetched, scanner, self.filter(), self.span, &mut first) {
                Ok(ControlFlow::Break(time)) => self.add_line_time(&sources, time, &mut result.table),
                Ok(ControlFlow::Continue(())) => {}
                Err(unreadable) => return Ok(Err(unreadable)),
            }
        }

        let read: Result<(), Unreadable> = match self.detail {
            Detail::Age => Ok(()),
            _ => self.scan.read((packs, task, fetched), scanner, columns, &mut |count| {
                self.add(&sources, count, &mut result.table)
            })?,
        };
        result.reserve()?;
        Ok(read)
    }
}

impl TableJob for PassJob {
    fn table_use(&self) -> TableUse {
        if self.detail == Detail::Age { TableUse::Never } else { self.scan.table_use() }
    }

    fn read_table(
        &self,
        packs: &Packs,
        table: TableTask,
        (scanner, columns, result): &mut Self::Local,
    ) -> Result<Vec<ScanTask>, QueryError> {
        table
            .members()
            .for_each(|(member, task)| self.add_task_time((member.stream, member.first), task, result));

        let rest: Vec<ScanTask> =
            self.scan.read_table((packs, table), scanner, columns, &mut |task, counts| {
                let sources: StreamSources = sources_of(task);
                counts.for_each(|count| self.add(&sources, &count, &mut result.table));
            })?;
        result.reserve()?;
        Ok(rest)
    }
}
