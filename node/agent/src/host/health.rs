//! The problems, losses and backlogs that the parts of an agent publish for its reports.
//!
//! A report only reads this state, so it never waits for a reader or for a disk.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::lag::Backlog;
use super::progress::Progress;
use crate::loss::{Effect, Loss};

/// The number of problems that are remembered. A report has room for far fewer.
const PROBLEMS_KEPT_MAX: usize = 100;
/// How late a retry may be before its problem counts as solved.
const RETRY_MARGIN: Duration = Duration::from_secs(15);

/// The reasons for dropped input that are no loss of lines.
const HARMLESS: [&str; 13] = [
    // The agent retries the source.
    "docker_log_unreadable",
    "docker_unavailable",
    "file_unreadable",
    "journal_not_found",
    "journal_unreadable",
    "socket_error",
    "unsafe_link",
    // The input has no log line.
    "empty_message",
    "journal_no_message",
    "not_syslog",
    "tls_handshake",
    // A stage is configured to drop the line.
    "json_malformed",
    "rate_limited",
];
/// The reasons whose source is the address of one destination.
const OF_DESTINATION: [&str; 2] = ["batch_unreadable", "rejected_by_store"];

/// The health of one agent. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    process: Option<u32>,
    reload_failure: Option<String>,
    /// For each failing source, the description and when it expires.
    problems: BTreeMap<String, (String, Instant)>,
    /// By reason, and by the address of the destination if they concern only one.
    losses: BTreeMap<(&'static str, Option<String>), u64>,
    /// By the number of the gauge.
    backlogs: BTreeMap<u64, Sample>,
    progress: Progress,
    gauges_created: u64,
}

#[derive(Debug)]
struct Sample {
    client: Arc<str>,
    backlog: Backlog,
    taken: Instant,
}

/// Publishes the backlog of one reader until it is dropped.
#[derive(Debug)]
pub(crate) struct BacklogGauge {
    health: Health,
    client: Arc<str>,
    number: u64,
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The random number that tells this agent from its clones.
    pub(crate) fn process(&self) -> u32 {
        *self.lock().process.get_or_insert_with(rand::random)
    }

    pub(crate) fn set_reload_failure(&self, message: Option<String>) {
        self.lock().reload_failure = message;
    }

    /// Records that a source cannot be read. The problem ends unless the next attempt, after `retry`, records it again.
    pub(crate) fn handle_unreadable(&self, source: &str, error: &dyn Display, retry: Duration) {
        let now = Instant::now();
        let problems = &mut self.lock().problems;
        problems.retain(|_, (_, expires)| now < *expires);

        if problems.len() < PROBLEMS_KEPT_MAX || problems.contains_key(source) {
            let description = format!("failed to read {source}: {error:#}");
            problems.insert(source.to_owned(), (description, now + retry + RETRY_MARGIN));
        }
    }

    pub(crate) fn handle_loss(&self, loss: &Loss, source: &str, count: u64) {
        if loss.effect == Effect::Dropped && count > 0 && !HARMLESS.contains(&loss.reason) {
            let destination = OF_DESTINATION.contains(&loss.reason).then(|| source.to_owned());
            *self.lock().losses.entry((loss.reason, destination)).or_default() += count;
        }
    }

    /// Creates the gauge of a reader that works for the client with this name.
    pub(crate) fn gauge(&self, client: &str) -> BacklogGauge {
        self.new_gauge(client, false)
    }

    /// Like [`Self::gauge`], for a reader that sets it only when lines arrive.
    pub(crate) fn stream_gauge(&self, client: &str) -> BacklogGauge {
        self.new_gauge(client, true)
    }

    fn new_gauge(&self, client: &str, is_stream: bool) -> BacklogGauge {
        let mut state = self.lock();
        state.gauges_created += 1;
        let number = state.gauges_created;
        state.progress.add(number, is_stream, Instant::now());

        BacklogGauge { health: self.clone(), client: client.into(), number }
    }

    /// The time since the moment up to which all sources are read, if that is known.
    pub(crate) fn reading_delay(&self) -> Option<Duration> {
        self.lock().progress.delay(Instant::now())
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let state = self.lock();
        let current = state.problems.values().filter(|(_, expires)| Instant::now() < *expires);

        state.reload_failure.iter().chain(current.map(|(description, _)| description)).cloned().collect()
    }

    /// The losses that concern the destination with this address.
    pub(crate) fn losses(&self, address: &str) -> BTreeMap<String, u64> {
        let state = self.lock();
        let own =
            state.losses.iter().filter(|((_, only), _)| only.as_ref().is_none_or(|only| only == address));

        own.map(|((reason, _), count)| ((*reason).to_owned(), *count)).collect()
    }

    /// The backlogs of a client's readers, by the number of their gauge. That of a blocked reader keeps aging.
    pub(crate) fn backlogs(&self, client: &str) -> Vec<(u64, Backlog)> {
        let state = self.lock();
        let own = state.backlogs.iter().filter(|(_, sample)| *sample.client == *client);
        let aged =
            |sample: &Sample| Backlog { age: sample.backlog.age + sample.taken.elapsed(), ..sample.backlog };

        own.map(|(number, sample)| (*number, aged(sample))).collect()
    }
}

impl BacklogGauge {
    /// `None` means that the reader has caught up.
    pub(crate) fn set(&self, backlog: Option<Backlog>) {
        let mut state = self.health.lock();
        state.progress.handle_sample(self.number, backlog, Instant::now());
        let backlogs = &mut state.backlogs;

        match backlog {
            Some(backlog) => backlogs
                .insert(self.number, Sample { client: self.client.clone(), backlog, taken: Instant::now() }),
            None => backlogs.remove(&self.number),
        };
    }
}

impl Drop for BacklogGauge {
    fn drop(&mut self) {
        self.set(None);
        self.health.lock().progress.remove(self.number);
    }
}
