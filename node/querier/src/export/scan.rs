//! The scan that the export subqueries share. It uses one worker, and leaves the other cores to interactive queries.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use grapevine_base::pushdown;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_storage::entry::EntryRef;
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::StreamId;

use super::request::{Lines, Selection};
use super::slices::slices;
use super::window::{Key, Position, Window};
use crate::Querier;
use crate::frontend::fan_out::FanOut;
use crate::request::context::QueryContext;
use crate::request::memory::within_budget;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::executor::{Job, Reading, drive, reserve_blocks};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Scanner, Span};
use crate::sites::rules::{ForwardRules, StreamRules};
use crate::subquery::{Subquery, SubqueryContext};
use crate::view::labels::{FORWARDED_LABEL, SITE_LABEL, at_site};

/// The result of a subquery, with warnings if it may be partial.
type Exported<T> = Result<(T, Vec<String>), QueryError>;

/// Builds the result of a scan.
pub(super) trait Collector: Send + 'static {
    /// Tries to complete a task without reading it, and returns whether it did.
    fn skip(&mut self, _task: &Task<'_>) -> bool {
        false
    }

    /// The position from which no more lines are needed.
    fn end(&self) -> Option<Position> {
        None
    }

    /// Receives a selected line of a task, in time order. `Break` ends the task.
    fn add(&mut self, task: &Task<'_>, line: SelectedLine<'_>) -> ControlFlow<()>;

    /// Is called after the lines of a task. The task is not complete if some of it was unreadable.
    fn finish(&mut self, _task: &Task<'_>, _is_complete: bool) {}
}

/// A scan task, and how it relates to the selection.
pub(super) struct Task<'a> {
    pub(super) scan: &'a ScanTask,
    /// The keys that it covers.
    pub(super) range: Window,
    /// The selected window that contains all of it, if there is one.
    pub(super) window: Option<Window>,
    /// Whether each line must be tested against the rules.
    pub(super) is_filtered: bool,
}

/// A line in a selected window.
pub(super) struct SelectedLine<'a> {
    pub(super) entry: EntryRef<'a>,
    pub(super) key: Key,
    pub(super) window: Window,
    pub(super) is_matching: bool,
}

struct ExportJob<C> {
    selection: Selection,
    rules: ForwardRules,
    any_line: LineFilter,
    /// The latest value of [`Collector::end`].
    end: Mutex<Option<Position>>,
    collector: PhantomData<fn(C)>,
}

impl Querier {
    /// Runs an export subquery on this node's ring.
    pub fn export<'a, Q: Subquery>(
        &'a self,
        context: &'a QueryContext,
        subquery: &'a Q,
    ) -> BoxFuture<'a, Exported<Q::Found>> {
        Box::pin(async move {
            let local = self.local();
            let attempt = || async {
                let mut fan_out = FanOut::begin(&local, context, subquery.range()).await;
                let found = fan_out.ask(subquery).await?;
                let warnings =
                    fan_out.finish().warnings.into_details().filter(|warning| !warning.is_advisory());

                Ok((found, Vec::from_iter(warnings.map(|warning| warning.text))))
            };
            let result =
                tokio::time::timeout(context.timeout, within_budget(&self.env, context.timeout, attempt))
                    .await;
            result.map_err(|_| QueryError::TimedOut)?
        })
    }
}

/// Passes the selected lines of this node's shard to a collector.
pub(super) async fn scan<C: Collector>(
    (querier, context): (&Querier, &SubqueryContext),
    selection: &Selection,
    collector: C,
    diagnostics: &mut QueryDiagnostics,
) -> Result<C, QueryError> {
    let range = selection.range();
    if range.first > range.last {
        return Ok(collector);
    }
    let (job, span) = (
        Arc::new(ExportJob::<C>::new(selection.clone())?),
        Span { first: range.first, last: range.last, forward: true },
    );
    let context = SubqueryContext { share: context.share.and(&job.tokens()), ..context.clone() };
    let mut workers = vec![(Scanner::new(), collector)];
    // Several rules may select the same stream.
    let mut scanned: BTreeSet<StreamId> = BTreeSet::new();
    for selector in job.selectors() {
        let mut batches = querier.choose(&context, &selector, &job.any_line, &[])?;
        while let Some(mut tasks) = batches.next(span, diagnostics).await? {
            tasks.retain(|task| !scanned.contains(&task.stream.id));
            scanned.extend(tasks.iter().map(|task| task.stream.id));
            let tasks =
                querier.env.exec.run(Lane::Scan, move || tasks.into_iter().flat_map(slices).collect()).await;
            workers =
                drive(&querier.env.exec, &querier.packs, &job, tasks, workers, &mut diagnostics.warnings)
                    .await?;
        }
    }
    Ok(workers.pop().expect("the executor returns every worker").1)
}

