//! What has been announced for one service.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::message::cause;
use serde::{Deserialize, Serialize};

use crate::fingerprint;
use crate::problems::{DAY, ENDS_AFTER, Error, HOUR, MINUTE, Outage, Problem, RETURNS_AFTER, Reason};

/// The numbers of messages and of units that are remembered.
const MESSAGES_MAX: usize = 100;
const UNITS_MAX: usize = 300;
/// How long a message is remembered, ns. It is longer than any check looks back.
const REMEMBERED_FOR: i64 = 9 * DAY;
/// A surge that starts within this time after an announced line continues its incident, ns.
const SURGE_GAP: i64 = 3 * HOUR;
/// A severe error joins the previous incident on its hosts within this time, ns. It is four times as long for each further
/// announcement of the day.
const JOINS_FOR: i64 = 2 * MINUTE;
/// A unit that has been announced so often in a day stays failed until it has not failed for so long, ns.
const FLAPS_MAX: usize = 3;
const FLAPPING_PAUSE: i64 = 6 * HOUR;
/// Each change of the state is replicated, so times move in steps, ns.
const STEP: i64 = 15 * MINUTE;

/// Its fields are stored, so new ones need defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceState {
    /// The announcements of the last day, oldest first.
    incidents: Vec<Incident>,
    /// The time of the last line of each announced message or exception, by its hash, ns.
    messages: BTreeMap<String, i64>,
    /// The errors that began until this time count as announced, ns.
    pub(crate) floor: Option<i64>,
    units: Vec<Unit>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Incident {
    /// When it was announced, and when its last error began, ns.
    at: i64,
    began: i64,
    is_severe: bool,
    has_lasted: bool,
    is_inferred: bool,
    /// The fingerprints of its alert and of its hosts.
    alert: u64,
    hosts: BTreeSet<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Unit {
    place: [String; 3],
    /// The time of its last known failure, ns.
    last: i64,
    /// The fingerprint of the alert that fires until it succeeds.
    alert: Option<u64>,
    /// When its outages of the last day were announced, ns.
    announced: Vec<i64>,
}

impl ServiceState {
    /// Forgets old announcements, and returns whether anything remains.
    pub(super) fn expire(&mut self, now: i64) -> bool {
        let is_within = |at: i64, age: i64| (-DAY..age).contains(&now.saturating_sub(at));

        self.incidents.retain(|incident| is_within(incident.at, DAY));
        self.messages.retain(|_, last| is_within(*last, REMEMBERED_FOR));
        self.floor.take_if(|floor| !is_within(*floor, REMEMBERED_FOR));
        self.units.retain(|unit| unit.alert.is_some() || is_within(unit.last, REMEMBERED_FOR));
        self.units.iter_mut().for_each(|unit| unit.announced.retain(|at| is_within(*at, DAY)));
        self.last_change().is_some()
    }

    pub(super) fn last_change(&self) -> Option<i64> {
        self.messages.values().copied().chain(self.units.iter().map(|unit| unit.last)).chain(self.floor).max()
    }

    pub(super) fn has_inferred_errors(&self) -> bool {
        self.incidents.iter().any(|incident| incident.is_inferred)
    }

    pub(super) fn failed_hosts(&self) -> BTreeMap<String, i64> {
        let mut hosts: BTreeMap<String, i64> = BTreeMap::new();

        for Unit { place: [_, host, _], last, .. } in self.units.iter().filter(|unit| unit.alert.is_some()) {
            hosts.entry(host.clone()).and_modify(|earliest| *earliest = *last.min(earliest)).or_insert(*last);
        }
        hosts
    }

    pub(super) fn has_failed_unit(&self, alert: u64) -> bool {
        self.units.iter().any(|unit| unit.alert == Some(alert))
    }

    /// The problem of those errors that are neither announced nor a part of an announced incident.
    pub(super) fn unannounced(&mut self, mut errors: Vec<Error>, now: i64) -> Option<Problem> {
        errors.retain(|error| (error.reason.is_some() || error.is_new) && !self.absorb(error, now));

        // The others wait for the summary, unless they began with the problem.
        let reasons = errors.iter().filter(|error| error.reason.is_some()).map(|error| error.first);
        let start: i64 = reasons.min()?.saturating_sub(STEP);
        errors.retain(|error| error.first >= start);
        Problem::new(errors)
    }

    /// Whether an error needs no announcement of its own. If so, it is remembered.
    fn absorb(&mut self, error: &Error, now: i64) -> bool {
        if let Some(outage) = error.outage() {
            return self.absorb_outage(error, outage, now);
        }

        let gap: i64 =
            if matches!(error.reason, Some(Reason::Surge { .. })) { SURGE_GAP } else { RETURNS_AFTER };
        let aliases = error.aliases.iter().map(|alias| key(alias));
        let announced: Option<i64> =
            keys(error).chain(aliases).filter_map(|key| self.messages.get(&key).copied()).max();
        let is_absorbed: bool = announced.is_some_and(|last| error.first <= last.saturating_add(gap))
            || self.floor.is_some_and(|floor| error.first <= floor)
            || error.reason.is_some() && self.incident_of(error).is_some()
            || error.reason == Some(Reason::Lasting)
                && self.incidents.iter().any(|incident| incident.has_lasted);

        if is_absorbed && announced.is_none_or(|last| error.last > last.saturating_add(STEP)) {
            self.remember(error);
        }
        is_absorbed
    }

    fn absorb_outage(&mut self, error: &Error, outage: &Outage, now: i64) -> bool {
        let known: Option<&Unit> = self.units.iter().find(|unit| unit.place == outage.place);
        if known.is_some_and(|unit| unit.alert.is_some() || outage.first <= unit.last)
            || self.floor.is_some_and(|floor| outage.last <= floor)
        {
            return true;
        }

        // The crash that has caused the failure may have been announced a moment earlier.
        let is_close =
            |incident: &&Incident| incident.began.abs_diff(outage.first) <= JOINS_FOR.unsigned_abs();
        let incident: Option<&Incident> = self.incident_of(error).filter(is_close);
        let is_again: bool =
            known.zip(incident).is_some_and(|(unit, incident)| unit.announced.contains(&incident.at));

        let alert: Option<u64> = incident.filter(|_| !is_again).map(|incident| incident.alert);
        alert.inspect(|alert| self.remember_outage(outage, *alert, now)).is_some()
    }

    /// The announced incident that an error belongs to.
    fn incident_of(&self, error: &Error) -> Option<&Incident> {
        let earlier: u32 = self.incidents.len().saturating_sub(1).min(4) as u32;
        let window: i64 = if error.is_severe() { JOINS_FOR * 4_i64.pow(earlier) } else { ENDS_AFTER };
        let has_hosts =
            |incident: &Incident| error.hosts.iter().all(|host| incident.hosts.contains(&fingerprint(host)));

        self.incidents.iter().rfind(|incident| {
            incident.began.abs_diff(error.first) <= window.unsigned_abs()
                && (!error.is_severe() || incident.is_severe && has_hosts(incident))
        })
    }

    /// Remembers that a problem is announced by the alert with this fingerprint.
    pub(super) fn record(&mut self, problem: &Problem, alert: u64, now: i64) {
        for error in problem.errors() {
            match error.outage() {
                Some(outage) => self.remember_outage(outage, alert, now),
                None => self.remember(error),
            }
        }

        self.incidents.push(Incident {
            at: now,
            began: problem.errors().iter().map(|error| error.first).fold(i64::MIN, i64::max),
            is_severe: problem.is_severe(),
            has_lasted: problem.cause().reason == Some(Reason::Lasting),
            is_inferred: problem.errors().iter().any(|error| error.is_inferred),
            alert,
            hosts: problem.hosts().iter().map(fingerprint).collect(),
        });
    }

    fn remember(&mut self, error: &Error) {
        for key in keys(error) {
            self.messages.entry(key).and_modify(|last| *last = error.last.max(*last)).or_insert(error.last);
        }

        while self.messages.len() > MESSAGES_MAX
            && let Some((key, last)) =
                self.messages.iter().map(|(key, last)| (key.clone(), *last)).min_by_key(|(_, last)| *last)
        {
            self.messages.remove(&key);
            self.floor = self.floor.max(Some(last));
        }
    }

    fn remember_outage(&mut self, outage: &Outage, alert: u64, now: i64) {
        let position: Option<usize> = self.units.iter().position(|unit| unit.place == outage.place);
        let mut unit: Unit = position.map(|position| self.units.remove(position)).unwrap_or_default();

        unit.announced.extend((unit.announced.last() != Some(&now)).then_some(now));
        self.units.push(Unit {
            place: outage.place.clone(),
            last: unit.last.max(outage.last),
            alert: Some(alert),
            ..unit
        });
        if self.units.len() > UNITS_MAX {
            self.floor = self.floor.max(Some(self.units.remove(0).last));
        }
    }

    /// Returns the alerts whose last failed unit has succeeded, each with that unit. A unit whose failures are gone from the
    /// logs is forgotten.
    pub(super) fn follow_units(&mut self, outages: &[Outage], now: i64) -> Vec<(u64, [String; 3])> {
        let mut recovered: Vec<(u64, [String; 3])> = Vec::new();

        for unit in self.units.iter_mut().filter(|unit| unit.alert.is_some()) {
            let Some(latest) =
                outages.iter().filter(|outage| outage.place == unit.place).max_by_key(|outage| outage.last)
            else {
                unit.alert = None;
                continue;
            };

            // The next search then starts later.
            if latest.last > unit.last.saturating_add(DAY) {
                unit.last = latest.last;
            }

            let is_flapping: bool =
                unit.announced.len() >= FLAPS_MAX && now.saturating_sub(latest.last) < FLAPPING_PAUSE;
            if latest.recovered.is_some() && !is_flapping {
                unit.last = unit.last.max(latest.last);
                recovered.extend(unit.alert.take().map(|alert| (alert, unit.place.clone())));
            }
        }

        recovered.retain(|(alert, _)| !self.has_failed_unit(*alert));
        recovered
    }
}

/// The hashes by which an error is recognized. One exception can have several first lines.
fn keys(error: &Error) -> impl Iterator<Item = String> {
    [Some(error.message.as_str()), cause(&error.message)].into_iter().flatten().map(key)
}

fn key(text: &str) -> String {
    format!("{:x}", fingerprint(&text))
}
