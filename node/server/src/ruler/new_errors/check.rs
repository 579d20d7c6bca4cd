//! Decides what one check of a tenant reads.
//!
//! Most checks count the errors of the last minutes, and judge only the services with one that they do not know. A *long* check
//! also looks at failures that are no errors, and at the failed units. A *sweep* judges the last day, and so finds what checks
//! have missed because lines arrived late, no node was running or a result was partial. No position has to be saved or handed
//! over.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{ErrorReport, ErrorRow, HISTORY, Purpose, Services};
use grapevine_querier::response::error::QueryError;
use grapevine_ruler::cut;
use grapevine_ruler::new_errors::{Announced, KnownErrors, muted_service};
use grapevine_ruler::problems::lifecycle::{RUN_MAX, outages};
use grapevine_ruler::problems::summary::Summary;
use grapevine_ruler::problems::{Error, HOUR, MINUTE, Outage};

use super::JoinTimes;
use crate::ruler::Ruler;
use crate::ruler::problems::{Judged, Survey, add_inferred, is_unit_failure};

/// How far most checks look back, ns. Their CPU time is proportional to it.
const SHORT_WINDOW: i64 = 2 * MINUTE;
/// How far long checks look back for errors, and how far all look ahead for hosts whose clocks are fast, ns.
const LONG_WINDOW: i64 = 10 * MINUTE;
/// How far they look back for other failures, ns, and how many of those make them read the last hour.
const FAILURE_WINDOW: i64 = 5 * MINUTE;
const FAILURES_MIN: u64 = 2;
/// One in this many checks is long.
const LONG_EVERY: u32 = 4;
/// The number of intervals between two sweeps. A lower value finds late lines sooner, and takes more CPU time.
const SWEEP_EVERY: u32 = 20;
/// The same after a sweep has failed.
const SWEEP_RETRY: u32 = 4;
/// A problem is judged again in each check until it is so old, because its batch may still wait, ns.
const SETTLED_AFTER: i64 = 2 * MINUTE;
/// An undecided error is judged again in a short check only if it has so many lines in it.
const BUSY_LINES: u64 = 5;
/// How long lesser errors wait for a complete history before they are announced as possibly new, ns.
const INCOMPLETE_WAIT: i64 = 5 * MINUTE;
/// In the first week of a host that has not joined, older lines are taken to be its backlog, ns.
const BACKLOG_AGE: i64 = 15 * MINUTE;
/// Maximum size of the reason for a failure.
const FAILURE_BYTES_MAX: usize = 1000;

/// What a node remembers between its checks of a tenant. Losing it costs only time.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The number of checks before the next sweep.
    until_sweep: u32,
    /// Why the last sweep failed.
    sweep_failure: Option<String>,
    /// Since when all results have been partial, ns.
    partial_since: Option<i64>,
    /// It also has the sizes at which services were checked for a surge.
    known: KnownErrors,
    /// The services that have had an undecided error since the last long check.
    undecided: BTreeSet<String>,
}

/// The outcome of a check.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<Error>,
    /// All recent outages of the services that have an announced one.
    pub(super) outages: BTreeMap<String, Vec<Outage>>,
    pub(super) summary: Option<Summary>,
    /// Why a query has failed.
    pub(super) failure: Option<String>,
}

pub(super) struct Check<'a> {
    ruler: &'a Ruler,
    tenant: &'a str,
    progress: &'a mut Progress,
    now: i64,
    announced: Announced,
    survey: Survey<'a>,
    judged: Vec<Judged>,
}

impl<'a> Check<'a> {
    pub(super) fn new(ruler: &'a Ruler, tenant: &'a str, progress: &'a mut Progress, now: i64) -> Self {
        let announced = Announced::of(&ruler.error_state(tenant));

        Check {
            ruler,
            tenant,
            progress,
            now,
            announced,
            survey: Survey::new(ruler, tenant, 0),
            judged: Vec::new(),
        }
    }

