//! What changed and Patterns: the messages of a selected period by source, compared with those of a baseline.
//!
//! 1. One pass over each period counts the messages of each source exactly, and estimates the values of its fields.
//! 2. One pass over the *history*, the time before the baseline, shows which differences are usual.
//! 3. The few values and numbers that seem to have changed are counted with the queries of their rows.
//! 4. A pass over the same time of earlier days sets aside what is routine (`daily`).
//! 5. If changes remain, two passes without the search find the first-time messages before them (`leads`).
//! 6. The rows are joined into events in the order of time, and the first ones get a sample line.
//!
//! Only this file, `coverage`, `daily`, `leads`, `pass` and `subquery` do I/O.

mod buckets;
mod by_host;
mod counter;
mod counts;
mod coverage;
mod daily;
mod difference;
mod events;
pub(crate) mod families;
mod fields;
mod findings;
mod leads;
pub(crate) mod naming;
mod numbers;
pub(crate) mod pass;
mod ranking;
mod report;
pub(crate) mod selection;
mod services;
mod shortlist;
mod significance;
pub(crate) mod subquery;
mod surroundings;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod vocabulary;

use std::time::Duration;

use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::message::SENTENCE_FIELDS;
use grapevine_logql::parse::parse_log;
use grapevine_logql::reservation::Reservation;
use grapevine_macros::compile_once;
use tokio::time::Instant;

use self::by_host::Host;
use self::counts::{BUCKETS, HISTORY_PERIODS_MAX, Timeline};
pub use self::counts::{Kind, Period};
use self::difference::{Finding, Role};
use self::fields::DETAILS_MAX;
use self::ranking::Judged;
pub use self::ranking::Verdict;
pub use self::report::{Assessment, Report, Row, history_periods};
use self::report::{Groups, Queries};
pub use self::selection::wider_queries;
use self::significance::RATIO_MIN;
use self::subquery::{ChangeSubquery, Detail, Pass, TABLE_BYTES_MAX};
use self::surroundings::HISTORY_LINES;
pub use self::surroundings::{Surroundings, earlier_days, lead_period, lookback_periods};
use self::table::Table;
use crate::response::error::QueryError;
use crate::response::result::{LogLine, Value};
use crate::response::warnings::{Warning, add_distinct};
use crate::subquery::Subquery;
use crate::{LogQuery, Querier, QueryContext};

/// The maximum number of sample lines, their size, and the time for all. Each needs a small query.
const SAMPLES_MAX: usize = 64;
const SAMPLE_BYTES_MAX: usize = 1000;
const SAMPLES_TIMEOUT: Duration = Duration::from_secs(10);

/// Compares two periods. All passes together have one query timeout.
///
/// # Errors
/// As for a query.
#[compile_once]
pub async fn compare(
    querier: &Querier,
    context: &QueryContext,
    log: LogExpr,
    selected: Period,
    baseline: Period,
    surroundings: Surroundings,
) -> Result<Report, QueryError> {
    let lookback: Option<Period> = surroundings.lookback;
    let mut run = Run { surroundings, ..Run::new(querier, context, log) };
    let pass = Pass { baseline_start: Some(baseline.start), ..run.pass(selected, Detail::Fields) };
    let now = run.read_required(run.log.clone(), pass).await?;
    let before = run.read_required(run.log.clone(), Pass { period: baseline, ..pass }).await?;

    run.report.count = now.total().lines;
    run.report.baseline_count = before.total().lines;
    run.report.baseline = Some(baseline);
    if run.report.count > 0 {
        run.check_baseline(selected, baseline).await?;
    }

    let mut timeline = Timeline { selected, baseline, history_periods: 0, empty_periods: 0 };
    let history = run.read_history(&mut timeline, lookback).await?;
    let memory = budget::reservation();
    let find = move || findings::find(services::join([now, before, history]), timeline, memory);
    let found = querier.env.exec.run(Lane::Scan, find).await?;
    run.report.is_truncated |= found.is_truncated;
    run.memory = found.memory;

    let mut judged = found.judged;
    judged.extend(run.count_nominations(found.nominations, timeline).await?);

    run.set_daily_aside(&mut judged, &run.log.clone(), selected).await?;
    ranking::set_stray_absences_aside(&mut judged);
    run.add_leads(&mut judged, timeline).await?;

    let wider: Option<LogExpr> = run.surroundings.log.take();
    run.finish(move |own, memory| {
        let queries = Queries { own, of_leads: wider.as_ref().unwrap_or(own) };
        report::changes(&events::arrange(judged, timeline), queries, memory)
    })
    .await
}

