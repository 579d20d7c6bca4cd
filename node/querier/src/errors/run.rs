//! Sends the passes of one request, and reads no more of the history than the result needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use tokio::time::Instant;

use super::report::{ErrorReport, ErrorRow, Evidence, Surges};
use super::subquery::{Detail, ErrorSubquery, Pass, ReservedTable, TABLE_BYTES_MAX};
use super::surge::{self, Surge};
use super::table::{CLIENT_ERROR, DAY, HISTORY, LEARNING, Service, Sighting, Table};
use super::{ErrorQuery, Purpose, Services, samples};
use crate::changes::Period;
use crate::changes::selection::{all_services, any_of, as_search, equal, parse_row_query, streams_of};
use crate::changes::table::SERVICE_LABEL;
use crate::columns::rows::selects_all_lines;
use crate::response::error::QueryError;
use crate::response::warnings::{Warning, add_distinct};
use crate::subquery::Subquery;
use crate::{Querier, QueryContext};

/// How far before the period each pass of the history starts. Most errors have a predecessor in the first, which does not
/// parse the unflushed lines.
const HISTORY_STEPS: [(i64, Detail); 4] = [
    (DAY, Detail::Summaries),
    (DAY / 24, Detail::Messages),
    (DAY, Detail::Messages),
    (HISTORY, Detail::Messages),
];
/// How far back each pass of the baseline of surges reads. The first one rules out most services.
const BASELINE_STEPS: [i64; 2] = [5 * DAY, HISTORY];
/// The maximum number of sample lines, their size, and the time for all.
const SAMPLES_MAX: usize = 32;
const SAMPLE_BYTES_MAX: usize = 1000;
const SAMPLES_TIMEOUT: Duration = Duration::from_secs(10);

/// A running request.
pub(super) struct Run<'a> {
    querier: &'a Querier,
    context: &'a QueryContext,
    log: LogExpr,
    purpose: Purpose,
    period: Period,
    deadline: Instant,
    selected: ReservedTable,
    history: ReservedTable,
    surges: Arc<Surges>,
    /// What the history lacks. It matters only if an error has no predecessor.
    history_warnings: Vec<Warning>,
}

impl<'a> Run<'a> {
    pub(super) fn new(querier: &'a Querier, context: &'a QueryContext, query: &ErrorQuery) -> Self {
        Run {
            querier,
            context,
            log: as_search(query.log.clone()),
            purpose: query.purpose,
            period: query.period,
            deadline: Instant::now() + context.timeout,
            selected: ReservedTable::new(0),
            history: ReservedTable::new(table_bytes(querier)),
            surges: Arc::default(),
            history_warnings: Vec::new(),
        }
    }

    pub(super) async fn complete(mut self, query: &ErrorQuery) -> Result<ErrorReport, QueryError> {
        let &ErrorQuery { earliest, purpose, .. } = query;
        let mut warnings: Vec<Warning> = self.read_period(&query.services, earliest).await?;

        let starts: BTreeMap<String, i64> = if purpose == Purpose::FailedOutcomes {
            BTreeMap::new()
        } else {
            self.read_history(earliest).await?
        };
        let busy: Vec<String> = self.services_above(&Table::default());
        let needs_age = |(name, service): &(&str, &Service)| {
            purpose == Purpose::List
                || !service.severe.is_empty()
                || starts.contains_key(*name)
                || busy.iter().any(|busy| busy == name)
        };
        let names = self.evidence().services().filter(needs_age).map(|(name, _)| name.to_owned());
        self.read_ages(names.collect(), earliest).await?;
        self.read_surges(earliest).await?;

        let mut unusual =
            starts.values().chain(self.surges.values().flatten().map(|(surge, _)| &surge.start));
        let is_history_wanted: bool = purpose == Purpose::List || earliest != self.period.start;
        if is_history_wanted && unusual.any(|start| start.saturating_sub(HISTORY).max(0) < earliest) {
            let text =
                "the query limits do not allow reading the preceding 30 days; known errors may seem new";
            self.history_warnings.push(Warning::incomplete(text));
        }
        let has_unusual: bool = !starts.is_empty() || !self.surges.is_empty();
        if has_unusual {
            add_distinct(&mut warnings, std::mem::take(&mut self.history_warnings));
        }

        let is_exact: bool = warnings.is_empty();
        let is_complete: bool = warnings.iter().all(Warning::is_advisory);
        let log: LogExpr = self.log.clone();
        let now: i64 = self.period.end.min(self.querier.env.clock.now());
        let (mut report, sightings) =
            self.decide(move |evidence| evidence.report(&log, now, purpose, is_exact)).await?;

        warnings.extend(report.services.iter().filter(|service| service.is_truncated).map(|service| {
            Warning::incomplete(format!(
                "service `{}` has too many different error messages to count all; its rarest errors may be missing or seem new",
                service.service
            ))
        }));

        if query.has_samples {
            self.add_samples(&mut report.rows, &sightings).await;
        }
        Ok(ErrorReport { history_start: report.history_start.max(earliest), warnings, is_complete, ..report })
    }