impl<C> ExportJob<C> {
    fn new(selection: Selection) -> Result<Self, QueryError> {
        let rules = match &selection.lines {
            Lines::Matching(rules) | Lines::Unfiltered(rules) => ForwardRules::compile(rules)?,
            Lines::Copies { .. } => ForwardRules::compile(&[])?,
        };
        Ok(ExportJob {
            selection,
            rules,
            any_line: pushdown::of_filters(&[])?.filter,
            end: Mutex::default(),
            collector: PhantomData,
        })
    }

    fn selectors(&self) -> Vec<Vec<Matcher>> {
        let equal = |name: &str, value: &str| Matcher {
            name: name.to_owned(),
            op: MatchOp::Equal,
            value: value.to_owned(),
        };
        match &self.selection.lines {
            Lines::Copies { site, .. } => vec![vec![equal(SITE_LABEL, site), equal(FORWARDED_LABEL, "true")]],
            // A site that is also a hub does not pass on the copies of its own sites.
            _ => self
                .rules
                .selectors()
                .map(|selector| [selector, &[equal(FORWARDED_LABEL, "")]].concat())
                .collect(),
        }
    }

    /// The part of the ring that contains the selected streams.
    fn tokens(&self) -> TokenRangeSet {
        let Lines::Matching(_) = self.selection.lines else { return TokenRangeSet::all() };
        TokenRangeSet::of_arcs(&Vec::from_iter(
            self.selection.windows.iter().map(|window| (window.stream, window.stream)),
        ))
    }

    /// A task with the rules that filter its lines, or `None` if it is outside all windows.
    fn task<'a>(&'a self, scan: &'a ScanTask) -> Option<(Task<'a>, Option<StreamRules<'a>>)> {
        let id = match &self.selection.lines {
            Lines::Copies { tenant_at_site, .. } => {
                StreamId::of(tenant_at_site, &at_site(&scan.stream.labels))
            }
            _ => scan.stream.id,
        };
        let range =
            Window { stream: id.token(), first: Key::first_at(scan.first), last: Key::last_at(scan.last) };
        let overlapping = self.selection.window_at(range)?;
        let window =
            (overlapping.first <= range.first && range.last <= overlapping.last).then_some(overlapping);
        let filter = match self.selection.lines {
            Lines::Matching(_) => {
                Some(self.rules.stream(&scan.stream.labels)?).filter(|rules| !rules.match_all())
            }
            _ => None,
        };
        Some((Task { scan, range, window, is_filtered: filter.is_some() }, filter))
    }
}

impl<C: Collector> Job for ExportJob<C> {
    type Local = (Scanner, C);

    fn filter(&self) -> &LineFilter {
        &self.any_line
    }

    fn reading(&self) -> Reading {
        Reading::InOrder
    }

    fn is_done_before(&self, task: &ScanTask) -> bool {
        // The tasks of a batch are in the order of their streams and timestamps.
        lock(&self.end).is_some_and(|end| (task.stream.id.token(), Key::first_at(task.first)) >= end)
    }

    fn scanner((scanner, _): &mut Self::Local) -> &mut Scanner {
        scanner
    }

    fn uses_caches(&self) -> bool {
        true
    }

    fn process_cached(&self, scan: &ScanTask, (_, collector): &mut Self::Local) -> Result<bool, QueryError> {
        Ok(self.task(scan).is_none_or(|(task, _)| collector.skip(&task)))
    }

    fn process(
        &self,
        packs: &Packs,
        scan: &ScanTask,
        fetched: &Fetched,
        (scanner, collector): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let Some((task, mut filter)) = self.task(scan) else { return Ok(Ok(())) };
        let _blocks = reserve_blocks(scan)?;
        let span = Span { first: scan.first, last: scan.last, forward: true };
        let read = scan.lines(packs, fetched, scanner, &self.any_line, span, &mut |entry| {
            let key = Key::of(&entry);
            let window = task
                .window
                .or_else(|| self.selection.window_at(Window { first: key, last: key, ..task.range }));
            let Some(window) = window else { return ControlFlow::Continue(()) };
            let is_matching = filter.as_mut().is_none_or(|filter| filter.matches(&entry));
            collector.add(&task, SelectedLine { entry, key, window, is_matching })
        });
        collector.finish(&task, read.is_ok());
        *lock(&self.end) = collector.end();
        Ok(read.map(drop))
    }
}
