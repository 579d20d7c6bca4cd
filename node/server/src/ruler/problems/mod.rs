//! Reads a tenant's problems from its logs, for the checks, the list and the summary.
//!
//! Nothing is remembered, so the result obeys deletions and the access of the current request.

mod events;
mod lines;
pub(crate) mod overview;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::service::{STORED_LABEL, is_collection};
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{self, ErrorQuery, ErrorReport, ErrorRow, Purpose, Services};
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::warnings::{Warning, add_distinct};
use grapevine_querier::{Querier, QueryContext};
use grapevine_ruler::problems::lifecycle::{Event, RUN_MAX, STOP_MAX, Step, explain, outages};
use grapevine_ruler::problems::{Error, History, RARE_AFTER, Reason};

use super::Ruler;

/// The number of errors of one report for which stops, restarts and reboots are looked up. The latest ones come first.
const EXPLAINED_MAX: usize = 100;

/// The queries of one check or request.
pub(crate) struct Survey<'a> {
    ruler: &'a Ruler,
    tenant: &'a str,
    context: QueryContext,
    querier: Querier,
    /// Older lines must not be read, ns.
    earliest: i64,
    /// What the results lack.
    pub(crate) warnings: Vec<Warning>,
}

/// An error with its verdict.
#[derive(Debug)]
pub(super) struct Judged {
    pub(super) error: Error,
    /// The host of its last line.
    pub(super) host: String,
    /// Whether its service and its hosts have less than a week of logs.
    pub(super) is_learning: bool,
    /// Whether it is no problem, but can become one with its next line.
    pub(super) is_undecided: bool,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(ruler: &'a Ruler, tenant: &'a str, earliest: i64) -> Self {
        let context = QueryContext::of(&ruler.parts.limits, &[Arc::from(tenant)]);

        Survey { ruler, tenant, querier: ruler.querier(&context), context, earliest, warnings: Vec::new() }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.warnings.iter().all(Warning::is_advisory)
    }

    /// The lines of a period by message, without their history.
    pub(super) async fn count(
        &mut self,
        purpose: Purpose,
        period: Period,
        services: Services,
    ) -> Result<ErrorReport, QueryError> {
        let query =
            ErrorQuery { earliest: period.start.max(self.earliest), ..self.query(purpose, period, services) };

        self.find(query).await
    }

    async fn report(
        &mut self,
        purpose: Purpose,
        period: Period,
        services: Services,
    ) -> Result<ErrorReport, QueryError> {
        self.find(self.query(purpose, period, services)).await
    }

    async fn find(&mut self, query: ErrorQuery) -> Result<ErrorReport, QueryError> {
        let mut report: ErrorReport = Box::pin(errors::find(&self.querier, &self.context, query)).await?;

        // A service with too many messages makes only its own rows uncertain.
        add_distinct(&mut self.warnings, report.warnings.drain(..).filter(|_| !report.is_complete));
        Ok(report)
    }

    fn query(&self, purpose: Purpose, period: Period, services: Services) -> ErrorQuery {
        let mut query = ErrorQuery::all(Period { start: period.start.max(self.earliest), ..period });

        // The streams of an excluded service need no scan, unless they have other services too.
        if let Services::Except(names) = &services {
            let except = |name: &String| Matcher {
                name: STORED_LABEL.to_owned(),
                op: MatchOp::NotEqual,
                value: name.clone(),
            };
            query.log.selector.extend(names.iter().filter(|name| !is_collection(name)).map(except));
        }
        ErrorQuery { purpose, services, earliest: self.earliest, has_samples: false, ..query }
    }

    /// The errors of a period with their verdicts. A failed unit has one for each outage on each host.
    pub(super) async fn judge(
        &mut self,
        purpose: Purpose,
        period: Period,
        services: Services,
    ) -> Result<Vec<Judged>, QueryError> {
        if matches!(&services, Services::Only(names) if names.is_empty()) {
            return Ok(Vec::new());
        }
        let report: ErrorReport = self.report(purpose, period, services).await?;

        let (mut judged, followed) = self.outages(&report, period).await?;

        judged.extend(self.judge_rows(purpose, period, report, &followed).await?);
        Ok(judged)
    }

