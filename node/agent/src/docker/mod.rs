//! Containers of Docker, or of a daemon with the same API: finds them and decides when each log is read.

mod api;
pub mod frame;
mod labels;
mod log;
mod replay;
mod resume;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::visible;
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::relabel::{Rule, relabel};
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use self::api::{Api, NotFound, TIMEOUT};
use self::labels::{labels_of, text};
use self::log::{Log, Outcome};
use crate::config::{Backoff, Docker};
use crate::run::book::{Book, Cursor};
use crate::run::worker::Shared;

/// The first pause before a log that ended or failed is requested again. It doubles while there are no new lines.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause, and how often a stopped container is inspected although its status has not changed.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Minimum time between two listings, however many containers start.
const LIST_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The entry of the positions file that holds when the agent first read containers.
const FIRST_START: &str = "cursor-docker-first-start";
/// This label costs a request for each container, so it is set only if a rule reads it.
const LOG_DRIVER: &str = "__meta_docker_container_log_driver";

const NO_LIST: Loss = Loss {
    effect: Effect::Dropped,
    reason: "docker_unavailable",
    message: "failed to query the Docker daemon; retrying",
};
const UNREADABLE: Loss = Loss {
    effect: Effect::Dropped,
    reason: "docker_log_unreadable",
    message: "failed to read a container's log",
};

/// The containers of a daemon, read for one destination.
#[derive(Debug)]
pub struct Daemon {
    /// The daemon's address and the container filters.
    pub config: Docker,
    /// The relabeling rules.
    pub rules: Arc<[Rule]>,
    /// The shared state.
    pub shared: Shared,
    /// The checkpoint of positions.
    pub book: Arc<Book>,
    /// The destination.
    pub client: String,
    /// Where lines go.
    pub worker: mpsc::Sender<Vec<Entry>>,
    /// Becomes true at shutdown.
    pub end: watch::Receiver<bool>,
}

/// Checks that [`Daemon::start`] can use these settings.
pub(crate) fn check(config: &Docker) -> Result<()> {
    Api::new(config).map(drop)
}

impl Daemon {
    /// Spawns a task that reads until shutdown.
    ///
    /// # Errors
    /// The daemon's address cannot be used.
    pub fn start(self, tasks: &mut JoinSet<()>) -> Result<()> {
        let (api, mut end) = (Api::new(&self.config)?, self.end.clone());
        let now = frame::nanos_to_place(self.shared.clock.now());
        let first_start = self.book.cursor(&self.client, FIRST_START).unwrap_or(now);
        self.cursor(FIRST_START.into(), Some(first_start.clone()));
        let first_start = frame::place_to_nanos(&first_start);
        let follower =
            Follower { daemon: self, api, first_start, containers: BTreeMap::new(), reading: JoinSet::new() };
        tasks.spawn(async move {
            tokio::select! {
                () = follower.run() => {}
                _ = end.wait_for(|ended| *ended) => {}
            }
        });
        Ok(())
    }

    fn cursor(&self, name: String, place: Option<String>) -> Arc<Cursor> {
        let number = self.book.number(&self.client, &name);
        let whole_seconds = |place: &str| place.split('.').next().unwrap_or(place).to_owned();
        let cursor = Arc::new(Cursor::new(name, place, whole_seconds).numbered(number));
        self.book.add(&self.client, cursor.clone());
        cursor
    }
}

/// A container that the daemon has listed.
#[derive(Debug)]
struct Container {
    /// Its log; none while a task reads it.
    log: Option<Log>,
    /// Its name and state when it was last listed. A change makes it due at once.
    status: String,
    /// When it is looked at again if nothing changes.
    due: Instant,
    /// How many requests in a row failed or returned no new lines.
    failures: usize,
}

struct Follower {
    daemon: Daemon,
    api: Api,
    /// Containers that stopped before this time are not read.
    first_start: i64,
    containers: BTreeMap<String, Container>,
    reading: JoinSet<(Log, Result<Outcome>)>,
}

