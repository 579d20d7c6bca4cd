//! Selects the local streams that match a selector, and divides them into batches.
//!
//! Large selections are read in batches by range of stream ID, which keeps the working set small enough for
//! the CPU caches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::future::join_all;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_ingest::ingester::Ingester;
use grapevine_logql::ast::{MatchOp, Matcher as AstMatcher};
use grapevine_logql::reservation::Reservation;
use grapevine_logql::service::STORED_LABEL;
use grapevine_logql::service::former::ANY_NAME_LABEL;
use grapevine_ruler::recorded::LABEL as RECORDED;
use grapevine_storage::index::{Day, Index, Matcher, StreamRef};
use grapevine_storage::scan::{LineFilter, ParsedLabel};
use grapevine_storage::stream::StreamId;

use super::{Scope, Search, SelectionMemory, compile_for};
use crate::Querier;
use crate::request::context::with_tenant;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::error::STREAMS_MAX;
use crate::scan::Span;
use crate::scan::executor::FETCH_BYTES;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{ScanTask, add_tasks};
use crate::scan::spared::is_spared;
use crate::scan::stream_parts::{PackedChunk, StreamParts};
use crate::subquery::SubqueryContext;
use crate::view::View;
use crate::view::labels::FORWARDED_LABEL;
use crate::view::ranges::subtract;

/// The maximum number of concurrent requests of one query to a remote chunk store, where waiting dominates. More
/// requests hide higher latency, but each holds chunks in memory. The scan pool limits how many are scanned at once.
const FETCHES_MAX: usize = 16;
/// The number of streams of one day in a batch.
const BATCH_STREAMS: usize = 1024;
/// The number of batches that are selected concurrently. The rest of the pool is left for other work.
pub(crate) const BATCHES_AT_ONCE: usize = 2;
/// The number of days that a batch has room for, even if each day has different streams.
const BATCH_DAYS: usize = 32;
/// If one in this many streams is selected, scanning all streams takes about as long as looking up each one.
const SCANNED_FROM_ONE_IN: usize = 16;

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

/// Divides the stream IDs into `count` equal ranges, and at least one.
fn id_ranges(count: usize) -> impl Iterator<Item = RangeInclusive<StreamId>> {
    let more = u128::MAX / count.max(1) as u128;
    let firsts = std::iter::successors(Some(0_u128), move |first| first.checked_add(more)?.checked_add(1));
    firsts.map(move |first| StreamId(first)..=StreamId(first.saturating_add(more)))
}

/// A tenant's streams in a range of IDs. Without a range it is all streams, unless there are too many.
struct Batch {
    tenant: Arc<str>,
    ids: Option<RangeInclusive<StreamId>>,
}

enum SelectedStreams {
    Tasks {
        tasks: Vec<ScanTask>,
        streams: usize,
        renamed: Vec<(StreamId, StreamId)>,
        memory: Reservation,
    },
    /// There are too many streams for one batch.
    Split(Vec<Batch>),
}

/// Reads streams during the index scan. Creating tasks for a low-volume stream and passing them to
/// another thread takes several times as long as counting its lines.
pub(crate) trait InPlace: Send + 'static {
    /// Receives a stream with all its chunks of one day, sorted by first timestamp. None of its entries is in a head
    /// or hidden by a delete request. The tenant is not passed. Returns whether it has read the chunks.
    ///
    /// Many streams are selected in small batches on several threads. Only then may it read from packs.
    fn read(&mut self, stream: &StreamRef<'_>, chunks: &[PackedChunk], is_one_of_many: bool) -> bool;

    /// All streams that it has received will be selected again, in smaller batches.
    fn discard(&mut self);
}

/// Reads nothing in place.
impl InPlace for () {
    fn read(&mut self, _: &StreamRef<'_>, _: &[PackedChunk], _: bool) -> bool {
        false
    }

    fn discard(&mut self) {}
}

/// The state that all batches of a query share.
struct BatchSelector {
    ingester: Arc<Ingester>,
    index: Arc<Index>,
    deletes: Arc<Deletes>,
    packs: Arc<Packs>,
    /// The keys of the packs that are known to be damaged.
    damaged: BTreeSet<String>,
    context: SubqueryContext,
    matchers: Vec<Matcher>,
    by_any_name: Vec<Matcher>,
    visible: BTreeMap<Arc<str>, StreamFilter>,
    view: Arc<View>,
    sought: LineFilter,
    parsed: Vec<ParsedLabel>,
}