    /// A step that fails does not keep the others from running.
    pub(super) async fn run(mut self, joined: JoinTimes<'_>) -> Findings {
        let is_sweep: bool = self.progress.until_sweep == 0 && !injected::is("skips-error-sweeps");
        self.progress.until_sweep = self.progress.until_sweep.saturating_sub(1);
        let is_long: bool = self.progress.until_sweep.is_multiple_of(LONG_EVERY);
        self.progress.known.expire(self.now);

        let text = |result: Result<(), QueryError>| {
            result.err().map(|error| cut(&error.to_string(), FAILURE_BYTES_MAX))
        };
        let mut findings = Findings::default();
        if is_sweep {
            self.progress.sweep_failure = text(Box::pin(self.sweep()).await);
            self.progress.until_sweep =
                if self.progress.sweep_failure.is_some() { SWEEP_RETRY } else { SWEEP_EVERY };
        } else {
            findings.failure = text(Box::pin(self.check_errors(is_long)).await);
        }
        let is_complete: bool = self.survey.is_complete();
        if is_long {
            let results = [
                Box::pin(self.check_failures()).await,
                Box::pin(self.follow_units(&mut findings.outages)).await,
            ];
            findings.failure = findings.failure.or(results.into_iter().find_map(text));
        }

        findings.failure = findings.failure.or_else(|| self.progress.sweep_failure.clone());
        findings.summary = Box::pin(self.summary()).await;
        findings.errors = self.into_errors(joined, is_sweep, is_complete);
        findings
    }

    fn last(&self, length: i64) -> Period {
        Period { start: self.now.saturating_sub(length), end: self.now.saturating_add(LONG_WINDOW) }
    }

    /// The period in which errors are judged.
    fn day(&self) -> Period {
        self.last(self.ruler.parts.config.late_lines.nanos().max(HOUR))
    }

    fn unmuted(&self) -> Services {
        let silences = self.ruler.silences(self.tenant);

        Services::Except(
            silences
                .iter()
                .filter_map(|silence| muted_service(silence, self.now))
                .map(str::to_owned)
                .collect(),
        )
    }

    async fn sweep(&mut self) -> Result<(), QueryError> {
        self.judged = self.survey.judge(Purpose::Errors, self.day(), self.unmuted()).await?;
        Ok(())
    }

    async fn check_errors(&mut self, is_long: bool) -> Result<(), QueryError> {
        let period: Period = self.last(if is_long { LONG_WINDOW } else { SHORT_WINDOW });
        let mut recent: ErrorReport = self.survey.count(Purpose::Errors, period, self.unmuted()).await?;
        let (failed, Progress { known, undecided, .. }) =
            (self.announced.failed_units(), &mut *self.progress);
        undecided.retain(|_| !is_long);

        // A unit can fail again at any time, unless it is known to be failed.
        let is_failed = |row: &ErrorRow| {
            failed
                .get(&row.service)
                .is_some_and(|hosts| row.hosts.iter().all(|host| hosts.contains_key(host)))
        };
        recent.rows.retain(|row| match is_unit_failure(row) {
            true => is_long || !is_failed(row),
            false if known.refresh(&row.service, &key(row), self.now) => false,
            false => row.is_severe || row.count >= BUSY_LINES || !undecided.contains(&row.service),
        });

        let mut services: BTreeSet<String> = recent.rows.iter().map(|row| row.service.clone()).collect();
        for (service, peak) in
            recent.services.iter().filter(|_| is_long).filter_map(|row| Some((&row.service, row.peak?)))
        {
            if !known.refresh(service, &size_key("errors", peak), self.now) {
                known.insert(service, &size_key("errors", peak), self.now, self.now.saturating_add(HOUR));
                services.insert(service.clone());
            }
        }
        self.judge(Purpose::Errors, self.day(), services, &recent.rows).await
    }

    async fn check_failures(&mut self) -> Result<(), QueryError> {
        let mut recent: ErrorReport =
            self.survey.count(Purpose::Failures, self.last(FAILURE_WINDOW), self.unmuted()).await?;
        let known: &mut KnownErrors = &mut self.progress.known;
        recent
            .rows
            .retain(|row| row.count >= FAILURES_MIN && !known.refresh(&row.service, &key(row), self.now));
        recent.services.retain(|row| {
            row.count >= FAILURES_MIN
                && !known.refresh(&row.service, &size_key("failures", row.count), self.now)
        });

        let unknown: BTreeSet<String> = recent.rows.iter().map(|row| row.service.clone()).collect();
        self.judge(Purpose::Failures, self.last(HOUR), unknown, &recent.rows).await?;
        self.judged.retain(|judged| judged.error.reason.is_some() || judged.error.is_new);

        let busy: BTreeSet<String> = recent.services.iter().map(|row| row.service.clone()).collect();
        let surges =
            self.survey.judge(Purpose::FailedOutcomes, self.last(HOUR), Services::Only(busy)).await?;
        add_inferred(&mut self.judged, surges);

        // A surge needs several minutes, so a service is checked again soon after its rate has risen.
        let wait: i64 = self.ruler.error_check_interval().as_nanos() as i64 * i64::from(2 * LONG_EVERY);
        for row in &recent.services {
            self.progress.known.insert(
                &row.service,
                &size_key("failures", row.count),
                self.now,
                self.now.saturating_add(wait),
            );
        }
        Ok(())
    }