/// Counts the messages of a period by service. The baseline is left out if it cannot be read whole.
///
/// # Errors
/// As for a query.
#[compile_once]
pub async fn messages(
    querier: &Querier,
    context: &QueryContext,
    log: LogExpr,
    selected: Period,
    baseline: Option<Period>,
) -> Result<Report, QueryError> {
    let mut run = Run::new(querier, context, log);
    let now = run.read_required(run.log.clone(), run.pass(selected, Detail::Messages)).await?;

    let mut before = Table::default();
    if let Some(period) = baseline
        && let Some(table) = run.read_optional(run.log.clone(), run.pass(period, Detail::Messages)).await?
        && table.sources().all(|(_, source)| !source.lacks_messages)
    {
        before = table;
        run.report.baseline = baseline;
    }

    run.report.count = now.total().lines;
    run.report.baseline_count = before.total().lines;
    run.finish(move |log, memory| {
        report::patterns(&Vec::from_iter(services::join([now, before, Table::default()])), log, memory)
    })
    .await
}

/// A running comparison.
struct Run<'a> {
    querier: &'a Querier,
    context: &'a QueryContext,
    log: LogExpr,
    surroundings: Surroundings,
    deadline: Instant,
    /// The memory of the tables, and of what is derived from them.
    memory: Reservation,
    report: Report,
}

impl<'a> Run<'a> {
    fn new(querier: &'a Querier, context: &'a QueryContext, log: LogExpr) -> Self {
        let deadline = Instant::now() + context.timeout;
        let log = selection::as_search(log);

        Run {
            querier,
            context,
            log,
            surroundings: Surroundings::default(),
            deadline,
            memory: budget::reservation(),
            report: Report::default(),
        }
    }

    /// The context of the next step, with the remaining time.
    fn context(&self) -> QueryContext {
        QueryContext {
            timeout: self.deadline.saturating_duration_since(Instant::now()),
            ..self.context.clone()
        }
    }

    fn warn(&mut self, warnings: impl IntoIterator<Item = Warning>) {
        if !injected::is("hides-comparison-warnings") {
            add_distinct(&mut self.report.warnings, warnings);
        }
    }

    fn pass(&self, period: Period, detail: Detail) -> Pass {
        let table_bytes = TABLE_BYTES_MAX.min(self.querier.env.exec.budget().query_bytes_max() / 12);
        Pass { period, buckets: BUCKETS, detail, table_bytes, baseline_start: None }
    }

    async fn read(
        &mut self,
        context: QueryContext,
        subquery: ChangeSubquery,
    ) -> Result<(Table, Vec<Warning>), QueryError> {
        let (querier, context) = self.querier.route(&context, [&subquery.log.selector[..]])?;
        let result = Box::pin(querier.look_up(&context, subquery.range(), &subquery)).await?;

        self.memory.grow(3 * result.found.table.bytes())?;
        Ok((result.found.table, result.warnings))
    }

    /// Reads counts that the result contains.
    async fn read_required(&mut self, log: LogExpr, pass: Pass) -> Result<Table, QueryError> {
        let (table, warnings) = self.read(self.context(), ChangeSubquery { log, pass }).await?;
        self.warn(warnings);

        if table.sources().any(|(_, source)| source.lacks_messages) {
            self.warn([Warning::incomplete(
                "there are too many different messages to count all; narrow the search",
            )]);
        }
        self.report.is_truncated |=
            table.sources().any(|(_, source)| source.lacks_messages || source.lacks_fields);
        Ok(table)
    }

