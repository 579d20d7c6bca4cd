//! Decides when new and surging errors become alerts, so that nothing floods the receivers and nothing is dropped.
//!
//! Whether an error is new follows from the logs. Checks overlap, so this module remembers what it has announced for each
//! service. The alerts of one check are a *batch*, which becomes one notification. These rules apply to the remaining errors:
//!
//! 1. While new errors keep coming, as in a boot, the batch waits for up to a minute.
//! 2. A lesser error that follows an event on several hosts, such as a deployment, starts no batch, but joins the next one.
//! 3. A service and the whole site each have a number of batches a day. Severe errors have their own, so lesser ones cannot
//!    delay them. Beyond that number, a service is *held* until a day after its last batch, and then gets a summary.
//!
//! The memory is replicated together with the alerts, as the state of one rule, so any node can continue.

mod alert;
mod known;
mod service;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::evaluate::{Alert, Phase};
use crate::new_error_labels::urgency;
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;
use crate::{Labels, SECOND};

pub use self::alert::{Announcement, Texts, set_headline};
pub use self::known::KnownErrors;
use self::service::{Class, ServiceState};
pub use crate::new_error_labels::{NAME, is_new_error};

const MINUTE: i64 = 60 * SECOND;
const DAY: i64 = 24 * 60 * MINUTE;

/// How long an alert fires, ns. A notification must be queued within this time.
pub const FIRES_FOR: i64 = 60 * MINUTE;
/// Errors of a service that first occur within this time of each other are one event, ns. A higher value merges slower
/// deployments, but also more unrelated errors.
const SAME_EVENT: i64 = 15 * MINUTE;
/// A batch waits until no error has been new for this long, but not once its oldest error has the second age, ns.
const QUIET: i64 = 10 * SECOND;
const WAIT_MAX: i64 = MINUTE;
/// The numbers of batches in a day for the whole site, with lesser errors alone and with severe ones.
const SITE_LESSER_MAX: usize = 24;
const SITE_SEVERE_MAX: usize = 48;
/// An announcement with more messages is a summary.
const MESSAGES_MAX: usize = 5;
/// The number of services that are remembered. Senders choose their names.
const SERVICES_MAX: usize = 2000;
/// How far back a check may look for the errors of a held service, ns.
const HELD_MAX: i64 = 7 * DAY;

/// An error message that its service had not logged before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewError {
    /// The message, with placeholders.
    pub message: String,
    /// The hosts that logged it.
    pub hosts: Vec<String>,
    /// The number of its lines.
    pub count: u64,
    /// The time of its first line, ns.
    pub first: i64,
    /// The time of its last line, ns.
    pub last: i64,
    /// False if the history that could be read is incomplete.
    pub is_certain: bool,
    /// The query for its lines.
    pub query: String,
}

/// The new errors that a check has found for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceErrors {
    /// The name of the service.
    pub service: String,
    /// Its new errors.
    pub errors: Vec<NewError>,
    /// The number of further ones that are not listed.
    pub omitted: usize,
    /// The query for all its errors.
    pub query: String,
}

/// The errors that a check has found for one service, and how urgent they are.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The new errors, and the known ones that surge. The first line of the latter is the start of the surge.
    pub found: ServiceErrors,
    /// The messages of crashes, of failures, and of lines with the level `critical` or above.
    pub severe: BTreeSet<String>,
    /// The messages that surge, each with the numbers of errors in the surge's busiest hour and in a usual one.
    pub surges: BTreeMap<String, (u64, u64)>,
}

impl From<ServiceErrors> for Candidate {
    fn from(found: ServiceErrors) -> Self {
        Candidate { found, ..Candidate::default() }
    }
}

impl Candidate {
    fn is_surging(&self, error: &NewError) -> bool {
        self.surges.contains_key(&error.message)
    }

    fn is_severe(&self, error: &NewError) -> bool {
        self.severe.contains(&error.message) || self.is_surging(error)
    }
}

/// The errors of a service that may go into a batch, in the order of their first lines.
struct Ready<'a> {
    candidate: &'a Candidate,
    errors: Vec<&'a NewError>,
    class: Class,
    /// Whether they only join a batch that others start.
    is_follower: bool,
}

/// What has been announced for a tenant's services. Its size is limited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced(BTreeMap<String, ServiceState>);

