//! Divides the selection of a query into batches, so that its memory does not depend on the number of streams and days.
//!
//! A batch has whole days of one tenant after another, in the order of the scan. A large day is divided by stream ID.
//!
//! **Invariant:** all tasks of a stream's day are in one batch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_logql::ast::{MatchOp, Matcher as AstMatcher};
use grapevine_logql::reservation::Reservation;
use grapevine_logql::service::STORED_LABEL;
use grapevine_logql::service::former::ANY_NAME_LABEL;
use grapevine_ruler::recorded::LABEL as RECORDED;
use grapevine_storage::head::Head;
use grapevine_storage::index::Day;
use grapevine_storage::scan::{LineFilter, ParsedLabel};
use grapevine_storage::stream::StreamId;

use super::day::DaySearch;
use super::streams::{STREAM_BYTES, SelectedStreams};
use super::{Collector, Search, Selection, compile_for};
use crate::Querier;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::{QueryError, STREAMS_MAX};
use crate::scan::Span;
use crate::scan::executor::FETCH_BYTES;
use crate::scan::scan_task::ScanTask;
use crate::subquery::SubqueryContext;

/// The maximum number of concurrent requests of one query to a remote chunk store, where waiting dominates. More
/// requests hide higher latency, but each holds chunks in memory. The scan pool limits how many are scanned at once.
const FETCHES_MAX: usize = 16;
/// The memory of a batch is this fraction of a query's, within these limits. The table of a pack is read once for each batch.
const BATCH_SHARE: usize = 16;
const BATCH_BYTES_MIN: usize = 256 << 10;
const BATCH_BYTES_MAX: usize = 32 << 20;

/// Excludes the streams of recording rules unless the selector names their label. They would distort line counts.
fn without_recorded(selector: &[AstMatcher]) -> Vec<AstMatcher> {
    let mut selector = selector.to_vec();
    if !selector.iter().any(|matcher| matcher.name == RECORDED) {
        selector.push(AstMatcher { name: RECORDED.into(), op: MatchOp::Equal, value: String::new() });
    }
    selector
}

/// Splits a span at midnights, which no chunk crosses. In scan order, the parts cover one day with packs, then two,
/// four and so on.
fn split_span(mut days: Vec<Day>, span: Span) -> Vec<Span> {
    days.retain(|day| (Day::of(span.first)..=Day::of(span.last)).contains(day));
    if !span.forward {
        days.reverse();
    }
    let (mut parts, mut rest, mut taken) = (Vec::new(), span, 1);
    while taken < days.len() {
        let (mut part, (first, last)) = (rest, days[taken - 1].timestamps().into_inner());
        match span.forward {
            true => (part.last, rest.first) = (last, last + 1),
            false => (part.first, rest.last) = (first, first - 1),
        }
        parts.push(part);
        taken = 2 * taken + 1;
    }
    parts.push(rest);
    parts
}

/// The remaining days of one tenant.
struct TenantSearch {
    streams: SelectedStreams,
    days: VecDeque<DaySearch>,
}

impl TenantSearch {
    /// The heads are listed before the days of the index, so that a flush in between hides nothing.
    fn new(search: &Search, tenant: Arc<str>, visible: StreamFilter, span: Span) -> Result<Self, QueryError> {
        let wanted = Day::of(span.first)..=Day::of(span.last);
        let deletions = search.deletes.overlapping(&tenant, span.range());

        let mut heads: BTreeMap<Day, Vec<Arc<Head>>> = BTreeMap::new();
        for (key, head) in search.ingester.heads().within(&tenant, wanted.clone(), &StreamId::ALL) {
            heads.entry(key.day).or_default().extend(search.selects_head(&head, &visible).then_some(head));
        }
        for day in search.index.days()?.into_iter().filter(|day| wanted.contains(day)) {
            heads.entry(day).or_default();
        }

        let days = heads.into_iter().map(|(day, heads)| DaySearch::new(day, heads));
        Ok(TenantSearch {
            streams: SelectedStreams::new(tenant, visible, deletions),
            days: if span.forward { days.collect() } else { days.rev().collect() },
        })
    }

    /// Adds to a batch until that is full. Returns whether no day is left.
    fn select(&mut self, search: &Search, span: Span, into: &mut Selection) -> Result<bool, QueryError> {
        self.streams.limit_memory(search.bytes_max)?;

        while let Some(later) = self.days.len().checked_sub(1) {
            let bytes: usize = into.memory.bytes() + self.streams.bytes() / 2;
            let is_full: bool =
                into.has_many_tasks() || bytes > search.bytes_max / 2 && into.tasks.count() > 0;

            self.streams.is_last_day = later == 0;
            if is_full || !self.days[0].select(search, &mut self.streams, span, into)? {
                return Ok(false);
            }
            self.days.pop_front();
        }
        Ok(true)
    }
}

/// What a query has yet to select.
struct Remaining {
    search: Search,
    current: Option<TenantSearch>,
    /// The tenants after it, each with the streams that the caller may read.
    tenants: VecDeque<(Arc<str>, StreamFilter)>,
}

impl Remaining {
    fn is_empty(&self) -> bool {
        self.current.is_none() && self.tenants.is_empty()
    }

    fn select(&mut self, span: Span, selection: &mut Selection) -> Result<(), QueryError> {
        loop {
            let mut tenant: TenantSearch = match self.current.take() {
                Some(tenant) => tenant,
                None => match self.tenants.pop_front() {
                    Some((tenant, visible)) => TenantSearch::new(&self.search, tenant, visible, span)?,
                    None => return Ok(()),
                },
            };

            if !tenant.select(&self.search, span, selection)? {
                self.current = Some(tenant);
                return Ok(());
            }
            selection.memory.absorb(tenant.streams.into_memory());
        }
    }
}