    /// Counts the lines of the period.
    async fn read_period(&mut self, services: &Services, earliest: i64) -> Result<Vec<Warning>, QueryError> {
        let mut log: LogExpr = self.log.clone();
        if let Services::Only(names) = services {
            log.selector.push(streams_of(&Vec::from_iter(names.iter().cloned()), true));
        }

        let mut warnings: Vec<Warning> = Vec::new();
        if self.period.length() > 0 {
            (self.selected, warnings) = self.read(self.context(), log, self.period, Detail::Hosts).await?;
        }

        let lines_min: u64 = if earliest < self.period.start { self.purpose.lines_min() } else { 0 };
        self.selected
            .table
            .services
            .retain(|name, service| services.contains(name) && service.totals.lines >= lines_min);
        for service in self.selected.table.services.values_mut().filter(|_| self.purpose != Purpose::List) {
            service.messages.retain(|text, _| !text.starts_with(CLIENT_ERROR));
        }
        Ok(warnings)
    }

    fn evidence(&self) -> Evidence<'_> {
        Evidence {
            period: self.period,
            selected: &self.selected.table,
            history: &self.history.table,
            surges: &self.surges,
        }
    }

    /// Evaluates the tables outside the runtime, because joining many messages into families takes time.
    async fn decide<T: Send + 'static>(
        &mut self,
        decide: impl FnOnce(Evidence<'_>) -> T + Send + 'static,
    ) -> Result<T, QueryError> {
        let _families = budget::reserve(2 * self.selected.table.bytes() + self.history.table.bytes())?;
        let period: Period = self.period;
        let selected = std::mem::replace(&mut self.selected, ReservedTable::new(0));
        let history = std::mem::replace(&mut self.history, ReservedTable::new(0));
        let surges: Arc<Surges> = self.surges.clone();
        let work = move || {
            (
                decide(Evidence {
                    period,
                    selected: &selected.table,
                    history: &history.table,
                    surges: &surges,
                }),
                selected,
                history,
            )
        };

        let result: T;
        (result, self.selected, self.history) = self.querier.env.exec.run(Lane::Scan, work).await;
        Ok(result)
    }

    /// The context of the next step, with the remaining time.
    fn context(&self) -> QueryContext {
        QueryContext {
            timeout: self.deadline.saturating_duration_since(Instant::now()),
            ..self.context.clone()
        }
    }

    async fn read(
        &self,
        context: QueryContext,
        mut log: LogExpr,
        period: Period,
        detail: Detail,
    ) -> Result<(ReservedTable, Vec<Warning>), QueryError> {
        if let Some(stage) = self.purpose.stage().filter(|_| detail != Detail::Age) {
            log.stages = vec![stage];
        }

        let pass = Pass { period, detail, table_bytes: table_bytes(self.querier) };
        let subquery = ErrorSubquery { log, pass };
        let (querier, context) = self.querier.route(&context, [&subquery.log.selector[..]])?;
        let result = Box::pin(querier.look_up(&context, subquery.range(), &subquery)).await?;

        Ok((result.found, if injected::is("hides-error-warnings") { Vec::new() } else { result.warnings }))
    }

    /// Adds a period of some services to the history.
    async fn read_services(
        &mut self,
        names: &[String],
        period: Period,
        detail: Detail,
    ) -> Result<(), QueryError> {
        if names.is_empty() {
            return Ok(());
        }

        // Older lines of a service may lack its label.
        self.read_streams(streams_of(names, true), period, detail).await
    }

    /// Adds a period of some streams to the history. If that is too expensive, the rows are still worth returning.
    async fn read_streams(
        &mut self,
        streams: Matcher,
        period: Period,
        detail: Detail,
    ) -> Result<(), QueryError> {
        if period.length() <= 0 {
            return Ok(());
        }

        let mut selector: Vec<Matcher> =
            self.log.selector.iter().filter(|matcher| is_reserved(matcher)).cloned().collect();
        selector.push(streams);
        let log: LogExpr = as_search(LogExpr { selector, stages: Vec::new() });
        let mut context: QueryContext = self.context();
        context.timeout = context.timeout / 4 * 3;

        match self.read(context, log, period, detail).await {
            Ok((found, warnings)) => {
                let mut history = std::mem::replace(&mut self.history, ReservedTable::new(0));
                let merge = move || history.add(found.table.into_parts()).map(|()| history);

                self.history = self.querier.env.exec.run(Lane::Scan, merge).await?;
                self.history_warnings.extend(warnings);
            }
            Err(error)
                if matches!(error, QueryError::TimedOut | QueryError::TooManyStreams)
                    || error.is_too_large() =>
            {
                self.history_warnings.push(Warning::incomplete(format!(
                    "failed to read the preceding 30 days, so known errors may seem new: {error}"
                )));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Looks for the predecessors of the errors. Returns the services that have an error without one, and its time.
    async fn read_history(&mut self, earliest: i64) -> Result<BTreeMap<String, i64>, QueryError> {
        let mut starts = BTreeMap::from_iter(
            self.evidence().services().map(|(name, _)| (name.to_owned(), self.period.start)),
        );
        // A stored name may select only a part of a derived service.
        let has_derived: bool = self.evidence().services().any(|(_, service)| service.is_derived);
        let is_whole = |matcher: &Matcher| match matcher.name == SERVICE_LABEL {
            true => !has_derived || matcher.op == MatchOp::NotEqual || *matcher == all_services(),
            false => is_reserved(matcher),
        };
        let has_whole_services: bool =
            self.log.selector.iter().all(is_whole) && selects_all_lines(&self.log.stages);

        let mut end: i64 = if has_whole_services { self.period.start } else { self.period.end };
        for (step, detail) in HISTORY_STEPS {
            let Some(first) = starts.values().min() else { break };
            let needed: i64 = first.saturating_sub(HISTORY).min(self.period.start);
            let start: i64 = self.period.start.saturating_sub(step).max(needed).max(earliest);
            let names = Vec::from_iter(starts.into_keys());

            self.read_services(&names, Period { start, end }, detail).await?;
            if detail == Detail::Messages {
                end = end.min(start);
            }

            let lines_min: u64 = self.purpose.lines_min();
            let with_start = move |evidence: Evidence<'_>, name: String| {
                evidence.first_start(&name, lines_min).map(|start| (name, start))
            };
            starts = self
                .decide(move |evidence| {
                    names.into_iter().filter_map(|name| with_start(evidence, name)).collect()
                })
                .await?;
        }
        Ok(starts)
    }

    /// Looks for the oldest lines of some services and their hosts, until each is known to be learned. Most have one in the
    /// first period.
    async fn read_ages(&mut self, mut names: Vec<String>, earliest: i64) -> Result<(), QueryError> {
        let start: i64 = self.period.start;
        let before = |from: i64, to: i64| Period {
            start: start.saturating_sub(from).max(earliest),
            end: start.saturating_sub(to),
        };

        for period in [before(LEARNING + DAY, LEARNING), before(HISTORY, 0), before(i64::MAX, HISTORY)] {
            names.retain(|name| self.evidence().learned_from(name) > start);
            self.read_services(&names, period, Detail::Age).await?;

            names.retain(|name| self.evidence().learned_from(name) > start);
            for streams in self.streams_of_hosts(&names) {
                self.read_streams(streams, period, Detail::Age).await?;
            }
        }
        Ok(())
    }

    /// A matcher for each label with which the errors of some services name their hosts.
    fn streams_of_hosts(&self, names: &[String]) -> Vec<Matcher> {
        let hosts = BTreeSet::from_iter(names.iter().flat_map(|name| self.evidence().hosts(name)).cloned());
        if hosts.is_empty() || injected::is("ignores-ages-of-hosts") {
            return Vec::new();
        }

        let messages = names.iter().flat_map(|name| self.selected.table.services[name].messages.values());
        let sightings = messages.flat_map(|occurrences| occurrences.ends.iter().flatten());
        let labels =
            BTreeSet::from_iter(sightings.map(|end| &end.host_label).filter(|label| !label.is_empty()));

        let hosts = Vec::from_iter(hosts);
        labels.into_iter().map(|label| any_of(label, &hosts)).collect()
    }

    /// The surges of a service, given what is known of its baseline. Only a list needs more than the latest one.
    fn surges_of(&self, name: &str, baseline: &Table) -> Vec<Surge> {
        let usual: u64 = baseline.services.get(name).map_or(0, |service| surge::usual(&service.activity));
        let activity = &self.selected.table.services[name].activity;

        match self.purpose {
            Purpose::List => surge::find_all(activity, usual),
            _ => Vec::from_iter(surge::find(activity, usual)),
        }
    }

    fn services_above(&self, baseline: &Table) -> Vec<String> {
        let names = self.selected.table.services.keys();

        names.filter(|name| !self.surges_of(name, baseline).is_empty()).cloned().collect()
    }

    /// Finds the services whose errors surge, and which messages they have then.
    async fn read_surges(&mut self, earliest: i64) -> Result<(), QueryError> {
        let start: i64 = self.period.start.max(self.period.end.saturating_sub(surge::LOOKBACK));
        let mut names: Vec<String> = self.services_above(&Table::default());
        names.retain(|_| self.purpose != Purpose::Failures);
        names.retain(|name| {
            let learned_from: i64 = self.evidence().learned_from(name);
            self.purpose == Purpose::Errors
                || self
                    .surges_of(name, &Table::default())
                    .last()
                    .is_some_and(|surge| learned_from < surge.end)
        });

        // The passes of the history overlap, so the baseline needs a table of its own.
        let history = std::mem::replace(&mut self.history, ReservedTable::new(table_bytes(self.querier)));
        let mut end: i64 = start;
        for step in BASELINE_STEPS {
            let period = Period { start: start.saturating_sub(step).max(earliest), end };
            self.read_services(&names, period, Detail::Messages).await?;

            end = end.min(period.start);
            names.retain(|name| !self.surges_of(name, &self.history.table).is_empty());
        }
        let baseline = std::mem::replace(&mut self.history, history);

        let mut surges = Surges::new();
        let of_service = |name: &String| {
            Vec::from_iter(
                self.surges_of(name, &baseline.table).into_iter().map(|surge| (name.clone(), surge)),
            )
        };
        let found =
            Vec::from_iter(names.iter().flat_map(of_service).filter(|_| !injected::is("ignores-surges")));
        for (name, surge) in found {
            let period =
                Period { start: surge.start.max(self.period.start), end: surge.end.min(self.period.end) };
            let mut log: LogExpr = self.log.clone();
            log.selector.push(streams_of(
                std::slice::from_ref(&name),
                self.selected.table.services[&name].is_derived,
            ));

            let (mut during, warnings) = self.read(self.context(), log, period, Detail::Messages).await?;
            self.history_warnings.extend(warnings);
            let service = during.table.services.remove(&name);
            surges.entry(name).or_default().extend(service.map(|service| (surge, service)));
        }
        self.surges = Arc::new(surges);
        Ok(())
    }

    /// Unusual rows come first, in their order, and then services take turns. The counts are valid without samples, so a
    /// failure only ends this step.
    async fn add_samples(&mut self, rows: &mut [ErrorRow], sightings: &[Option<Sighting>]) {
        self.deadline = Instant::now() + SAMPLES_TIMEOUT.min(self.context().timeout / 2);
        let groups =
            rows.chunk_by(|one, next| one.service == next.service && one.is_unusual() == next.is_unusual());
        let mut ranked: Vec<(usize, usize)> = groups.flat_map(|group| 0..group.len()).enumerate().collect();
        ranked.sort_by_key(|(position, rank)| (!rows[*position].is_unusual()).then_some(*rank));

        let query_of = |(position, _): (usize, usize)| {
            let (mut log, sample) =
                parse_row_query(&rows[position].query).zip(sightings[position].as_ref())?;
            log.selector
                .extend((!sample.host_label.is_empty()).then(|| equal(&sample.host_label, &sample.host)));

            Some((position, (log, sample.time)))
        };
        let (positions, wanted): (Vec<usize>, Vec<(LogExpr, i64)>) =
            ranked.into_iter().take(SAMPLES_MAX).filter_map(query_of).unzip();
        let lines = Box::pin(samples::read(self.querier, &self.context(), &wanted)).await;

        for (position, found) in positions.into_iter().zip(lines) {
            let Some(found) = found else { continue };
            let text = String::from_utf8_lossy(&found.line[..found.line.len().min(SAMPLE_BYTES_MAX)]);

            rows[position].sample = Some(text.into_owned());
            rows[position].summary = Some(self.querier.sentence(self.context, found).await);
        }
    }
}

fn table_bytes(querier: &Querier) -> usize {
    TABLE_BYTES_MAX.min(querier.env.exec.budget().query_bytes_max() / 12)
}

/// Whether a matcher chooses tenants or a kind of stream, such as audit records. The history has such matchers too.
fn is_reserved(matcher: &Matcher) -> bool {
    matcher.name.starts_with("__")
}