impl Announced {
    /// Forgets old announcements.
    pub fn expire(&mut self, now: i64) {
        self.0.retain(|_, state| state.expire(now));

        if self.0.len() > SERVICES_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.0));
            all.sort_by_key(|(_, state)| Reverse(state.last_change()));
            self.0 = all.into_iter().take(SERVICES_MAX).collect();
        }
    }

    /// The services whose lesser errors a check should leave out. Those that are due at `due_at` (ns) are not among them; pass
    /// that time only if the check looks back to [`Self::due_from`].
    pub fn held(&self, due_at: Option<i64>) -> impl Iterator<Item = &str> {
        let due_at: Option<i64> = due_at.filter(|now| self.has_room(Class::Lesser, *now));
        let is_due = move |state: &ServiceState| due_at.is_some_and(|now| state.is_due(now));
        let held = self.0.iter().filter(move |(_, state)| state.is_held() && !is_due(state));

        held.map(|(service, _)| service.as_str())
    }

    /// The time of the oldest waiting error of the services that are due, ns.
    pub fn due_from(&self, now: i64) -> Option<i64> {
        let due = self.0.values().filter(|state| state.is_due(now)).filter_map(ServiceState::waiting_from);

        due.min()
            .filter(|_| self.has_room(Class::Lesser, now))
            .map(|from| from.max(now.saturating_sub(HELD_MAX)))
    }

    /// Ends the wait of the services that are due, after a complete check from [`Self::due_from`].
    pub fn release(&mut self, now: i64) {
        if self.has_room(Class::Lesser, now) {
            self.0.values_mut().filter(|state| state.is_due(now)).for_each(ServiceState::release);
        }
    }

    /// Returns the alerts to fire at once for a service, none of whose errors is severe. `is_silenced` says whether a silence
    /// covers an alert at a time (ns).
    pub fn announce(
        &mut self,
        found: &ServiceErrors,
        texts: &Texts<'_>,
        is_silenced: &dyn Fn(&Alert, i64) -> bool,
        now: i64,
    ) -> Vec<Announcement> {
        let candidates = [Candidate::from(found.clone())];
        let batch: Vec<Ready<'_>> = self.batch(&candidates, is_silenced, now);

        self.record(batch, texts, now)
    }

    /// Returns the alerts to fire for all services of a check, the most urgent first. If it returns none although errors are new,
    /// a later check must pass them again.
    pub fn announce_batch(
        &mut self,
        candidates: &[Candidate],
        texts: &Texts<'_>,
        is_silenced: &dyn Fn(&Alert, i64) -> bool,
        now: i64,
    ) -> Vec<Announcement> {
        let batch: Vec<Ready<'_>> = self.batch(candidates, is_silenced, now);

        // A host's clock may be ahead.
        let leaders = batch.iter().filter(|ready| !ready.is_follower);
        let ages = || leaders.clone().flat_map(|ready| &ready.errors).map(|error| now.abs_diff(error.first));
        if ages().any(|age| age < QUIET.unsigned_abs()) && ages().all(|age| age < WAIT_MAX.unsigned_abs()) {
            return Vec::new();
        }

        let mut announcements: Vec<Announcement> = self.record(batch, texts, now);
        announcements.sort_by_key(|one| urgency(&one.alert));
        announcements
    }

    /// Whether the site may have another batch of a class.
    fn has_room(&self, class: Class, now: i64) -> bool {
        let batches: BTreeSet<i64> =
            self.0.values().flat_map(|state| state.batches_today(class, now)).collect();

        batches.len() < if class == Class::Severe { SITE_SEVERE_MAX } else { SITE_LESSER_MAX }
    }

    /// The errors that the limits allow now. The others are recorded as waiting.
    fn batch<'a>(
        &mut self,
        candidates: &'a [Candidate],
        is_silenced: &dyn Fn(&Alert, i64) -> bool,
        now: i64,
    ) -> Vec<Ready<'a>> {
        let [has_lesser_room, has_severe_room] =
            [Class::Lesser, Class::Severe].map(|class| self.has_room(class, now));
        let mut batch: Vec<Ready<'a>> = Vec::new();

        for candidate in candidates {
            // An error that ended during a silence stays muted.
            let is_audible = |error: &&NewError| {
                let alert: Alert = alert::labeled(candidate, error, now);
                !is_silenced(&alert, now) && !is_silenced(&alert, error.last)
            };
            let mut errors: Vec<&NewError> = candidate.found.errors.iter().filter(is_audible).collect();
            if errors.is_empty() {
                continue;
            }

            let state: &mut ServiceState = self.0.entry(candidate.found.service.clone()).or_default();
            state.note_noise(&errors, now);
            errors.retain(|error| !state.absorb(error, candidate.is_surging(error)));
            errors.sort_by_key(|error| error.first);
            let Some(oldest) = errors.first().map(|error| error.first) else { continue };

            let has_severe: bool = errors.iter().any(|error| candidate.is_severe(error));
            if has_severe && has_severe_room && state.has_room(Class::Severe, now) {
                batch.push(Ready { candidate, errors, class: Class::Severe, is_follower: false });
            } else if state.has_room(Class::Lesser, now) {
                // Without room, they can still join a batch of severe errors.
                let is_follower: bool = !has_lesser_room
                    || !has_severe && errors.iter().all(|error| state.follows_deployment(error.first, now));
                if is_follower {
                    state.defer(oldest);
                }
                batch.push(Ready { candidate, errors, class: Class::Lesser, is_follower });
            } else {
                state.hold(oldest);
            }
        }

        if batch.iter().all(|ready| ready.is_follower) { Vec::new() } else { batch }
    }

    fn record(&mut self, batch: Vec<Ready<'_>>, texts: &Texts<'_>, now: i64) -> Vec<Announcement> {
        let mut announcements: Vec<Announcement> = Vec::new();

        for Ready { candidate, mut errors, class, .. } in batch {
            let state: &mut ServiceState =
                self.0.get_mut(&candidate.found.service).expect("`batch` has added it");
            state.record(candidate, &errors, class, now);

            // A crash is not buried in a summary.
            errors.sort_by_key(|error| !candidate.is_severe(error));
            let severe: usize = errors.partition_point(|error| candidate.is_severe(error));
            let (singles, rest) = errors.split_at(severe.min(MESSAGES_MAX));
            let summary = (rest.len() > MESSAGES_MAX).then(|| texts.summary(candidate, rest, now));

            let singles = singles.iter().chain(rest.iter().filter(|_| summary.is_none()));
            announcements.extend(singles.map(|error| texts.single(candidate, error, now)));
            announcements.extend(summary);
        }
        announcements
    }
}

/// Resolves the alerts that have fired for long enough, and removes them later.
pub fn end_alerts(state: &mut RuleState, now: i64) {
    state.alerts.retain(|_, alert| {
        if alert.phase == Phase::Firing && now.abs_diff(alert.fired_at) >= FIRES_FOR.unsigned_abs() {
            (alert.phase, alert.resolved_at) = (Phase::Resolved, now);
        }

        alert.resolved_at = alert.resolved_at.min(now);
        !alert.is_forgotten(now)
    });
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
