//! Sends the subqueries of a query to the node's own ring and to its sites, and merges the results.
//!
//! The result of a site is used only if it is complete and valid. Otherwise the query gets a warning, uses the hub's copies
//! of that site's lines, and does not ask the site again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use grapevine_storage::index::TimeRange;
use tokio::time::Instant;

use super::call::{Failure, SiteCall};
use super::copies::Copies;
use super::links::SiteError;
use super::progress::Progress;
use super::target::Target;
use crate::Querier;
use crate::frontend::fan_out::FanOut;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::response::site_warning::{SiteWarning, attributed};
use crate::subquery::site::SiteSubquery;
use crate::view::{Counted, View};

/// The part of a query's remaining time that sites may use. The rest is for returning a partial result.
const TIME_SHARE: f64 = 0.75;
/// The maximum number of warnings of one site in a result.
const WARNINGS_MAX: usize = 3;
/// The maximum number of `explain` lines of one site for one subquery.
const EXPLAIN_LINES_MAX: usize = 100;

/// The state of a running query. Without sites, it only passes subqueries on to the ring.
pub(crate) struct SiteFanOut<'q> {
    pub(crate) ring: FanOut<'q>,
    querier: &'q Querier,
    deadline: Instant,
    reports: Reports,
}

/// The diagnostics of the sites.
#[derive(Debug, Default)]
struct Reports {
    /// The warning for each site that has failed.
    absent: BTreeMap<Arc<str>, SiteWarning>,
    /// The warnings about each site that has responded.
    warnings: BTreeMap<Arc<str>, BTreeSet<SiteWarning>>,
    /// The statistics of the current subquery.
    stats: Stats,
    /// The `explain` lines of the current subquery.
    explain: Vec<String>,
}

impl<'q> SiteFanOut<'q> {
    /// Starts a query over a time range.
    pub(crate) async fn begin(querier: &'q Querier, context: &QueryContext, range: TimeRange) -> Self {
        let deadline = Instant::now() + context.timeout;
        SiteFanOut {
            ring: FanOut::begin(querier, context, range).await,
            querier,
            deadline,
            reports: Reports::default(),
        }
    }

    /// Runs a subquery with the custom log formats of its tenants.
    pub(crate) async fn ask<Q: SiteSubquery>(&mut self, subquery: &Q) -> Result<Q::Found, QueryError> {
        let context = self.ring.context().query;
        let parts = match subquery.log() {
            Some(log) => {
                self.querier.add_formats(&context.tenants, &log, &mut self.ring.diagnostics.warnings).await
            }
            None => Vec::new(),
        };
        let mut parts = parts.into_iter().map(|log| subquery.with_log(log));

        let first = parts.next().transpose()?;
        let mut found = self.run(first.as_ref().unwrap_or(subquery)).await?;
        for part in parts {
            let part = part?;
            subquery.merge(self.run(&part).await?, &mut found)?;
        }
        Ok(found)
    }

    /// Runs a subquery on the ring and at the sites that it selects.
    async fn run<Q: SiteSubquery>(&mut self, subquery: &Q) -> Result<Q::Found, QueryError> {
        let (querier, context) = (self.querier, self.ring.context());
        let mut targets = querier.targets(&context.query.tenants, subquery.selectors())?;
        targets.retain(|target| !self.reports.absent.contains_key(&target.site));
        if targets.is_empty() {
            return self.ring.ask(subquery).await;
        }
        let deadline =
            Instant::now() + self.deadline.saturating_duration_since(Instant::now()).mul_f64(TIME_SHARE);
        let calls: Vec<SiteCall<'_>> = targets
            .into_iter()
            .map(|target| SiteCall::new(target, &querier.env.exec, &context, deadline))
            .collect();
        let mut found = subquery.nothing(&context.query);
        let asked = match Q::IS_ADDITIVE {
            true => self.add_up(subquery, &calls, &mut found).boxed().await,
            false => self.unite(subquery, &calls, &mut found).boxed().await,
        };
        self.ring.diagnostics.stats.merge(&std::mem::take(&mut self.reports.stats));
        for line in std::mem::take(&mut self.reports.explain) {
            self.ring.explain(|| line);
        }
        asked.map(|()| found)
    }

