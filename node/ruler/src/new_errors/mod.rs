//! Decides which new errors become alerts, so that no service can flood the receivers.
//!
//! Whether an error is new follows from the logs. Checks overlap, so this module remembers what it has announced for each
//! service, and applies three rules to the rest:
//!
//! 1. An error that first occurred close to an announced one belongs to the same event, such as a deployment.
//! 2. A service that keeps having new errors is *held* until a day after its last announcement, and then gets a summary.
//! 3. Any other error is announced at once.
//!
//! The memory is replicated together with the alerts, as the state of one rule, so any node can continue.

mod alert;
mod known;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::evaluate::{Alert, Phase};
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;
use crate::{SECOND, fingerprint};

pub use self::alert::{Announcement, NAME, Texts, is_new_error};
pub use self::known::KnownErrors;

const MINUTE: i64 = 60 * SECOND;
const DAY: i64 = 24 * 60 * MINUTE;

/// How long an alert fires, ns. A notification must be queued within this time.
pub const FIRES_FOR: i64 = 60 * MINUTE;
/// Errors of a service that first occur within this time of each other are one event, ns. A higher value merges slower
/// deployments, but also more unrelated errors.
const SAME_EVENT: i64 = 15 * MINUTE;
/// The number of announcements for a service in a day after which it is held.
const DAILY_MAX: usize = 2;
/// A service whose new errors first occurred in this many different minutes is noisy for a day.
const NOISY_MINUTES: usize = 5;
/// An announcement with more messages is a summary.
const MESSAGES_MAX: usize = 5;
/// The number of messages that are remembered for a service. Others are recognized only by their time.
const REMEMBERED_MAX: usize = 50;
/// How long an announcement is remembered, ns. It is longer than any check looks back.
const REMEMBERED_FOR: i64 = 9 * DAY;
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

/// What has been announced for a tenant's services. Its size is limited for each service, and a service can only appear here
/// after it has logged for a week.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced(BTreeMap<String, ServiceState>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ServiceState {
    /// The recent announcements, oldest first.
    events: Vec<Event>,
    /// When the service was last found to be noisy, ns.
    noisy_at: Option<i64>,
    /// The time of the oldest error that waits for the next announcement, ns.
    held_from: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Event {
    /// When it was announced, ns.
    at: i64,
    /// The inclusive time ranges of the first lines that belong to it, ns.
    spans: Vec<(i64, i64)>,
    /// The hashes of its messages. A host with a backlog can move the first line of a message out of the spans.
    messages: BTreeSet<u64>,
}

impl Announced {
    /// Reads the memory from the field `missing`, which a built-in rule does not use. Older releases must be able to decode the
    /// state, so it cannot get another field.
    pub fn of(state: &RuleState) -> Self {
        serde_json::from_str(&state.missing).unwrap_or_default()
    }

    /// Writes the memory to the state of a rule.
    pub fn store(&self, state: &mut RuleState) {
        state.missing = match self.0.is_empty() {
            true => String::new(),
            false => serde_json::to_string(self).expect("all keys are text"),
        };
    }

    /// Forgets old announcements.
    pub fn expire(&mut self, now: i64) {
        self.0.retain(|_, state| {
            // The clock may have been set back, which must not hold a service for longer than a day.
            let times = state.events.iter_mut().map(|event| &mut event.at).chain(&mut state.noisy_at);
            times.for_each(|at| *at = now.min(*at));

            state.events.retain(|event| now.saturating_sub(event.at) < REMEMBERED_FOR);
            !state.events.is_empty()
        });
    }

    /// The services that a check must leave out. Those that are due at `due_at` (ns) are not among them; pass that time only if
    /// the check looks back to [`Self::due_from`].
    pub fn held(&self, due_at: Option<i64>) -> impl Iterator<Item = &str> {
        let is_due = move |state: &ServiceState| due_at.is_some_and(|now| state.today(now) == 0);
        let held = self.0.iter().filter(move |(_, state)| state.held_from.is_some() && !is_due(state));

        held.map(|(service, _)| service.as_str())
    }

