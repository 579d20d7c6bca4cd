//! Reads the lines of systemd: when a unit was failed, and when a stop, a restart or a reboot was going on.

use std::collections::BTreeMap;

use super::{HOUR, MINUTE, Outage};
use crate::SECOND;

/// The longest stop, ns. systemd waits 90 seconds by default, and databases ask for more.
pub const STOP_MAX: i64 = 10 * MINUTE;
/// How long the errors of a restart go on after the start, and those of a boot after its end, ns.
const SETTLING: i64 = 30 * SECOND;
/// How long a shutdown or a boot is taken to last, ns.
const BOOT: i64 = 2 * MINUTE;
/// A unit that has started has succeeded once it runs for so long, and twice as long as before its last failure, ns.
const STABLE_MIN: i64 = MINUTE;
/// A longer run was that of a daemon, and says nothing about the next one, ns.
pub const RUN_MAX: i64 = 6 * HOUR;

/// A message with one of these is about another program that cannot be reached. A proxy says so until that has finished its
/// start.
const PEER_WORDS: [&str; 7] = ["connect", "refused", "reach", "available", "network", "resol", "socket"];
const PROXY_WORDS: [&str; 3] = ["upstream", "backend", "http 5"];
/// A message with one of these says itself that an operator has asked for it. One that goes on with a cause does not.
const REQUEST_WORDS: [&str; 2] = ["for maintenance.", "due to administrator command"];

/// What a line of systemd says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Failed,
    Succeeded,
    Stopping,
    Stopped,
    Started,
    ShuttingDown,
    Booting,
    Booted,
}

/// The texts of each step. The first that a line contains applies.
const TEXTS: [(&str, Step); 19] = [
    ("Failed with result '", Step::Failed),
    (" entered failed state.", Step::Failed),
    (": Deactivated successfully.", Step::Succeeded),
    (": Succeeded.", Step::Succeeded),
    ("Stopped target multi-user.target", Step::ShuttingDown),
    ("Stopped target Multi-User System", Step::ShuttingDown),
    ("System is rebooting", Step::ShuttingDown),
    ("System is powering down", Step::ShuttingDown),
    (" running in system mode", Step::Booting),
    ("s (userspace) = ", Step::Booted),
    ("Finished ", Step::Succeeded),
    ("Mounted ", Step::Succeeded),
    ("Listening on ", Step::Succeeded),
    ("Stopping ", Step::Stopping),
    ("Unmounting ", Step::Stopping),
    ("Stopped ", Step::Stopped),
    ("Unmounted ", Step::Stopped),
    ("Started ", Step::Started),
    ("Activated swap ", Step::Succeeded),
];

impl Step {
    /// The step that a line or a message reports.
    pub fn of(line: &str) -> Option<Step> {
        TEXTS.into_iter().find(|(text, _)| line.contains(text)).map(|(_, step)| step)
    }

    /// The texts of which a line with a step that passes a test has one.
    pub fn texts(test: impl Fn(Step) -> bool) -> impl Iterator<Item = &'static str> {
        TEXTS.into_iter().filter(move |(_, step)| test(*step)).map(|(text, _)| text)
    }
}

/// One line of systemd.
#[derive(Clone, Debug)]
pub struct Event {
    /// Its time, ns.
    pub at: i64,
    pub step: Step,
    pub site: String,
    pub host: String,
    /// The unit that it describes, which may be empty, and the service of the line.
    pub unit: String,
    pub service: String,
}

impl Event {
    /// A generated name never runs again, so any unit of its service stands for it.
    fn place(&self) -> [String; 3] {
        let is_generated: bool =
            self.unit.starts_with("run-") || self.unit.bytes().filter(u8::is_ascii_digit).count() >= 6;

        [&self.site, &self.host, if is_generated { &self.service } else { &self.unit }].map(String::clone)
    }
}

/// What is known about one unit so far.
#[derive(Default)]
struct Unit {
    open: Option<Outage>,
    stopping: Option<i64>,
    started: Option<i64>,
    /// How long it must run to have succeeded, ns.
    stable_after: i64,
}

impl Unit {
    fn close(&mut self, at: i64) -> Option<Outage> {
        self.open.take().map(|outage| Outage { recovered: Some(at), ..outage })
    }

    /// Ends the outage if the unit has run for long enough by now.
    fn close_if_stable(&mut self, now: i64) -> Option<Outage> {
        self.close(self.started.filter(|started| now.saturating_sub(*started) >= self.stable_after)?)
    }