impl BatchSelector {
    fn choose(
        &self,
        Batch { tenant, ids }: Batch,
        span: Span,
        in_place: Option<&mut dyn InPlace>,
    ) -> Result<SelectedStreams, QueryError> {
        let BatchSelector { matchers, sought, parsed, context, .. } = self;
        let range = span.range();
        let scope = match ids {
            Some(ids) => Scope::Ids(ids),
            // Only this scope uses the skip indexes that cover many chunks.
            None if sought.can_rule_out() || !parsed.is_empty() => Scope::Few { most: STREAMS_MAX },
            None => {
                let most = (self.streams_per_day(&tenant, span) / SCANNED_FROM_ONE_IN)
                    .clamp(BATCH_STREAMS, STREAMS_MAX);
                Scope::Few { most }
            }
        };
        let deletions = self.deletes.overlapping(&tenant, range);
        let is_one_of_many = matches!(scope, Scope::Ids(_));
        let (mut in_place, mut read) = (in_place.filter(|_| self.view.for_hub().is_none()), Vec::new());
        let is_damaged = |chunk: &PackedChunk| self.damaged.contains(&chunk.record.object_key);
        let mut shortcut = |stream: &StreamRef<'_>, chunks: &[PackedChunk]| {
            let is_copy = || stream.labels().iter().any(|(name, _)| *name == FORWARDED_LABEL);
            let may_hide = |deletion: &Arc<Deletion>| {
                deletion.selects_pairs(stream.labels())
                    && !chunks.iter().all(|chunk| self.packs.verdicts.spares(deletion, chunk))
            };
            // Nothing can interrupt a batch, so one that is too large must be split.
            let has_room = is_one_of_many || read.len() < STREAMS_MAX;
            let is_read = in_place.as_mut().is_some_and(|in_place| {
                has_room
                    && !is_copy()
                    && !chunks.iter().any(is_damaged)
                    && !deletions.iter().any(may_hide)
                    && in_place.read(stream, chunks, is_one_of_many)
            });
            read.extend(is_read.then_some(stream.id));
            is_read
        };
        let visible = &self.visible[&tenant];
        let search = Search {
            tenant: &tenant,
            matchers,
            by_any_name: &self.by_any_name,
            visible,
            range,
            share: &context.share,
            sought,
            parsed,
            scope,
        };
        let mut memory = SelectionMemory { reservation: budget::reservation(), exhausted: None };
        let selection = match search.select(self.ingester.heads(), &self.index, &mut shortcut, &mut memory) {
            Err(QueryError::TooManyStreams) if matches!(search.scope, Scope::Few { .. }) => {
                in_place.into_iter().for_each(|in_place| in_place.discard());
                let ranges = id_ranges(self.streams_per_day(&tenant, span).div_ceil(BATCH_STREAMS));
                return Ok(SelectedStreams::Split(
                    ranges.map(|ids| Batch { tenant: tenant.clone(), ids: Some(ids) }).collect(),
                ));
            }
            selected => selected.map_err(|error| memory.exhausted.map_or(error, QueryError::from))?,
        };
        read.sort();
        read.dedup();
        read.retain(|id| !selection.contains_key(id));
        let (mut streams, mut tasks) = (read.len(), Vec::with_capacity(selection.len()));
        let mut renamed = Vec::new();
        for (stored, mut parts) in selection {
            parts.hide(&deletions);
            let damaged = parts.packed.iter().filter(|chunk| is_damaged(chunk));
            parts.damaged = damaged.map(|packed| (packed.chunk.first_ts, packed.chunk.last_ts)).collect();

            if let Some(id) = self.apply_view(&tenant, stored, &mut parts) {
                renamed.extend((id != stored).then_some((id, stored)));
                streams += 1;
                add_tasks(&tenant, (id, parts), span, &mut tasks);
            }
        }
        for task in tasks.iter_mut().filter(|task| task.has_deletions()) {
            task.is_spared = is_spared(&self.packs, task);
        }
        Ok(SelectedStreams::Tasks { streams, tasks, renamed, memory: memory.reservation })
    }

    /// Gives a stream the labels that the query shows, and hides the lines that a site has counted. Returns the ID of the
    /// stream in results, or `None` if all its lines are hidden.
    fn apply_view(&self, tenant: &str, mut id: StreamId, parts: &mut StreamParts) -> Option<StreamId> {
        let visible = self.view.visible_ranges(tenant, &parts.labels);
        if let Some(renamed) = self.view.rename(tenant, &parts.labels) {
            for deletion in &mut parts.deletions {
                *deletion = Arc::new(deletion.with_stored_labels(&parts.labels));
            }
            (id, parts.labels) = renamed;
        }
        if let Some(visible) = visible {
            visible.first()?;
            parts.packed.retain(|PackedChunk { chunk, .. }| {
                visible.iter().any(|(first, last)| *first <= chunk.last_ts && chunk.first_ts <= *last)
            });
            let hidden = subtract(&[(i64::MIN, i64::MAX)], visible);
            parts.deletions.extend(hidden.into_iter().map(|range| Arc::new(Deletion::of_range(range))));
        }
        if self.context.query.tenants.len() > 1 {
            parts.labels = with_tenant(&parts.labels, tenant);
        }
        Some(id)
    }

    /// Estimates the number of a tenant's streams on the busiest day of a span, scaled up for long spans.
    /// Unreadable days are ignored here, because the search reports them.
    fn streams_per_day(&self, tenant: &str, span: Span) -> usize {
        let mut days = self.index.days().unwrap_or_default();
        days.retain(|day| (Day::of(span.first)..=Day::of(span.last)).contains(day));
        let count = |day: &Day| self.index.day(*day).ok()??.overview().ok().map(|day| day.streams_of(tenant));
        let most = days.iter().filter_map(count).max().unwrap_or(0) as usize;
        most * days.len().div_ceil(BATCH_DAYS) + self.ingester.heads().len()
    }
}

