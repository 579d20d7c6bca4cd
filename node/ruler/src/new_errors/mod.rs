//! Decides when [problems](crate::problems) become alerts, so that one incident is one notification.
//!
//! Checks overlap, so this module remembers what it has announced. The alerts of one check are a *batch*, which becomes one
//! notification with one alert for each service. What no batch takes is still in the list of problems and in the summary.
//!
//! The memory is replicated together with the alerts, as the state of one rule, so any node can continue.

mod alert;
mod known;
mod service;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;

pub use self::alert::{Texts, is_muted, set_headline};
pub use self::known::KnownErrors;
pub(crate) use self::service::ServiceState;
use crate::evaluate::{Alert, Phase};
pub use crate::new_error_labels::{NAME, SUMMARY, is_new_error, is_sent_once, is_summary};
use crate::new_error_labels::{RESOLUTION, urgency};
use crate::problems::{DAY, Error, HOUR, MINUTE, Outage, Problem};
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;
use crate::{Labels, SECOND};

/// How long an alert without a failed unit fires, ns. A notification must be queued within this time.
pub const FIRES_FOR: i64 = HOUR;
/// A batch waits until no error has been new for this long, but not once its oldest error has the second age, ns.
const QUIET: i64 = 10 * SECOND;
const WAIT_MAX: i64 = MINUTE;
/// The number of batches in a day for the whole site. Those without a severe problem can use only half of it.
const BATCHES_MAX: usize = 48;
/// The number of services that are remembered. Senders choose their names.
const SERVICES_MAX: usize = 2000;
/// A summary is sent after so long even if there is no news, ns. The hours allow for a change of the clocks.
const SUMMARY_PAUSE_MAX: i64 = 7 * DAY - 2 * HOUR;

/// What has been announced for a tenant. Its size is limited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    pub(crate) services: BTreeMap<String, ServiceState>,
    /// The times of the batches in the last day, ns.
    pub(crate) batches: Vec<i64>,
    /// When a summary was last due, and when the last one was sent, ns.
    pub(crate) summaries: Option<(i64, i64)>,
}