    /// Judges the rows of a report, except those about the failed units of the services that have outages instead.
    async fn judge_rows(
        &mut self,
        purpose: Purpose,
        period: Period,
        mut report: ErrorReport,
        followed: &BTreeSet<String>,
    ) -> Result<Vec<Judged>, QueryError> {
        report.rows.retain(|row| !(is_unit_failure(row) && followed.contains(&row.service)));

        let mut judged: Vec<Judged> = Vec::new();
        let new_times: BTreeMap<String, Vec<i64>> = self.new_times(purpose, &report, period).await?;
        let queries: BTreeMap<String, String> =
            report.services.into_iter().map(|row| (row.service, row.query)).collect();
        report.rows.sort_by_key(|row| std::cmp::Reverse(row.last));

        let mut lookups: usize = 0;
        for row in report.rows {
            let times = new_times.get(&row.service).into_iter().flatten().copied();
            let history = History {
                is_severe: row.is_severe && purpose == Purpose::Errors,
                previous: row.previous,
                is_first: row.is_first && purpose != Purpose::FailedOutcomes,
                other_new: History::before_event(times, row.first),
                surge: row.surge.map(|surge| (surge.start, surge.peak, surge.usual)),
            };

            // Only a problem of other lines is an error, and its service's errors do not include them.
            let mut error: Error =
                error_of(&row, if purpose == Purpose::Errors { &queries[&row.service] } else { &row.query });
            error.is_inferred = purpose != Purpose::Errors;
            error.is_new &= !error.is_inferred;

            let mut events: Vec<Event> = Vec::new();
            if (history.is_severe || error.has_reason(&history)) && lookups < EXPLAINED_MAX {
                lookups += 1;
                events = self.events_around(&row, error.has_reason(&history)).await?;
            }
            let is_expected = |at: i64| explain(&events, (&row.service, &row.message, history.is_severe), at);
            error.judge(history, is_expected);

            let [_, host] = row.end_hosts;
            let is_undecided: bool = error.reason.is_none() && (history.is_first || is_expected(error.last));
            judged.push(Judged { error, host, is_learning: row.is_learning, is_undecided });
        }
        Ok(judged)
    }

    /// When the services with a lesser new error have had new errors, in the period and in the two weeks before it.
    async fn new_times(
        &mut self,
        purpose: Purpose,
        report: &ErrorReport,
        period: Period,
    ) -> Result<BTreeMap<String, Vec<i64>>, QueryError> {
        let lesser =
            report.rows.iter().filter(|row| row.is_new() && !row.is_severe && purpose == Purpose::Errors);
        let services: BTreeSet<String> = lesser.map(|row| row.service.clone()).collect();
        let mut times: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        if services.is_empty() {
            return Ok(times);
        }

        let before = Period { start: period.start.saturating_sub(RARE_AFTER), end: period.start };
        let earlier: ErrorReport = self.report(purpose, before, Services::Only(services)).await?;
        for row in report.rows.iter().chain(&earlier.rows).filter(|row| row.is_new() && !is_unit_failure(row))
        {
            times.entry(row.service.clone()).or_default().extend(&row.new_at);
        }
        Ok(times)
    }

