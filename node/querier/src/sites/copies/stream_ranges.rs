//! The subquery that lists the time ranges in which streams have lines.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use grapevine_base::pushdown;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::Matcher;
use grapevine_storage::index::TimeRange;

use super::survey::Survey;
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::Span;
use crate::scan::scan_task::ScanTask;
use crate::subquery::selectors::{Bounds, selector_of, selector_text};
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};
use crate::view::RangesByStream;
use crate::view::ranges::join;

/// Up to this many lines, every timestamp is listed.
const EXACT_LINES_MAX: usize = 1024;
/// With more lines, all streams share this many ranges. Each takes about 12 bytes on the link.
const RANGES: usize = 256;
/// The number of ranges that each stream has at least, for each range that is searched.
const RANGES_MIN: usize = 2;

/// The subquery.
#[derive(Clone, Debug)]
pub(crate) struct StreamRanges {
    pub(super) selector: Vec<Matcher>,
    /// The tokens of the streams to report on.
    pub(super) streams: BTreeSet<u64>,
    /// The ascending, disjoint time ranges to search.
    pub(super) within: Vec<Bounds>,
}

/// Where streams have lines, and how many they have together.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    pub(super) ranges: RangesByStream,
    pub(super) lines: u64,
}

impl Coverage {
    /// Whether every timestamp is listed.
    pub(super) fn is_exact(&self) -> bool {
        self.lines <= EXACT_LINES_MAX as u64
    }

    /// The maximum number of ranges of one stream, which is `share` unless there are few lines.
    fn ranges_max(&self, share: usize) -> usize {
        if self.is_exact() { EXACT_LINES_MAX } else { share }
    }

    fn add(
        &mut self,
        lines: u64,
        ranges: impl IntoIterator<Item = (u64, Vec<Bounds>)>,
    ) -> Result<(), QueryError> {
        self.lines = self.lines.saturating_add(lines);
        for (token, ranges) in ranges {
            budget::hold(size_of_val(&ranges[..]))?;
            self.ranges.entry(token).or_default().extend(ranges);
        }
        Ok(())
    }

    fn shorten(&mut self, share: usize) {
        let most = self.ranges_max(share);
        self.ranges.values_mut().for_each(|ranges| join(ranges, most));
    }
}

impl StreamRanges {
    /// Converts from the wire format.
    pub(crate) fn of_wire(
        (selector, streams, mut within): <Self as Subquery>::Wire,
    ) -> Result<Self, Refusal> {
        join(&mut within, RANGES);
        Ok(StreamRanges { selector: selector_of(&selector)?, streams, within })
    }

    /// The number of ranges of each stream, if there are many lines.
    fn share(&self) -> usize {
        (RANGES / self.streams.len().max(1)).max(RANGES_MIN * self.within.len())
    }

    /// The job that collects the ranges within a span.
    fn survey(&self, span: Span) -> Result<Survey<Coverage>, QueryError> {
        let (any_line, share) = (pushdown::of_filters(&[])?.filter, self.share());
        Survey::new(
            true,
            Box::new(move |(packs, task, fetched), scanner, into: &mut Coverage| {
                let mut ranges: Vec<Bounds> = Vec::new();
                let read = task.lines::<()>(packs, fetched, scanner, &any_line, span, &mut |line| {
                    into.lines += 1;
                    ranges.push((line.timestamp, line.timestamp));
                    if ranges.len() > share + EXACT_LINES_MAX {
                        join(&mut ranges, share);
                    }
                    ControlFlow::Continue(())
                });
                // Tasks come in any order, so the gaps between them are known only at the end.
                join(&mut ranges, into.ranges_max(share));
                into.ranges.entry(task.stream.id.token()).or_default().extend(ranges);
                read.map(drop)
            }),
        )
    }
}

impl Subquery for StreamRanges {
    const METHOD: Method = methods::STREAM_RANGES;
    type Wire = (String, BTreeSet<u64>, Vec<Bounds>);
    type Found = Coverage;
    /// A number of lines, and the ranges of some streams.
    type Item = (u64, Vec<(u64, Vec<Bounds>)>);

    fn wire(&self) -> Self::Wire {
        (selector_text(&self.selector), self.streams.clone(), self.within.clone())
    }

    fn range(&self) -> TimeRange {
        TimeRange {
            first: self.within.first().map_or(0, |range| range.0),
            last: self.within.last().map_or(0, |range| range.1),
        }
    }

    fn nothing(&self, _: &QueryContext) -> Coverage {
        Coverage::default()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Coverage, QueryError> {
        let mut found = Coverage::default();
        for &(first, last) in &self.within {
            let span = Span { first, last, forward: true };
            let is_wanted = |task: &ScanTask| self.streams.contains(&task.stream.id.token());
            let parts = self
                .survey(span)?
                .run((querier, context), (&self.selector, span), is_wanted, diagnostics)
                .await?;
            parts.into_iter().try_for_each(|part| found.add(part.lines, part.ranges))?;
        }
        let share = self.share();
        let shorten = move || {
            found.shorten(share);
            found
        };
        Ok(querier.env.exec.run(Lane::Scan, shorten).await)
    }

    fn items(Coverage { ranges, mut lines }: Coverage) -> impl Iterator<Item = Self::Item> + Send {
        runs(ranges, |(_, ranges)| size_of_val(&ranges[..])).map(move |run| (std::mem::take(&mut lines), run))
    }

    fn take(&self, (lines, ranges): Self::Item, into: &mut Coverage) -> Result<Taken, QueryError> {
        if !ranges.iter().all(|(token, _)| self.streams.contains(token)) {
            return Ok(Taken::Unfit("a node sent time ranges that were not requested".into()));
        }
        self.merge(Coverage { ranges: ranges.into_iter().collect(), lines }, into).map(|()| Taken::More)
    }

    fn merge(&self, part: Coverage, into: &mut Coverage) -> Result<(), QueryError> {
        into.add(part.lines, part.ranges)?;
        into.shorten(self.share());
        Ok(())
    }
}

impl SiteSubquery for StreamRanges {
    const IS_ADDITIVE: bool = false;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.selector)
    }

    /// `take` accepts only the streams that were requested.
    fn is_from(&self, _: &str, _: &Coverage) -> bool {
        true
    }
}