impl Follower {
    async fn run(mut self) {
        let (starts, mut started) = mpsc::channel(64);
        let mut events = JoinSet::new();
        events.spawn(watch_starts(self.api.clone(), starts));
        loop {
            let period = self.daemon.config.period;
            let period = match self.list().await {
                Ok(()) => period,
                Err(error) => {
                    self.report(&NO_LIST, &self.daemon.config.host, &error);
                    let source = format!("the containers at {}", self.daemon.config.host);
                    // The next attempt may take as long as its timeout.
                    self.daemon.shared.metrics.health.handle_unreadable(&source, &error, 2 * TIMEOUT);
                    period.min(TIMEOUT)
                }
            };
            let (earliest, mut next) = (Instant::now() + LIST_INTERVAL_MIN, Instant::now() + period);
            loop {
                let waiting = self.containers.values().filter(|container| container.log.is_some());
                let due = waiting.map(|container| container.due).filter(|due| *due > earliest).min();
                next = next.min(due.unwrap_or(next));
                tokio::select! {
                    () = sleep_until(next.max(earliest)) => break,
                    Some(id) = started.recv() => {
                        self.containers.entry(id).and_modify(|container| container.status.clear());
                        next = earliest;
                    }
                    Some(Ok((log, outcome))) = self.reading.join_next() => self.finish(log, outcome),
                }
            }
        }
    }

    /// Lists the containers and starts to read those that are due.
    async fn list(&mut self) -> Result<()> {
        let listed = self.api.containers(&self.daemon.config.filters).await?;
        let (mut networks, mut ids) = (None, BTreeSet::new());
        for about in listed.iter().filter(|about| about["State"] != "created") {
            let id = text(&about["Id"]);
            if id.is_empty() || !ids.insert(id.clone()) {
                continue;
            }
            let Some(mut log) = self.take_if_due(id, about) else { continue };
            if networks.is_none() {
                networks = Some(self.networks().await);
            }
            let mut labels = labels_of(about, networks.as_ref().unwrap_or(&Value::Null));
            log.name = labels["__meta_docker_container_name"].clone();
            if self.daemon.rules.iter().any(|rule| rule.reads(LOG_DRIVER)) {
                match self.api.inspect(&log.id).await {
                    Ok(details) => {
                        labels.insert(LOG_DRIVER.into(), text(&details["HostConfig"]["LogConfig"]["Type"]))
                    }
                    Err(error) => {
                        self.finish(log, Err(error));
                        continue;
                    }
                };
            }

            log.streams = ["stdout", "stderr"].map(|stream| {
                let mut labels = labels.clone();
                labels.insert("__meta_docker_container_log_stream".into(), stream.into());
                relabel(labels, &self.daemon.rules).map(|labels| Arc::new(visible(labels)))
            });
            if log.streams.iter().all(Option::is_none) {
                self.finish(log, Ok(Outcome::Stopped));
                continue;
            }
            let (api, shared, out) =
                (self.api.clone(), self.daemon.shared.clone(), self.daemon.worker.clone());
            self.reading.spawn(async move {
                let outcome = log.read(&api, &shared, &out).await;
                (log, outcome)
            });
        }
        self.retire(&ids).await;
        Ok(())
    }