    /// Judges some services, and notes which of their recent rows need not be judged again.
    async fn judge(
        &mut self,
        purpose: Purpose,
        period: Period,
        services: BTreeSet<String>,
        recent: &[ErrorRow],
    ) -> Result<(), QueryError> {
        let judged: Vec<Judged> = self.survey.judge(purpose, period, Services::Only(services)).await?;

        let is_young =
            |error: &Error| error.reason.is_some() && error.first > self.now.saturating_sub(SETTLED_AFTER);
        let mut settled: BTreeMap<(&str, &str), bool> = BTreeMap::new();
        for Judged { error, is_undecided, .. } in &judged {
            let is_settled: bool =
                !is_undecided && !is_young(error) && (self.survey.is_complete() || error.is_inferred);

            for message in error.aliases.iter().map(String::as_str).chain([&*error.message, ""]) {
                *settled.entry((&error.service, message)).or_insert(true) &= is_settled;
            }
        }

        // More lines can give an error another template. It is then settled once all errors of its service are.
        for row in recent.iter().filter(|row| !is_unit_failure(row)) {
            match [&*row.message, ""].into_iter().find_map(|message| settled.get(&(&*row.service, message))) {
                Some(true) => self.progress.known.insert(&row.service, &key(row), self.now, i64::MAX),
                Some(false) if purpose == Purpose::Errors => {
                    self.progress.undecided.insert(row.service.clone());
                }
                _ => {}
            }
        }

        self.judged.extend(judged);
        Ok(())
    }

    async fn follow_units(&mut self, all: &mut BTreeMap<String, Vec<Outage>>) -> Result<(), QueryError> {
        for (service, hosts) in
            self.announced.failed_units().into_iter().filter(|_| !injected::is("forgets-failed-units"))
        {
            let first: i64 = hosts.values().copied().min().unwrap_or(self.now);
            let period: Period =
                self.last(self.now.saturating_sub(first).saturating_add(RUN_MAX).min(HISTORY));
            let mut survey = Survey::new(self.ruler, self.tenant, 0);
            let found: Vec<Outage> = outages(
                &survey.events(Some(&service), (&HOST_LABELS, &hosts.into_keys().collect()), period).await?,
                self.now,
            );

            // A failure that a partial result lacks is not gone.
            if survey.is_complete() || found.iter().any(|outage| outage.recovered.is_some()) {
                all.insert(service, found);
            }
        }
        Ok(())
    }

    /// The summary that is due. Silence means that all is well, so a failure is a summary too.
    async fn summary(&self) -> Option<Summary> {
        let (range @ (start, end), _) = self.ruler.due_summary(&self.announced, self.now)?;
        let summary = Survey::new(self.ruler, self.tenant, 0).summary(Period { start, end }).await;

        Some(summary.unwrap_or_else(|error| Summary {
            range,
            warnings: vec![error.to_string()],
            ..Summary::default()
        }))
    }

    /// The errors that may be announced now.
    fn into_errors(self, joined: JoinTimes<'_>, is_sweep: bool, is_complete: bool) -> Vec<Error> {
        let Check { progress, now, .. } = self;
        if !is_complete {
            progress.partial_since.get_or_insert(now);
        } else if (is_sweep || !self.judged.is_empty())
            && progress.partial_since.take().is_some()
            && !is_sweep
        {
            progress.until_sweep = 0;
        }
        let may_wait: bool =
            progress.partial_since.is_some_and(|since| now.abs_diff(since) < INCOMPLETE_WAIT.unsigned_abs());

        let is_due = |Judged { error, host, is_learning, .. }: &Judged| {
            let backlog_end: Option<i64> =
                joined(self.tenant, host).or(is_learning.then(|| now.saturating_sub(BACKLOG_AGE)));
            backlog_end.is_none_or(|end| error.last >= end)
                && (error.is_certain || error.is_severe() || !may_wait)
        };
        self.judged.into_iter().filter(is_due).map(|judged| judged.error).collect()
    }
}

/// A message that is known must be judged again once it has a severe line.
fn key(row: &ErrorRow) -> String {
    format!("{} {}", row.is_severe, row.message)
}

/// Stands for all numbers of lines between two powers of two.
fn size_key(kind: &str, lines: u64) -> String {
    format!("{kind} {}", lines.max(1).ilog2())
}