    /// Asks the ring and the sites at the same time, and unites their results as they arrive.
    async fn unite<Q: SiteSubquery>(
        &mut self,
        subquery: &Q,
        calls: &[SiteCall<'_>],
        found: &mut Q::Found,
    ) -> Result<(), QueryError> {
        let mut pending: Vec<Arc<str>> = calls.iter().map(|call| call.target.site.clone()).collect();
        let mut responses = FuturesUnordered::new();
        for call in calls {
            responses.push(async move { (call, call.fetch(subquery).await) });
        }
        let (mut own, mut has_own) = (Box::pin(self.ring.run_through(self.querier, subquery)), false);
        loop {
            let (call, response) = tokio::select! {
                biased;
                Some(responded) = responses.next() => responded,
                part = &mut own, if !has_own => {
                    has_own = true;
                    subquery.unite(part?, found)?;
                    report_progress::<Q>(self.querier, found, &pending);
                    continue;
                }
                else => return Ok(()),
            };
            match async { call.open(subquery, response?).await }.await {
                Ok((part, diagnostics)) => {
                    subquery.unite(part, found)?;
                    self.reports.on_response(&call.target, diagnostics);
                }
                Err(failure) => self.reports.on_failure(&call.target, failure),
            }
            if let Some(position) = pending.iter().position(|site| *site == call.target.site) {
                pending.remove(position);
            }
            report_progress::<Q>(self.querier, found, &pending);
        }
    }

    /// Asks the sites, and then the ring for the lines that no site has counted.
    async fn add_up<Q: SiteSubquery>(
        &mut self,
        subquery: &Q,
        calls: &[SiteCall<'_>],
        found: &mut Q::Found,
    ) -> Result<(), QueryError> {
        let (selector, range) = (&subquery.selectors()[0], subquery.range());
        let copies = &Copies::count(&mut self.ring, self.querier, selector, range).await?;
        let mut responses = FuturesUnordered::new();
        for call in calls {
            responses.push(async move { (call, try_join(call.fetch(subquery), copies.gaps_at(call)).await) });
        }
        let mut counted = Counted::default();
        let mut losses: Vec<(&Target, u64)> = Vec::new();
        while let Some((call, response)) = responses.next().await {
            let opened = async {
                let (response, gaps) = response?;
                Ok::<_, Failure>((call.open(subquery, response).await?, gaps))
            };
            match opened.await {
                Ok(((part, mut diagnostics), gaps)) => {
                    diagnostics.merge(gaps.diagnostics);
                    subquery.unite(part, found)?;
                    self.reports.on_response(&call.target, diagnostics);
                    counted
                        .sites
                        .entry(call.target.tenant.to_string())
                        .or_default()
                        .insert(call.target.site.to_string());
                    counted.gaps.extend(gaps.ranges);
                    losses.extend((gaps.lost_lines > 0).then_some((&call.target, gaps.lost_lines)));
                }
                Err(Failure::Query(error)) if subquery.can_be_split() && error.is_too_large() => {
                    return Err(error);
                }
                Err(failure) => self.reports.on_failure(&call.target, failure),
            }
        }
        let view = if injected::is("counts-copies-twice") { View::Stored } else { View::Uncounted(counted) };
        let uncounted = self.querier.with_view(view);
        if !losses.is_empty() {
            let in_gaps = Copies::count(&mut self.ring, &uncounted, selector, range).await?;
            for (Target { site, .. }, _) in
                losses.into_iter().filter(|(target, lost)| in_gaps.lines_of(target) < *lost)
            {
                self.reports.warnings.entry(site.clone()).or_default().insert(SiteWarning::uncounted(site));
            }
        }
        subquery.unite(self.ring.run_through(&uncounted, subquery).await?, found)
    }

    /// Returns the final diagnostics.
    pub(crate) fn finish(self) -> QueryDiagnostics {
        let mut diagnostics = self.ring.finish();
        let absent = self.reports.absent.into_values().filter(|_| !injected::is("hides-absent-sites"));
        let warnings = absent.chain(self.reports.warnings.into_values().flatten());
        diagnostics.warnings.add_all(warnings.map(Into::into));
        diagnostics
    }
}

fn report_progress<Q: SiteSubquery>(querier: &Querier, found: &Q::Found, pending: &[Arc<str>]) {
    if let Some(progress) = &querier.progress
        && let Some(lines) = Q::lines(found)
    {
        let pending: BTreeSet<Arc<str>> = pending.iter().cloned().collect();
        progress.send_replace(Progress { lines, pending: pending.into_iter().collect() });
    }
}

impl Reports {
    fn on_response(&mut self, Target { site, .. }: &Target, diagnostics: QueryDiagnostics) {
        self.stats.merge(&diagnostics.stats);
        self.explain
            .extend(diagnostics.explain.iter().take(EXPLAIN_LINES_MAX).map(|line| attributed(site, line)));
        let known = self.warnings.entry(site.clone()).or_default();
        for sent in diagnostics.warnings.into_details() {
            // Subqueries can report one node differently. The result lists it once, with the worse kind.
            let gap = SiteWarning::relayed(site, &sent.text);
            let covered = gap.covered();
            known.remove(&covered);
            let warning = if sent.is_advisory() {
                gap.advisory()
            } else if sent.is_covered() && !known.contains(&gap) {
                covered
            } else {
                gap
            };

            // Warnings about unreachable nodes must not hide that lines are missing.
            let is_first_gap = warning.is_gap() && !known.iter().any(SiteWarning::is_gap);
            if known.len() < WARNINGS_MAX || is_first_gap {
                known.insert(warning);
            }
        }
    }

    fn on_failure(&mut self, target: &Target, failure: Failure) {
        let error = match failure {
            Failure::Site(error) => error,
            Failure::Query(error) => SiteError::Failed(error.to_string()),
        };
        let effect = "results are missing the lines that it has not forwarded";
        self.absent.insert(target.site.clone(), target.absence(&error, effect));
    }
}
