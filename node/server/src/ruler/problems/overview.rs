//! The list of open problems, and the summary of a time range.

use std::collections::BTreeSet;

use grapevine_base::policy;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{ErrorReport, HISTORY, Purpose, Services};
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::warnings::texts_of;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::new_errors::Announced;
use grapevine_ruler::problems::summary::Summary;
use grapevine_ruler::problems::{DAY, ENDS_AFTER, Error, MINUTE, Problem, RETURNS_AFTER, group};

use super::{Judged, Survey, add_inferred};
use crate::metadata::rules::kept::Name;
use crate::ruler::built_in::NEW_ERRORS;

/// The number of problems whose headline is a real line. The others have their message.
const HEADLINES_MAX: usize = 30;
/// How far the list looks ahead for hosts whose clocks are fast, ns.
const AHEAD: i64 = 10 * MINUTE;
/// The name of a problem with a receiver. No alert can report it.
const UNDELIVERED: &str = "UndeliveredNotifications";

/// An open problem of a service.
#[derive(Debug)]
pub(crate) struct OpenProblem {
    pub(crate) problem: Problem,
    pub(crate) headline: String,
    pub(crate) is_muted: bool,
}

/// An open problem of a host, a node, a site or a receiver.
#[derive(Debug)]
pub(crate) struct OtherProblem {
    /// The name of its alert.
    pub(crate) name: String,
    pub(crate) summary: String,
    pub(crate) fix: String,
    /// When it began, if that is known, ns.
    pub(crate) since: Option<i64>,
}

impl Survey<'_> {
    /// The open problems of services, the severe and recent ones first.
    pub(crate) async fn open_problems(&mut self, now: i64) -> Result<Vec<OpenProblem>, QueryError> {
        let period = Period { start: now.saturating_sub(RETURNS_AFTER), end: now.saturating_add(AHEAD) };
        let (mut problems, _) = group(self.errors(period, now.saturating_sub(ENDS_AFTER)).await?);
        problems.retain(|problem| problem.end(now).is_none());

        let is_muted = self.ruler.muting(self.tenant, now);
        let open = self.with_headlines(problems, HEADLINES_MAX).await.into_iter();
        Ok(open
            .map(|(problem, headline)| OpenProblem { is_muted: is_muted(problem.cause()), problem, headline })
            .collect())
    }

    /// The other open problems. They name hosts and nodes, so a user who is limited to some streams gets none.
    pub(crate) fn other_problems(&self) -> Vec<OtherProblem> {
        if policy::current().is_some_and(|policy| !policy.filter(self.tenant).is_open()) {
            return Vec::new();
        }

        let is_built_in = |name: &Name, _: &Alert| name.namespace.is_empty() && name.group != NEW_ERRORS;
        let of_alert = |(mut alert, _): (Alert, Vec<String>)| {
            let [summary, fix] =
                ["summary", "fix"].map(|name| alert.annotations.remove(name).unwrap_or_default());
            OtherProblem {
                name: alert.labels.remove("alertname").unwrap_or_default(),
                summary,
                fix,
                since: Some(alert.active_at),
            }
        };
        let of_receiver = |summary: String| OtherProblem {
            name: UNDELIVERED.to_owned(),
            summary,
            fix: "grapevine doctor".to_owned(),
            since: None,
        };

        let receivers = self.ruler.delivery_warnings(self.tenant).into_iter().map(of_receiver);
        receivers
            .chain(self.ruler.active_alerts(self.tenant, is_built_in).into_iter().map(of_alert))
            .collect()
    }

    /// The summary of a period. It leaves out what is muted, and quotes no line if notifications must have none.
    pub(crate) async fn summary(&mut self, period: Period) -> Result<Summary, QueryError> {
        let now: i64 = self.ruler.parts.env.clock.now();
        let mut all: Vec<Error> = self.errors(period, i64::MIN).await?;
        let is_muted = self.ruler.muting(self.tenant, now);
        all.retain(|error| !is_muted(error));

        let standing = Vec::from_iter(all.extract_if(.., |error| error.reason.is_none() && !error.is_new));
        let (problems, new) = group(all);
        let quoted_max: usize = if self.ruler.parts.config.lines == 0 { 0 } else { HEADLINES_MAX };
        let is_current: bool = period.end >= now.saturating_sub(MINUTE);

        Ok(Summary {
            range: (period.start, period.end),
            problems: self.with_headlines(problems, quoted_max).await,
            others: self
                .other_problems()
                .into_iter()
                .filter(|_| is_current)
                .map(|other| other.summary)
                .collect(),
            errors: [new, standing].concat(),
            reboots: self.boots(period).await?,
            warnings: texts_of(&self.warnings),
        })
    }

    /// The errors of a period, and the units that were still failed at its start. It may leave out the errors of a service whose
    /// problems have all ended before `active_at` (ns), which spares reading their history.
    async fn errors(&mut self, period: Period, active_at: i64) -> Result<Vec<Error>, QueryError> {
        let month = Period { start: period.start.min(period.end.saturating_sub(HISTORY)), ..period };
        let failures: ErrorReport =
            self.count(Purpose::Errors, month, Services::Except(BTreeSet::new())).await?;
        let (mut judged, followed) = self.outages(&failures, month).await?;
        judged.retain(|judged| {
            judged.error.outage().is_some_and(|outage| outage.recovered.is_none_or(|at| at >= period.start))
        });

        let announced: BTreeSet<String> =
            Announced::of(&self.ruler.error_state(self.tenant)).with_inferred_errors().cloned().collect();
        let active: BTreeSet<String> = &active_services(&failures, &judged, active_at) | &announced;
        if !active.is_empty() {
            let report: ErrorReport = self.report(Purpose::Errors, period, Services::Only(active)).await?;
            judged.extend(self.judge_rows(Purpose::Errors, period, report, &followed).await?);
        }

        // No summary has the other lines, so they are read only where a check has found a problem.
        let day = Period { start: period.start.max(period.end.saturating_sub(DAY)), ..period };
        for purpose in [Purpose::Failures, Purpose::FailedOutcomes] {
            let inferred: Vec<Judged> = self.judge(purpose, day, Services::Only(announced.clone())).await?;
            add_inferred(&mut judged, inferred);
        }

        Ok(judged.into_iter().map(|judged| judged.error).collect())
    }

    async fn with_headlines(&mut self, problems: Vec<Problem>, quoted_max: usize) -> Vec<(Problem, String)> {
        let mut all: Vec<(Problem, String)> = Vec::new();

        for problem in problems {
            let headline: String = if all.len() < quoted_max {
                self.headline(&problem).await
            } else {
                problem.cause().message.clone()
            };
            all.push((problem, headline));
        }
        all
    }
}

/// The services that may have had an error at or after a time (ns), and those with a unit that is still failed.
fn active_services(errors: &ErrorReport, outages: &[Judged], since: i64) -> BTreeSet<String> {
    let recent = errors.rows.iter().filter(|row| row.last >= since).map(|row| &row.service);
    let unknown = errors.services.iter().filter(|row| row.is_truncated).map(|row| &row.service);
    let is_failed = |error: &&Error| error.outage().is_some_and(|outage| outage.recovered.is_none());
    let failed = outages.iter().map(|judged| &judged.error).filter(is_failed).map(|error| &error.service);

    recent.chain(unknown).chain(failed).cloned().collect()
}