/// The batches that a query has yet to select.
pub(crate) struct BatchCursor<'q> {
    exec: &'q Exec,
    chooser: Arc<BatchSelector>,
    batches: VecDeque<Batch>,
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

    /// Returns the scan tasks of the next streams within a span, or `None` if no streams are left.
    pub(crate) async fn next(
        &mut self,
        span: Span,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Option<Vec<ScanTask>>, QueryError> {
        self.next_reading(span, diagnostics, &mut Vec::<()>::new()).await
    }

    /// Like `next`, but omits what `readers` read in place. Each concurrently selected batch uses one reader.
    pub(crate) async fn next_reading<R: InPlace>(
        &mut self,
        span: Span,
        diagnostics: &mut QueryDiagnostics,
        readers: &mut Vec<R>,
    ) -> Result<Option<Vec<ScanTask>>, QueryError> {
        self.memory = Reservation::default();
        self.renamed.clear();
        if self.batches.is_empty() {
            return Ok(None);
        }
        let (mut choosing, mut all) = (Vec::new(), Vec::new());
        for batch in self.batches.drain(..self.batches.len().min(BATCHES_AT_ONCE)) {
            let (chooser, mut reader) = (self.chooser.clone(), readers.pop());
            let choose =
                move || (chooser.choose(batch, span, reader.as_mut().map(|reader| reader as _)), reader);
            choosing.push(self.exec.run(Lane::Disk, choose));
        }
        for (chosen, reader) in join_all(choosing).await {
            readers.extend(reader);
            match chosen? {
                SelectedStreams::Split(batches) => self.batches.extend(batches),
                SelectedStreams::Tasks { tasks, streams, renamed, memory } => {
                    self.renamed.extend(renamed);
                    self.memory.absorb(memory);
                    diagnostics.stats.streams += streams as u64;
                    all.extend(tasks);
                }
            }
        }
        Ok(Some(all))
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

        let chooser = BatchSelector {
            ingester: self.ingester.clone(),
            index: self.index.clone(),
            deletes: self.deletes.clone(),
            packs: self.packs.clone(),
            damaged: self.packs.damage().damaged_keys(),
            context: context.clone(),
            matchers,
            by_any_name,
            visible: asked.iter().map(|tenant| (tenant.clone(), self.visible(tenant))).collect(),
            sought: sought.clone(),
            parsed: parsed.iter().filter(|label| self.view.is_indexed(label)).cloned().collect(),
            view: self.view.clone(),
        };
        let batches = asked.into_iter().map(|tenant| Batch { tenant, ids: None }).collect();
        Ok(BatchCursor {
            exec: &self.env.exec,
            chooser: Arc::new(chooser),
            batches,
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