/// Returns the batches of a query.
pub(crate) struct BatchCursor<'q> {
    exec: &'q Exec,
    remaining: Option<Box<Remaining>>,
    /// The ID in results and the stored ID of each stream that was returned last, if they differ.
    renamed: Vec<(StreamId, StreamId)>,
    /// Covers the tasks that were returned last.
    memory: Reservation,
}

impl BatchCursor<'_> {
    /// The ID under which a stream that was returned last is stored.
    pub(crate) fn stored_id(&self, id: StreamId) -> StreamId {
        self.renamed.iter().find(|(shown, _)| *shown == id).map_or(id, |(_, stored)| *stored)
    }

    /// Returns the next scan tasks within a span, or `None` if none are left. The span must not grow from call to call.
    pub(crate) async fn next(
        &mut self,
        span: Span,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Option<Vec<ScanTask>>, QueryError> {
        self.next_with(span, Vec::new(), diagnostics).await
    }

    /// Like [`Self::next`], but adds the tasks to an empty collector.
    pub(crate) async fn next_with<C: Collector>(
        &mut self,
        span: Span,
        tasks: C,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Option<C>, QueryError> {
        self.memory = Reservation::default();
        let Some(mut remaining) = self.remaining.take().filter(|remaining| !remaining.is_empty()) else {
            return Ok(None);
        };

        let select = move || {
            let mut selection =
                Selection { streams: 0, renamed: Vec::new(), memory: budget::reservation(), tasks };

            remaining.select(span, &mut selection).map(|()| (remaining, selection))
        };
        let (remaining, selection) = self.exec.run(Lane::Disk, select).await?;

        diagnostics.stats.streams += selection.streams as u64;
        self.remaining = Some(remaining);
        self.renamed = selection.renamed;
        self.memory = selection.memory;
        Ok(Some(selection.tasks))
    }

    /// Returns the scan tasks of all streams at once, for at most [`STREAMS_MAX`] streams.
    pub(crate) async fn all(
        mut self,
        span: Span,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let (mut all, before) = (Vec::new(), diagnostics.stats.streams);
        while let Some(tasks) = self.next(span, diagnostics).await? {
            if diagnostics.stats.streams - before > STREAMS_MAX as u64 {
                return Err(QueryError::TooManyStreams);
            }
            let bytes = std::mem::take(&mut self.memory).bytes();
            budget::hold(bytes)?;
            all.extend(tasks);
        }

        budget::hold((diagnostics.stats.streams - before) as usize * STREAM_BYTES)?;
        Ok(all)
    }
}

impl Querier {
    /// Splits a span into parts, so that a query that reaches its limit early skips the index lookups for the rest.
    pub(crate) async fn split_span(&self, span: Span) -> Result<Vec<Span>, QueryError> {
        if Day::of(span.first) == Day::of(span.last) {
            return Ok(vec![span]);
        }
        let index = self.index.clone();
        Ok(split_span(self.env.exec.run(Lane::Disk, move || index.days()).await?, span))
    }

    /// Starts selecting the streams of all queried tenants that match the selector, and that may contain lines that
    /// match `sought` and have the `parsed` labels.
    pub(crate) fn choose(
        &self,
        context: &SubqueryContext,
        selector: &[AstMatcher],
        sought: &LineFilter,
        parsed: &[ParsedLabel],
    ) -> Result<BatchCursor<'_>, QueryError> {
        let selector = without_recorded(&self.view.stored_selector(selector));
        let (asked, matchers) = compile_for(&context.query.tenants, &selector)?;
        let has_any_name: bool = matchers.iter().any(|matcher| matcher.name == ANY_NAME_LABEL);
        let (by_any_name, matchers) =
            matchers.into_iter().partition(|matcher| has_any_name && matcher.name == STORED_LABEL);

        let search = Search {
            ingester: self.ingester.clone(),
            index: self.index.clone(),
            deletes: self.deletes.clone(),
            packs: self.packs.clone(),
            damaged: self.packs.damage().damaged_keys(),
            context: context.clone(),
            matchers,
            by_any_name,
            sought: sought.clone(),
            parsed: parsed.iter().filter(|label| self.view.is_indexed(label)).cloned().collect(),
            view: self.view.clone(),
            bytes_max: (self.env.exec.budget().query_bytes_max() / BATCH_SHARE)
                .clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX),
        };
        let tenants = asked.into_iter().map(|tenant| (tenant.clone(), self.visible(&tenant))).collect();

        Ok(BatchCursor {
            exec: &self.env.exec,
            remaining: Some(Box::new(Remaining { search, current: None, tenants })),
            renamed: Vec::new(),
            memory: Reservation::default(),
        })
    }

    /// Creates the initial state of each of a query's workers.
    pub(crate) fn workers<T>(&self, make: impl Fn() -> T) -> Vec<T> {
        (0..self.worker_count()).map(|_| make()).collect()
    }

    /// The number of workers of a query.
    pub(crate) fn worker_count(&self) -> usize {
        let fetches = FETCHES_MAX.min(self.env.exec.budget().query_bytes_max() / 4 / FETCH_BYTES);
        let wanted = if self.packs.is_remote() { fetches } else { 0 };
        self.env.exec.parallelism().max(wanted)
    }
}