    /// Takes the log of a listed container if it is new, has changed, or has waited long enough.
    fn take_if_due(&mut self, id: String, about: &Value) -> Option<Log> {
        // "Exited (0) 5 seconds ago" changes if the container ran again between two listings.
        let age = if about["State"] == "running" { &Value::Null } else { &about["Status"] };
        let status = format!("{} {} {age}", about["Names"], about["State"]);
        let (daemon, first_start) = (&self.daemon, self.first_start);
        let container = self.containers.entry(id).or_insert_with_key(|id| {
            let name = format!("cursor-{id}");
            let place = daemon.book.cursor(&daemon.client, &name);
            let backlog = daemon.shared.metrics.health.stream_gauge(&daemon.client);
            let mut log = Log::new(id.clone(), daemon.cursor(name, place), backlog);
            log.stopped_after = first_start;
            Container { log: Some(log), status: String::new(), due: Instant::now(), failures: 0 }
        });
        // After an error the pause applies even to a container whose status keeps changing.
        let has_changed =
            container.status != status && (container.failures == 0 || container.status.is_empty());
        let log = container.log.take_if(|_| has_changed || container.due <= Instant::now())?;
        container.status = status;
        Some(log)
    }

    /// The networks, for labels. A proxy in front of the daemon may deny them.
    async fn networks(&self) -> Value {
        self.api.networks().await.unwrap_or_else(|error| {
            self.report(
                &NO_LIST,
                &self.daemon.config.host,
                &error.context("containers get no network labels"),
            );
            Value::Null
        })
    }

    /// Schedules a log that has ended.
    fn finish(&mut self, log: Log, outcome: Result<Outcome>) {
        match &outcome {
            Ok(Outcome::NoLog) => {
                self.report(&UNREADABLE, &log.name, &anyhow::anyhow!("its log driver is `none`"))
            }
            // It was removed; a log that was being read ends by itself before that.
            Err(error) if error.is::<NotFound>() && log.has_lines() => {}
            Err(error) => self.report(&UNREADABLE, &log.name, error),
            Ok(_) => {}
        }
        let Some(container) = self.containers.get_mut(&log.id) else { return };
        let pause = Backoff { min: PAUSE_MIN, max: PAUSE_MAX }.delay(container.failures);
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is::<NotFound>()) {
            let source = format!("the log of the container {}", log.name.trim_start_matches('/'));
            self.daemon.shared.metrics.health.handle_unreadable(
                &source,
                error,
                pause + self.daemon.config.period,
            );
        }

        let failures = container.failures.saturating_add(1);
        let (wait, failures) = match outcome {
            Ok(Outcome::Stopped) => (PAUSE_MAX, 0),
            Ok(Outcome::NoLog) => (100 * PAUSE_MAX, usize::MAX),
            Ok(Outcome::Running(true)) => (PAUSE_MIN, 0),
            Ok(Outcome::Running(false)) => (pause.min(self.daemon.config.period), failures),
            Err(_) => (pause, failures),
        };
        (container.log, container.due, container.failures) = (Some(log), Instant::now() + wait, failures);
    }

    /// Drops the positions of containers that were removed. One that merely fails a filter for a while keeps its own.
    async fn retire(&mut self, listed: &BTreeSet<String>) {
        let mut removed = Vec::new();
        for (id, container) in &mut self.containers {
            if listed.contains(id) || container.log.is_none() || container.due > Instant::now() {
                continue;
            }
            container.due = Instant::now() + PAUSE_MAX;
            if self.api.inspect(id).await.is_err_and(|error| error.is::<NotFound>()) {
                removed.push(id.clone());
            }
        }
        for id in removed {
            self.containers.remove(&id);
            self.daemon.book.retire(&self.daemon.client, &format!("cursor-{id}"));
        }
    }

    fn report(&self, loss: &Loss, source: &str, error: &anyhow::Error) {
        self.daemon.shared.metrics.report(loss, source, 1, &format_args!("{error:#}"));
    }
}

/// Sends the ids of containers as they start, so that one that lives for a moment is read before it is removed. If the
/// daemon or a proxy does not offer events, containers are found by listing alone.
async fn watch_starts(api: Api, starts: mpsc::Sender<String>) {
    loop {
        if let Ok(mut events) = api.starts().await {
            while let Ok(Some(event)) = events.next().await {
                if starts.send(text(&event["Actor"]["ID"])).await.is_err() {
                    return;
                }
            }
        }
        sleep(TIMEOUT).await;
    }
}
