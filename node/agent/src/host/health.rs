//! The problems, losses and backlogs that the parts of an agent publish for its reports.
//!
//! A report only reads this state, so it never waits for a reader or for a disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use grapevine_pipeline::host_protocol::UNCOLLECTED_PREFIX;
use grapevine_pipeline::loss::Loss;
use tokio::time::Instant;

use super::alterations::Alterations;
use super::lag::Backlog;
use super::losses::Losses;
use super::progress::Progress;
use crate::files::disk::FileId;

/// The number of problems that are remembered. A report has room for far fewer.
const PROBLEMS_KEPT_MAX: usize = 100;
/// How late a retry may be before its problem counts as solved.
const RETRY_MARGIN: Duration = Duration::from_secs(15);
/// The source of the problems with the agent's own state. A report always has room for it.
const STATE: &str = "";

/// A file or another source, and whether it is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceState {
    pub(crate) job: String,
    /// The path of a file.
    pub(crate) name: String,
    pub(crate) id: Option<FileId>,
    /// Why it is not read, as in "it is a binary file".
    pub(crate) skipped: Option<&'static str>,
}

/// The health of one agent. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    process: Option<u32>,
    reload_failure: Option<String>,
    /// By the failing source.
    problems: BTreeMap<String, Problem>,
    losses: Losses,
    alterations: Alterations,
    /// By the number of the gauge.
    sources: BTreeMap<u64, Vec<SourceState>>,
    /// By the number of the gauge.
    backlogs: BTreeMap<u64, Sample>,
    progress: Progress,
    gauges_created: u64,
}

#[derive(Debug)]
struct Problem {
    description: String,
    since: Instant,
    expires: Instant,
}

#[derive(Debug)]
struct Sample {
    client: Arc<str>,
    backlog: Backlog,
    taken: Instant,
}

/// Publishes the backlog and the sources of one reader until it is dropped.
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
        self.handle_problem(source, format!("failed to read {source}: {error:#}"), retry);
    }

    /// Like [`Self::handle_unreadable`], for the positions and the batches.
    pub(crate) fn handle_unsaved(&self, error: &dyn Display, retry: Duration) {
        let description =
            format!("the agent cannot save its state, so a restart may repeat or lose lines: {error:#}");

        self.handle_problem(STATE, description, retry);
    }

    /// Like [`Self::handle_unreadable`], with a whole sentence.
    pub(crate) fn handle_problem(&self, source: &str, description: String, retry: Duration) {
        let now = Instant::now();
        let problems = &mut self.lock().problems;
        problems.retain(|_, problem| now < problem.expires);

        if problems.len() < PROBLEMS_KEPT_MAX || problems.contains_key(source) || source == STATE {
            let since = problems.get(source).map_or(now, |problem| problem.since);
            problems.insert(
                source.to_owned(),
                Problem { description, since, expires: now + retry + RETRY_MARGIN },
            );
        }
    }

    pub(crate) fn handle_loss(&self, loss: &Loss, source: &str, count: u64) {
        let mut state = self.lock();
        state.losses.handle_loss(loss, source, count);
        if count > 0 {
            state.alterations.handle_loss(loss, source, Instant::now());
        }
    }

    /// Names each source whose lines were recently altered, and says how.
    pub(crate) fn alterations(&self) -> Vec<String> {
        self.lock().alterations.describe(Instant::now())
    }

    pub(crate) fn with_losses<R>(&self, action: impl FnOnce(&mut Losses) -> R) -> R {
        action(&mut self.lock().losses)
    }

    /// The files that are read or skipped, sorted by job and path.
    pub(crate) fn sources(&self) -> Vec<SourceState> {
        let mut sources: Vec<SourceState> = self.lock().sources.values().flatten().cloned().collect();

        sources.sort_unstable();
        sources.dedup();
        sources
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

    /// The newest come first, so that older ones do not keep them out of a report. The note about uncollected files is the last.
    pub(crate) fn problems(&self) -> Vec<String> {
        let state = self.lock();
        let mut current =
            Vec::from_iter(state.problems.iter().filter(|(_, problem)| Instant::now() < problem.expires));
        current.sort_by_key(|(source, problem)| {
            (*source != STATE, problem.description.starts_with(UNCOLLECTED_PREFIX), Reverse(problem.since))
        });

        state
            .reload_failure
            .iter()
            .chain(current.iter().map(|(_, problem)| &problem.description))
            .cloned()
            .collect()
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
    pub(crate) fn set_sources(&self, sources: Vec<SourceState>) {
        self.health.lock().sources.insert(self.number, sources);
    }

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

        let mut state = self.health.lock();
        state.progress.remove(self.number);
        state.sources.remove(&self.number);
    }
}