    /// What systemd has reported around the lines that decide about an error. One without a reason gets one only if
    /// its previous line was expected.
    async fn events_around(&mut self, row: &ErrorRow, has_reason: bool) -> Result<Vec<Event>, QueryError> {
        let hosts = BTreeSet::from(row.end_hosts.clone());
        let labels = Vec::from_iter(
            HOST_LABELS.into_iter().filter(|label| [HOST_LABELS[0], &row.host_label].contains(label)),
        );
        let times = row.previous.filter(|_| row.is_severe).into_iter().chain([row.first, row.last]);
        let mut events: Vec<Event> = Vec::new();
        let mut end: i64 = i64::MIN;

        for time in times {
            let period =
                Period { start: time.saturating_sub(STOP_MAX).max(end), end: time.saturating_add(STOP_MAX) };
            events.extend(self.events(None, (&labels, &hosts), period).await?);
            end = period.end;

            if !has_reason
                && !row.previous.is_some_and(|at| explain(&events, (&row.service, &row.message, true), at))
            {
                break;
            }
        }
        Ok(events)
    }

    /// The outages that the rows about failed units stand for, and the services whose lines name such a unit.
    async fn outages(
        &mut self,
        report: &ErrorReport,
        period: Period,
    ) -> Result<(Vec<Judged>, BTreeSet<String>), QueryError> {
        let (mut judged, mut followed) = (Vec::new(), BTreeSet::new());

        for service in &report.services {
            let is_own = |row: &ErrorRow| row.service == service.service && is_unit_failure(row);
            let rows = Vec::from_iter(report.rows.iter().filter(|row| is_own(row)));
            let Some(first) = rows.iter().map(|row| row.first).min() else { continue };

            let hosts: BTreeSet<String> =
                rows.iter().flat_map(|row| row.hosts.iter().chain(&row.end_hosts)).cloned().collect();
            let since = Period { start: first.saturating_sub(RUN_MAX), ..period };
            let events: Vec<Event> =
                self.events(Some(&service.service), (&HOST_LABELS, &hosts), since).await?;

            for outage in outages(&events, period.end.min(self.ruler.parts.env.clock.now()))
                .into_iter()
                .filter(|outage| outage.last >= first)
            {
                let host: String = outage.place[1].clone();
                let has_it = |row: &&&ErrorRow| {
                    (row.first..=row.last).contains(&outage.last) && row.hosts.contains(&host)
                };
                let row: &ErrorRow = rows.iter().find(has_it).unwrap_or(&rows[0]);
                let is_failure = |event: &&Event| {
                    event.step == Step::Failed
                        && event.host == host
                        && (outage.first..=outage.last).contains(&event.at)
                };

                let error = Error {
                    hosts: Vec::from_iter((!host.is_empty()).then(|| host.clone())),
                    count: events.iter().filter(is_failure).count() as u64,
                    first: outage.first,
                    last: outage.last,
                    reason: Some(Reason::Unit(outage)),
                    ..error_of(row, &service.query)
                };
                judged.push(Judged { error, host, is_learning: row.is_learning, is_undecided: true });
            }

            if events.iter().any(|event| event.step == Step::Failed && !event.unit.is_empty()) {
                followed.insert(service.service.clone());
            }
        }
        Ok((judged, followed))
    }
}

/// Adds the inferred errors that are problems, unless their message is listed already.
pub(super) fn add_inferred(all: &mut Vec<Judged>, inferred: Vec<Judged>) {
    for judged in inferred.into_iter().filter(|judged| judged.error.reason.is_some()) {
        let Error { service, message, .. } = &judged.error;
        if all.iter().all(|other| (&other.error.service, &other.error.message) != (service, message)) {
            all.push(judged);
        }
    }
}

pub(super) fn is_unit_failure(row: &ErrorRow) -> bool {
    row.is_severe && Step::of(&row.message) == Some(Step::Failed)
}

fn error_of(row: &ErrorRow, service_query: &str) -> Error {
    Error {
        service: row.service.clone(),
        message: row.message.clone(),
        aliases: row.aliases.clone(),
        hosts: row.hosts.clone(),
        count: row.count,
        first: row.first,
        last: row.last,
        is_new: row.is_new(),
        is_certain: row.is_exact,
        is_inferred: false,
        query: row.query.clone(),
        service_query: service_query.to_owned(),
        reason: None,
    }
}