    fn fail(&mut self, event: &Event) {
        let run: i64 = self.started.take().map_or(0, |started| event.at.saturating_sub(started));

        self.stable_after = if run > RUN_MAX { STABLE_MIN } else { STABLE_MIN.max(2 * run) };
        self.open
            .get_or_insert_with(|| Outage { place: event.place(), first: event.at, ..Outage::default() })
            .last = event.at;
    }
}

/// The outages that some events show at `now`. The events are in order. A failure during a requested stop is none.
pub fn outages(events: &[Event], now: i64) -> Vec<Outage> {
    let mut units: BTreeMap<[String; 3], Unit> = BTreeMap::new();
    let mut all: Vec<Outage> = Vec::new();

    for event in events.iter().filter(|event| !event.unit.is_empty()) {
        let unit: &mut Unit = units.entry(event.place()).or_default();
        all.extend(unit.close_if_stable(event.at));

        match event.step {
            Step::Failed
                if unit.stopping.take().is_some_and(|at| event.at.saturating_sub(at) <= STOP_MAX) =>
            {
                unit.started = None
            }
            Step::Failed => unit.fail(event),
            Step::Succeeded => {
                all.extend(unit.close(event.at));
                (unit.started, unit.stopping) = (None, None);
            }
            Step::Stopping => unit.stopping = Some(event.at),
            Step::Stopped => (unit.started, unit.stopping) = (None, None),
            Step::Started => (unit.started, unit.stopping) = (Some(event.at), None),
            Step::ShuttingDown | Step::Booting | Step::Booted => {}
        }
    }

    all.extend(units.into_values().filter_map(|mut unit| unit.close_if_stable(now).or(unit.open)));
    all
}

/// Whether the events of some hosts explain the line of an error at a time (ns). They are in order.
///
/// A stop explains all errors of its own service. Those of others, and those after the next start, must be about a connection.
pub fn explain(events: &[Event], (service, message, is_severe): (&str, &str, bool), at: i64) -> bool {
    let message: String = message.to_ascii_lowercase();
    let has = |words: &[&str]| service != "kernel" && words.iter().any(|word| message.contains(word));
    if has(&REQUEST_WORDS) {
        return true;
    }

    let is_of_proxy: bool = has(&PROXY_WORDS);
    let is_about_peer: bool = is_of_proxy || has(&PEER_WORDS);
    let fits_boot: bool = is_about_peer || !is_severe;

    // The time of a line in a file may lack its fraction.
    let latest: i64 = if at % SECOND == 0 { at.saturating_add(SECOND - 1) } else { at };
    let within = |start: i64, end: i64| start <= latest && at <= end;

    let explains = |(position, event): (usize, &Event)| match event.step {
        Step::ShuttingDown => {
            let boot =
                next(event, &events[position..], |later| matches!(later.step, Step::Started | Step::Booting));
            within(event.at, boot.unwrap_or(i64::MAX).min(event.at.saturating_add(BOOT)))
        }
        Step::Booting => {
            fits_boot && within(event.at.saturating_sub(SETTLING), event.at.saturating_add(BOOT))
        }
        Step::Booted => fits_boot && within(event.at.saturating_sub(BOOT), event.at.saturating_add(SETTLING)),
        Step::Stopping if event.service == service || is_about_peer && is_server(&event.unit) => {
            let after_start: i64 =
                if is_of_proxy || event.service == service { SETTLING } else { 2 * SECOND };
            within(event.at, end_of_stop(event, &events[position..], is_about_peer.then_some(after_start)))
        }
        _ => false,
    };
    events.iter().enumerate().any(explains)
}

/// Whether others may connect to a unit. Those of a user stop with each logout.
fn is_server(unit: &str) -> bool {
    unit.ends_with(".service") && !unit.starts_with("user@") && !unit.starts_with("user-")
}

/// When the effects of a requested stop end: with it, or some time (ns) after the next start.
fn end_of_stop(stopping: &Event, later: &[Event], after_start: Option<i64>) -> i64 {
    let own = |step: Step| next(stopping, later, |event| event.step == step && event.unit == stopping.unit);
    let Some(stopped) = own(Step::Stopped) else { return stopping.at.saturating_add(BOOT) };

    let started: Option<i64> = own(Step::Started).filter(|started| started.saturating_sub(stopped) <= BOOT);
    started.zip(after_start).map_or(stopped, |(started, wait)| started.saturating_add(wait))
}

/// The time of the next event on the same host that passes a test, if that comes soon.
fn next(first: &Event, later: &[Event], test: impl Fn(&Event) -> bool) -> Option<i64> {
    let mut soon = later.iter().take_while(|event| event.at <= first.at.saturating_add(STOP_MAX));

    soon.find(|event| event.host == first.host && test(event)).map(|event| event.at)
}