    /// Reads counts that only refine the result, unless that is too expensive or they lack more than the result does.
    async fn read_optional(&mut self, log: LogExpr, pass: Pass) -> Result<Option<Table>, QueryError> {
        let mut context = self.context();
        context.timeout /= 3;

        match self.read(context, ChangeSubquery { log, pass }).await {
            Ok((table, warnings)) => {
                let is_known =
                    |new: &Warning| self.report.warnings.iter().any(|known| known.text == new.text);
                if !warnings.iter().all(is_known) {
                    return Ok(None);
                }

                self.warn(warnings);
                Ok(Some(table))
            }
            Err(QueryError::TimedOut | QueryError::TooManyStreams) => Ok(None),
            Err(error) if error.is_too_large() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn history_pass(&self, timeline: Timeline, detail: Detail) -> Pass {
        Pass { buckets: timeline.history_periods, ..self.pass(timeline.history(), detail) }
    }

    /// Reads the history, and adds it to the timeline.
    async fn read_history(
        &mut self,
        timeline: &mut Timeline,
        lookback: Option<Period>,
    ) -> Result<Table, QueryError> {
        let allowed = lookback.map_or(0, |lookback| lookback.length() / timeline.baseline.length().max(1));
        let affordable =
            (HISTORY_LINES / self.report.baseline_count.max(1)).clamp(2, HISTORY_PERIODS_MAX as u64);
        let history_periods = allowed.clamp(0, affordable as i64) as usize;
        if history_periods == 0 || self.report.count == 0 && self.report.baseline_count == 0 {
            return Ok(Table::default());
        }

        let pass = self.history_pass(Timeline { history_periods, ..*timeline }, Detail::Messages);
        let Some(table) = self.read_optional(self.log.clone(), pass).await? else {
            return Ok(Table::default());
        };

        timeline.history_periods = history_periods;
        timeline.empty_periods =
            table.total().buckets.iter().next().map_or(history_periods, |(period, _)| period);
        let start: i64 = pass.period.bucket_start(timeline.empty_periods, history_periods);
        self.report.history = Some(Period { start, ..pass.period }).filter(|history| history.length() > 0);
        Ok(table)
    }

    /// Counts the best nominations with their own queries, and returns those that have changed.
    async fn count_nominations(
        &mut self,
        mut nominations: Vec<Finding>,
        timeline: Timeline,
    ) -> Result<Vec<Judged>, QueryError> {
        let important = nominations.partition_point(|finding| finding.role != Role::Detail);
        nominations.truncate(important + DETAILS_MAX);

        let mut changed = Vec::new();
        for mut finding in nominations {
            // The result is useful without them, so they must not make it time out.
            if finding.role == Role::Secondary && self.context().timeout < self.context.timeout / 2 {
                self.report.is_truncated = true;
                continue;
            }

            // The filters can make a query too long.
            let Ok(log) = parse_log(&finding.subject.query(&finding.scope, &self.log)) else {
                self.report.is_truncated = true;
                continue;
            };
            let now = self.read_required(log.clone(), self.pass(timeline.selected, Detail::Lines)).await?;
            let before = self.read_required(log.clone(), self.pass(timeline.baseline, Detail::Lines)).await?;

            finding.series.selected = now.total();
            finding.series.baseline = before.total();
            let (selected, baseline) = finding.series.totals();
            if !finding.series.is_gone() && selected < (RATIO_MIN * baseline).max(1.0) {
                continue;
            }

            if !finding.scope.names_hosts {
                finding.scope.hosts = now
                    .into_sources()
                    .chain(before.into_sources())
                    .map(|(source, _)| Host::from(source.host))
                    .collect();
            }
            if finding.role != Role::Detail && !timeline.known_periods().is_empty() {
                let history = self.read_optional(log, self.history_pass(timeline, Detail::Lines)).await?;
                finding.series.history = history.unwrap_or_default().total();
            }
            changed.push(Judged::new(finding, timeline));
        }
        Ok(changed)
    }

    async fn finish(
        mut self,
        rows: impl FnOnce(&LogExpr, &mut Reservation) -> Groups + Send + 'static,
    ) -> Result<Report, QueryError> {
        let log = self.log.clone();
        let mut memory = budget::reservation();
        let (rows, memory) =
            self.querier.env.exec.run(Lane::Scan, move || (rows(&log, &mut memory), memory)).await;
        let (mut groups, is_truncated) = rows?;

        self.memory = memory;
        self.add_samples(&mut groups).await;
        Ok(Report { groups, is_truncated: is_truncated || self.report.is_truncated, ..self.report })
    }

    /// Groups take turns. The counts are valid without samples, so a failure only ends this step.
    async fn add_samples(&mut self, groups: &mut [Vec<Row>]) {
        self.deadline = Instant::now() + SAMPLES_TIMEOUT.min(self.context().timeout / 2);
        let mut rows = Vec::new();
        for group in groups {
            rows.extend(group.iter_mut().enumerate());
        }

        rows.sort_by_key(|(rank, row)| (!row.is_significant(), *rank));
        rows.truncate(SAMPLES_MAX);

        for (_, row) in rows {
            let start = row.sample_time();
            let has_name: bool = row.kind == Kind::Message && row.assessment.is_some();
            let fields: &str = if has_name { r#" | __fields__="*""# } else { "" };
            let Ok(log) = parse_log(&format!("{}{fields}", row.query)) else { continue };
            let Ok(found) = self.last_line(log, Period { start, end: start.saturating_add(1) }).await else {
                break;
            };
            let Some(found) = found else { continue };

            row.summary = Some(self.querier.sentence(self.context, found.clone()).await);
            let LogLine { line, labels, .. } = found;
            row.sample =
                Some(String::from_utf8_lossy(&line[..line.len().min(SAMPLE_BYTES_MAX)]).into_owned());
            if has_name {
                let has_field = |field: &&str| !labels.parsed.get(field).is_empty();
                row.name = SENTENCE_FIELDS.iter().copied().find(has_field).unwrap_or_default().to_owned();
            }
        }
    }

    async fn last_line(
        &self,
        log: LogExpr,
        Period { start, end }: Period,
    ) -> Result<Option<LogLine>, QueryError> {
        let query = LogQuery { log, start, end, limit: 1, forward: false, interval: 0 };

        Ok(match self.querier.lines(&self.context(), query).await?.value {
            Value::Lines(mut lines) => lines.pop(),
            Value::Numbers(_) => None,
        })
    }
}
