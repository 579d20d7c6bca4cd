//! What a selector chooses of what this node holds, cut into pieces that are read one by one.

use grapevine_logql::ast::{MatchOp, Matcher as AstMatcher};
use grapevine_ruler::recorded::LABEL as RECORDED;
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::scan::LineFilter;

use super::Querier;
use super::asker::with_tenant;
use super::error::QueryError;
use super::notes::Notes;
use super::question::Piece;
use super::scan::Span;
use super::select::{compile_for, select_sought};
use super::work::{Work, works};
use crate::exec::Lane;

/// Requests that a query has under way at a time to a store behind a network, where most of the time is spent waiting for
/// it. More hide longer ways; each holds some chunks in memory. How many are searched at once the lane decides.
const FETCHES_MAX: usize = 16;

/// What rules record lies among the streams, and is seen by who names it: else it would count where lines are counted.
fn without_recorded(selector: &[AstMatcher]) -> Vec<AstMatcher> {
    let mut selector = selector.to_vec();
    if !selector.iter().any(|matcher| matcher.name == RECORDED) {
        selector.push(AstMatcher { name: RECORDED.into(), op: MatchOp::Equal, value: String::new() });
    }
    selector
}

/// Cuts a span at midnights, which no chunk crosses: a day that has packs, then two, four and so on, in the span's order.
fn stretches(mut days: Vec<Day>, span: Span) -> Vec<Span> {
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

impl Querier {
    /// A span in parts, for who may have enough before the last: the index is not even asked about those.
    pub(super) async fn stretches(&self, span: Span) -> Result<Vec<Span>, QueryError> {
        if Day::of(span.first) == Day::of(span.last) {
            return Ok(vec![span]);
        }
        let index = self.index.clone();
        Ok(stretches(self.env.exec.run(Lane::Disk, move || index.days()).await?, span))
    }

    /// The pieces of what a selector chooses, of all tenants asked, that may hold lines which are sought.
    pub(super) async fn works(
        &self,
        piece: &Piece,
        selector: &[AstMatcher],
        span: Span,
        sought: &LineFilter,
        notes: &mut Notes,
    ) -> Result<Vec<Work>, QueryError> {
        let several = piece.asker.tenants.len() > 1;
        let (asked, of_stream) = compile_for(&piece.asker.tenants, &without_recorded(selector))?;
        let mut all = Vec::new();
        for tenant in &asked {
            let (ingester, index) = (self.ingester.clone(), self.index.clone());
            let (tenant, matchers, share) = (tenant.clone(), of_stream.clone(), piece.share.clone());
            let range = TimeRange { first: span.first, last: span.last };
            let deletions = self.deletes.overlapping(&tenant, range);
            let sought = sought.clone();
            let found = self.env.exec.run(Lane::Disk, move || {
                let heads = ingester.heads();
                let mut selection = select_sought(heads, &index, &tenant, &matchers, range, &share, &sought)?;
                if !deletions.is_empty() {
                    selection.values_mut().for_each(|parts| parts.hide(&deletions));
                }
                if several {
                    selection
                        .values_mut()
                        .for_each(|parts| parts.labels = with_tenant(&parts.labels, &tenant));
                }
                let streams = selection.len() as u64;
                Ok::<_, QueryError>((works(&tenant, selection, span), streams))
            });
            let (works, streams) = found.await?;
            notes.stats.streams += streams;
            all.extend(works);
        }
        Ok(all)
    }

    /// What each of a query's workers starts with.
    pub(super) fn workers<T>(&self, make: impl Fn() -> T) -> Vec<T> {
        let wanted = if self.packs.is_remote() { FETCHES_MAX } else { 0 };
        (0..self.env.exec.parallelism().max(wanted)).map(|_| make()).collect()
    }
}
