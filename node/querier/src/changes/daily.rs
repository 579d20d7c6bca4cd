//! Recognizes the changes that happen at the same time every day, such as timers, nightly jobs and the end of office hours.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::ast::LogExpr;
use grapevine_logql::message::Template;
use grapevine_logql::parse::parse_log;

use super::Run;
use super::counts::{Counts, HISTORY_PERIODS_MAX, Period};
use super::difference::Finding;
use super::ranking::{Judged, Verdict};
use super::selection::{Scope, Subject, streams_of};
use super::subquery::{Detail, Pass};
use super::surroundings::{DAY, DRIFT, HISTORY_LINES, MINUTE, earlier_days};
use super::table::{Source, SourceCounts};
use super::vocabulary::Class;
use crate::response::error::QueryError;

/// A change is routine if so many of the earlier days had it.
const DAYS_MIN: usize = 2;
/// Errors and silences must be more punctual, because a wrong guess would set an incident aside.
const FAILURE_DRIFT: i64 = 10 * MINUTE;
/// The maximum number of services that the queries name. With more, they read all.
const SERVICES_MAX: usize = 20;

impl Run<'_> {
    /// Gives the significant findings that earlier days had at the same time the verdict `Recurring`.
    pub(super) async fn set_daily_aside(
        &mut self,
        judged: &mut [Judged],
        log: &LogExpr,
        selected: Period,
    ) -> Result<(), QueryError> {
        let days: Vec<Period> = earlier_days(selected);
        let days: &[Period] = &days[..days.len().min(self.surroundings.days)];
        let mut open: Vec<(&mut Judged, Vec<i64>)> = Vec::from_iter(
            judged.iter_mut().filter(|one| one.verdict == Verdict::Significant).map(|one| (one, Vec::new())),
        );

        for (age, day) in days.iter().enumerate() {
            open.retain(|(_, times)| times.len() < DAYS_MIN && times.len() + days.len() - age >= DAYS_MIN);
            if open.is_empty() {
                break;
            }

            let pass = Pass { buckets: HISTORY_PERIODS_MAX, ..self.pass(*day, Detail::Messages) };
            let services = open.iter().map(|(one, _)| &one.finding.scope);
            let Some(table) = self.read_optional(of_services(log, services), pass).await? else {
                break;
            };

            let mut by_service: BTreeMap<&str, Vec<(&Source, &SourceCounts)>> = BTreeMap::new();
            for (source, counts) in table.sources() {
                by_service.entry(&source.service.name).or_default().push((source, counts));
            }

            for (one, times) in &mut open {
                let sources =
                    by_service.get(one.finding.scope.service.as_str()).map_or(&[][..], Vec::as_slice);
                let Some(counts) = self.earlier_counts(&one.finding, sources, log, pass).await? else {
                    continue;
                };
                let same_time: Period =
                    one.finding.pause.unwrap_or(selected).earlier_by((age as i64 + 1) * DAY);

                times.extend(similar_time(&one.finding, &counts, *day, same_time));
                if times.len() == DAYS_MIN {
                    one.verdict = Verdict::Recurring;
                    one.also_at = times.iter().rev().copied().collect();
                }
            }
            if table.total().lines > HISTORY_LINES {
                break;
            }
        }
        Ok(())
    }

    /// The lines of a finding on an earlier day, if they can be counted. Those of a value need their own query.
    async fn earlier_counts(
        &mut self,
        Finding { scope, subject, .. }: &Finding,
        of_service: &[(&Source, &SourceCounts)],
        log: &LogExpr,
        pass: Pass,
    ) -> Result<Option<Counts>, QueryError> {
        let mut sum = Counts::default();
        let sources =
            of_service.iter().filter(|(source, _)| scope.has_source(source)).map(|(_, counts)| counts);

        match subject {
            Subject::Source => sources.for_each(|source| sum.add(&source.total)),
            Subject::Message(template) => {
                let template = Template::new(template);
                for source in sources {
                    if source.lacks_messages {
                        return Ok(None);
                    }

                    let messages = source.messages.iter().filter(|(text, _)| template.matches(text));
                    messages.for_each(|(_, counts)| sum.add(counts));
                }
                // One finding can take a millisecond, and a result can have many.
                tokio::task::yield_now().await;
            }
            _ if sources.count() == 0 => {}
            _ => {
                let Ok(log) = parse_log(&subject.query(scope, log)) else { return Ok(None) };
                let table = self.read_optional(log, Pass { detail: Detail::Lines, ..pass }).await?;
                return Ok(table.map(|table| table.total()));
            }
        }
        Ok(Some(sum))
    }
}

fn of_services<'a>(log: &LogExpr, scopes: impl Iterator<Item = &'a Scope>) -> LogExpr {
    let mut log: LogExpr = log.clone();
    let services: BTreeSet<String> = scopes.map(|scope| scope.service.clone()).collect();

    if services.len() <= SERVICES_MAX && !services.contains("") {
        log.selector.push(streams_of(&Vec::from_iter(services), true));
    }
    log
}

/// When the change began on an earlier day, if that had it at about the same time. `counts` are the lines of `day`.
fn similar_time(finding: &Finding, counts: &Counts, day: Period, same_time: Period) -> Option<i64> {
    let (selected, baseline) = finding.series.totals();
    let is_rise: bool = finding.series.is_rise() && finding.pause.is_none();
    let drift: i64 = if is_rise && finding.class < Class::Error { DRIFT } else { FAILURE_DRIFT };

    let bucket = |time: i64| day.bucket(time, HISTORY_PERIODS_MAX);
    let lines = |start: usize, end: usize| (start..end).map(|at| f64::from(counts.bucket(at))).sum::<f64>();
    let length: f64 = same_time.length() as f64 / day.length() as f64 * HISTORY_PERIODS_MAX as f64;
    let mut starts =
        bucket(same_time.start.saturating_sub(drift))..=bucket(same_time.start.saturating_add(drift));

    let start: usize = if is_rise {
        // The intervals are longer than the period, so they have more of the usual lines too.
        let buckets: usize = length.ceil() as usize + 1;
        let lines_min: f64 = (selected - baseline) / 2.0 + baseline * buckets as f64 / length;
        let start: usize = starts.find(|start| lines(*start, start + buckets) >= lines_min)?;

        (start..start + buckets).find(|at| counts.bucket(*at) > 0)?
    } else {
        let buckets: usize = (length as usize).max(1);
        let lines_max: f64 = if finding.pause.is_some() { 0.0 } else { (selected * baseline).sqrt() };
        let lines_before_min: f64 = if finding.pause.is_some() { 1.0 } else { baseline / 2.0 };

        starts.find(|start| {
            start + buckets <= HISTORY_PERIODS_MAX
                && lines(*start, start + buckets) <= lines_max
                && lines(0, *start) >= lines_before_min
        })?
    };
    Some(day.bucket_start(start, HISTORY_PERIODS_MAX))
}