    /// The time of the oldest error of the held services that are due, ns.
    pub fn due_from(&self, now: i64) -> Option<i64> {
        let due = self.0.values().filter(|state| state.today(now) == 0).filter_map(|state| state.held_from);

        due.min().map(|from| from.max(now.saturating_sub(HELD_MAX)))
    }

    /// Ends the wait of the services that are due, after a complete check from [`Self::due_from`].
    pub fn release(&mut self, now: i64) {
        self.0.values_mut().filter(|state| state.today(now) == 0).for_each(|state| state.held_from = None);
    }

    /// Returns the alerts to fire for a service. `is_silenced` says whether a silence covers an alert at a time (ns).
    pub fn announce(
        &mut self,
        found: &ServiceErrors,
        texts: &Texts<'_>,
        is_silenced: &dyn Fn(&Alert, i64) -> bool,
        now: i64,
    ) -> Vec<Announcement> {
        // An error that ended during a silence stays muted.
        let is_audible = |error: &&NewError| {
            let alert: Alert = alert::labeled(&found.service, Some(&error.message), &error.hosts, now);
            !is_silenced(&alert, now) && !is_silenced(&alert, error.last)
        };
        let mut errors: Vec<&NewError> = found.errors.iter().filter(is_audible).collect();
        if errors.is_empty() {
            return Vec::new();
        }

        let state: &mut ServiceState = self.0.entry(found.service.clone()).or_default();
        state.note_noise(&errors, now);
        errors.retain(|error| !state.events.iter_mut().any(|event| event.absorb(error)));
        errors.sort_by_key(|error| error.first);
        let (Some(oldest), Some(newest)) = (errors.first(), errors.last()) else { return Vec::new() };

        if state.must_wait(now) {
            state.held_from = Some(state.held_from.map_or(oldest.first, |from| from.min(oldest.first)));
            return Vec::new();
        }

        let around = |from: i64, to: i64| (from.saturating_sub(SAME_EVENT), to.saturating_add(SAME_EVENT));
        let is_summary: bool = errors.len() > MESSAGES_MAX;
        let spans: Vec<(i64, i64)> = match is_summary {
            true => vec![around(oldest.first, newest.first)],
            false => errors.iter().map(|error| around(error.first, error.first)).collect(),
        };
        let messages = errors.iter().take(REMEMBERED_MAX).map(|error| fingerprint(&error.message)).collect();
        state.events.push(Event { at: now, spans, messages });
        state.held_from = None;

        match is_summary {
            true => vec![texts.summary(found, &errors, now)],
            false => errors.iter().map(|error| texts.single(found, error, now)).collect(),
        }
    }
}

impl ServiceState {
    /// The number of announcements in the last 24 hours.
    fn today(&self, now: i64) -> usize {
        self.events.iter().filter(|event| now.saturating_sub(event.at) < DAY).count()
    }

    fn note_noise(&mut self, errors: &[&NewError], now: i64) {
        let minutes: BTreeSet<i64> = errors.iter().map(|error| error.first / MINUTE).collect();
        let newest: i64 = errors.iter().map(|error| error.first.min(now)).max().unwrap_or(now);

        if minutes.len() >= NOISY_MINUTES {
            self.noisy_at = self.noisy_at.max(Some(newest));
        }
    }

    fn must_wait(&self, now: i64) -> bool {
        let is_noisy: bool = self.noisy_at.is_some_and(|at| now.saturating_sub(at) < DAY);

        self.today(now) >= if is_noisy { 1 } else { DAILY_MAX }
    }
}

impl Event {
    /// Whether an error belongs to this event. If so, its message is remembered.
    fn absorb(&mut self, error: &NewError) -> bool {
        let message: u64 = fingerprint(&error.message);
        let is_close: bool = self.spans.iter().any(|(from, to)| (*from..=*to).contains(&error.first));

        if is_close && self.messages.len() < REMEMBERED_MAX {
            self.messages.insert(message);
        }
        is_close || self.messages.contains(&message)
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