impl Announced {
    /// Forgets old announcements. The clock may have been set back, which must not hold anything back.
    pub fn expire(&mut self, now: i64) {
        self.batches.retain(|at| (0..DAY).contains(&now.saturating_sub(*at)));
        self.summaries = self.summaries.map(|(due, sent)| (due.min(now), sent.min(now)));
        self.services.retain(|_, state| state.expire(now));

        if self.services.len() > SERVICES_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.services));
            all.sort_by_key(|(_, state)| Reverse(state.last_change()));
            self.services = all.into_iter().take(SERVICES_MAX).collect();
        }
    }

    /// The services whose failed units have been announced, each with the hosts of those and their last known failure (ns).
    pub fn failed_units(&self) -> BTreeMap<String, BTreeMap<String, i64>> {
        let hosts = self.services.iter().map(|(service, state)| (service.clone(), state.failed_hosts()));

        hosts.filter(|(_, hosts)| !hosts.is_empty()).collect()
    }

    /// The services for which an [inferred error](Error::is_inferred) was announced in the last day.
    pub fn with_inferred_errors(&self) -> impl Iterator<Item = &String> {
        self.services.iter().filter(|(_, state)| state.has_inferred_errors()).map(|(service, _)| service)
    }

    /// Returns the alerts to fire for the errors of a check, the most urgent first, each with its problem. If it returns none
    /// although there are problems, a later check must pass them again.
    pub fn announce(&mut self, errors: Vec<Error>, texts: &Texts<'_>, now: i64) -> Vec<(Alert, Problem)> {
        let mut by_service: BTreeMap<String, Vec<Error>> = BTreeMap::new();
        errors.into_iter().for_each(|error| by_service.entry(error.service.clone()).or_default().push(error));

        let mut batch: Vec<Problem> = Vec::new();
        for (service, errors) in
            by_service.into_iter().filter(|(_, errors)| errors.iter().any(|error| error.reason.is_some()))
        {
            batch.extend(self.services.entry(service).or_default().unannounced(errors, now));
        }

        // A host's clock may be ahead.
        let ages = || batch.iter().flat_map(Problem::errors).map(|error| now.abs_diff(error.first));
        let is_going_on: bool =
            ages().any(|age| age < QUIET.unsigned_abs()) && ages().all(|age| age < WAIT_MAX.unsigned_abs());
        let limit: usize = if batch.iter().any(Problem::is_severe) { BATCHES_MAX } else { BATCHES_MAX / 2 };
        if batch.is_empty() || is_going_on || self.batches.len() >= limit {
            self.services.retain(|_, state| state.last_change().is_some());
            return Vec::new();
        }
        self.batches.push(now);

        let mut alerts =
            Vec::from_iter(batch.into_iter().map(|problem| (texts.problem(&problem, now), problem)));
        for (alert, problem) in &alerts {
            self.services.entry(problem.service().to_owned()).or_default().record(
                problem,
                alert.fingerprint(),
                now,
            );
        }
        alerts.sort_by_key(|(alert, _)| urgency(alert));
        alerts
    }

    /// Takes all outages that the logs show for the [failed units](Self::failed_units) of a service.
    pub fn follow_units(&mut self, service: &str, outages: &[Outage], rule: &mut RuleState, now: i64) {
        let Some(state) = self.services.get_mut(service) else { return };

        for (fingerprint, [_, host, unit]) in state.follow_units(outages, now) {
            let is_own =
                |alert: &&mut Alert| alert.phase == Phase::Firing && alert.fingerprint() == fingerprint;

            for alert in rule.alerts.values_mut().filter(is_own) {
                (alert.phase, alert.resolved_at) = (Phase::Resolved, now);
                alert.annotations.insert(RESOLUTION.to_owned(), alert::resolution(service, &host, &unit));
            }
        }
    }

    /// Resolves the alerts that have fired for long enough and have no failed unit, and removes them later.
    pub fn end_alerts(&self, rule: &mut RuleState, now: i64) {
        rule.alerts.retain(|labels, alert| {
            let state: Option<&ServiceState> =
                service_of(labels).and_then(|service| self.services.get(service));
            let is_over: bool = now.abs_diff(alert.fired_at) >= FIRES_FOR.unsigned_abs()
                && !state.is_some_and(|state| state.has_failed_unit(alert.fingerprint()));

            if alert.phase == Phase::Firing && is_over {
                (alert.phase, alert.resolved_at) = (Phase::Resolved, now);
            }
            alert.resolved_at = alert.resolved_at.min(now);
            !alert.is_forgotten(now)
        });
    }

    /// The range of the summary that is due at a local time of day, if one is (ns), and whether it is sent even without news.
    pub fn due_summary(&self, (time, zone): (Time, &TimeZone), now: i64) -> Option<((i64, i64), bool)> {
        let (due, sent) = self.summaries?;
        let today = Timestamp::from_nanosecond(now.into()).ok()?.to_zoned_datetime(zone.clone()).date();
        let mut times = [today, today.yesterday().ok()?]
            .into_iter()
            .filter_map(|day| zone.to_timestamp(day.to_datetime(time)).ok());
        times.find(|at| (i128::from(due) + 1..=i128::from(now)).contains(&at.as_nanosecond()))?;

        let is_overdue: bool = now.saturating_sub(sent) >= SUMMARY_PAUSE_MAX;
        let start: i64 = if is_overdue { sent } else { due };
        Some(((start.max(now.saturating_sub(7 * DAY)), now), is_overdue))
    }

    /// Starts the first summary at `now`, or stops summaries.
    pub fn enable_summaries(&mut self, is_enabled: bool, now: i64) {
        self.summaries = is_enabled.then(|| self.summaries.unwrap_or((now, now)));
    }

    /// Notes that the logs have been summarized until a time (ns).
    pub fn note_summary(&mut self, end: i64, is_sent: bool) {
        self.summaries = self.summaries.map(|(_, sent)| (end, if is_sent { end } else { sent }));
    }
}

/// The service that an alert with these labels is about, if it is the built-in one about errors.
pub fn service_of(labels: &Labels) -> Option<&str> {
    labels
        .get(alert::SERVICE)
        .filter(|_| labels.get("alertname").is_some_and(|name| name == NAME))
        .map(String::as_str)
}

/// The service whose new errors a silence mutes altogether at a time (ns).
pub fn muted_service(silence: &Silence, now: i64) -> Option<&str> {
    let value_of = |name: &str| {
        let is_exact = |matcher: &&Matcher| matcher.name == name && matcher.is_equal && !matcher.is_regex;
        silence.matchers.iter().find(is_exact).map(|matcher| matcher.value.as_str())
    };
    let is_active: bool = (silence.starts_at..silence.ends_at).contains(&now);

    value_of(alert::SERVICE)
        .filter(|_| is_active && silence.matchers.len() == 2 && value_of("alertname") == Some(NAME))
}
