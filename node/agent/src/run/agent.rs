//! Brings the running jobs and clients in line with a configuration, at the start and at each reload.
//!
//! Everything that can fail is done before anything changes. Unchanged jobs keep running. A changed job stops, and all lines
//! that it has read are saved as batches. Its positions are then exactly at the first unread line, where its successor begins.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use grapevine_macros::compile_once;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Env;
use super::book::Book;
use super::clients::{self, RunningClient};
use super::jobs::{PreparedJob, RunningJob, Surroundings};
use super::pages::Shown;
use super::worker::{Shared, Sink};
use crate::config::{Config, Job, Source};
use crate::discovery;
use crate::files::pattern::Pattern;
use crate::limits::END_WAIT;
use crate::metrics::{BUFFER_BYTES, CLOCK_OFFSET, FILES_ACTIVE, OLDEST_UNSENT, TARGETS_ACTIVE};
use crate::send::{Connection, failover};
use crate::syslog::port::Port;

/// The running parts of an agent.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) env: Env,
    pub(super) shared: Shared,
    pub(super) book: Arc<Book>,
    /// Whether lines are printed instead of sent.
    pub(super) prints: bool,
    /// The configuration that runs, or `None` before the start.
    pub(super) config: Option<Config>,
    pub(super) clients: Vec<RunningClient>,
    pub(super) jobs: Vec<RunningJob>,
    pub(super) shown: watch::Sender<Shown>,
}

/// A configuration that is known to work.
#[derive(Debug)]
pub(super) struct Change {
    config: Config,
    connections: Vec<Connection>,
    /// The new and the changed jobs.
    jobs: Vec<PreparedJob>,
}

fn client_names(config: &Config) -> Vec<String> {
    config.clients.iter().map(|client| client.name.clone()).collect()
}

impl Agent {
    /// Whether the job with this name can keep running.
    fn is_unchanged(&self, job: &str, new: &Config) -> bool {
        self.config.as_ref().is_some_and(|old| {
            old.job_digests.get(job) == new.job_digests.get(job)
                && old.limits == new.limits
                && old.scan_period == new.scan_period
                && client_names(old) == client_names(new)
        })
    }

    fn jobs_to_stop<'a>(&'a self, new: &'a Config) -> impl Iterator<Item = &'a RunningJob> {
        self.jobs.iter().filter(|running| !self.is_unchanged(&running.job.name, new))
    }

    /// Checks a configuration and opens its new sockets, without disturbing the running one.
    #[compile_once]
    pub(super) async fn prepare(&mut self, config: Config) -> Result<Change> {
        let mut connections = Vec::new();
        for client in config.clients.iter().filter(|_| !self.prints) {
            let store =
                failover::open(client, &config, &self.env.stores, self.env.exec, &self.shared.metrics);
            let store = store.with_context(|| format!("client `{}`", client.name))?;
            connections.push(Connection::new(client, &config, store));
        }

        let destinations = if self.prints { 1 } else { connections.len() };
        let is_reload = self.config.is_some();
        let changed: Vec<&Job> =
            config.jobs.iter().filter(|job| !self.is_unchanged(&job.name, &config)).collect();
        let stops_jobs = self.jobs_to_stop(&config).next().is_some();
        let mut free_ports: Vec<&Port> =
            self.jobs_to_stop(&config).filter_map(|running| running.port.as_ref()).collect();

        let mut jobs = Vec::new();
        for job in changed {
            let prepared = prepare_job(job, destinations, is_reload, &mut free_ports, &self.shared).await;
            jobs.push(prepared.with_context(|| format!("job `{}`", job.name))?);
        }

        ensure!(
            !stops_jobs || detach_all(&self.clients).await,
            "unsent lines cannot be saved next to `{}`, so a change of the jobs would repeat them; free disk space there",
            self.book.path().display()
        );
        Ok(Change { config, connections, jobs })
    }

    /// Makes a prepared configuration the running one. It fails only if a thread cannot be started.
    #[compile_once]
    pub(super) async fn apply(&mut self, change: Change) -> Result<()> {
        let Change { config, connections, mut jobs } = change;
        let mut stopped = self.stop_changed_jobs(&config, &mut jobs).await;

        let book = self.book.clone();
        let trackers: Vec<_> = stopped.iter().flat_map(|running| running.trackers.clone()).collect();
        self.env.exec.run(move || book.begin_change(&trackers)).await;
        let mut removed = self.change_clients(connections).await;

        let around = Surroundings { config: &config, env: &self.env, shared: &self.shared, book: &self.book };
        for prepared in jobs {
            let earlier = take_predecessor(&mut stopped, &prepared.job, &config);
            let sinks = self.sinks(&prepared.job);
            self.jobs.push(RunningJob::start(prepared, sinks, earlier, &around)?);
        }
        self.book.end_change();

        let names = client_names(&config);
        self.config = Some(config);
        self.shown.send_modify(|shown| {
            shown.lanes = self.clients.iter().flat_map(RunningClient::lanes).collect();
            shown.jobs =
                self.jobs.iter().map(|running| (running.job.clone(), running.targets.clone())).collect();
        });

        // What a removed client cannot deliver at once stays on disk.
        let _ = timeout(END_WAIT, drain(&mut removed)).await;
        let book = self.book.clone();
        self.env.exec.run(move || clients::report_abandoned(&book, &names)).await;
        Ok(())
    }

    /// Stops the jobs that have changed or were removed, saves their lines, and gives their sockets to the new jobs.
    async fn stop_changed_jobs(&mut self, config: &Config, new: &mut [PreparedJob]) -> Vec<RunningJob> {
        let mut stopped: Vec<RunningJob>;
        let running = std::mem::take(&mut self.jobs).into_iter();
        (self.jobs, stopped) = running.partition(|running| self.is_unchanged(&running.job.name, config));

        // Datagrams can wait only briefly, so their jobs stop last.
        stopped.sort_by_key(|running| running.port.is_some());
        stopped.iter().filter(|running| running.port.is_none()).for_each(RunningJob::stop);
        for running in &mut stopped {
            if let Some(port) = &running.port
                && let Some(next) = new.iter_mut().find(|next| next.port.is_none() && uses(&next.job, port))
            {
                port.disconnect();
                next.port = running.port.take();
            }

            running.join().await;
            running.stopped.iter_mut().for_each(|worker| worker.release_now(true));
            for gauge in [&FILES_ACTIVE, &TARGETS_ACTIVE] {
                self.shared.metrics.remove(gauge, &[("job", &running.job.name)]);
            }
        }

        if !stopped.is_empty() && !detach_all(&self.clients).await {
            tracing::warn!("failed to save the unsent lines of the changed jobs; they may be sent twice");
        }
        stopped
    }

    /// Returns the removed clients that can go on sending, because no new one may need their batches.
    async fn change_clients(&mut self, connections: Vec<Connection>) -> Vec<RunningClient> {
        let previous: Vec<String> = self.clients.iter().map(|client| client.name().to_owned()).collect();
        let names: Vec<String> =
            connections.iter().map(|connection| connection.client.name.clone()).collect();
        let (mut kept, mut removed): (Vec<_>, Vec<_>) =
            self.clients.drain(..).partition(|client| names.iter().any(|name| name == client.name()));
        for client in &removed {
            for gauge in [&OLDEST_UNSENT, &BUFFER_BYTES, &CLOCK_OFFSET] {
                self.shared.metrics.remove(gauge, &[("host", client.lane.host())]);
            }
            self.shown.send_modify(|shown| shown.lanes.retain(|lane| lane.name() != client.name()));
        }

        if kept.len() < names.len() {
            removed.clear();
        }
        if !self.prints {
            let book = self.book.clone();
            self.env.exec.run(move || clients::hand_over(&book, &previous, &names)).await;
        }

        for connection in connections {
            let client = match kept.iter().position(|client| client.name() == connection.client.name) {
                Some(at) => {
                    kept[at].reconfigure(connection).await;
                    kept.swap_remove(at)
                }
                None => RunningClient::start(connection, &self.shared, &self.book, self.env.exec).await,
            };
            self.clients.push(client);
        }
        removed
    }

    fn sinks(&self, job: &Job) -> Vec<Sink> {
        match job.source {
            _ if self.prints => vec![Sink::Print],
            Source::Syslog(_) => self.clients.iter().map(|client| Sink::Lane(client.spool.clone())).collect(),
            _ => self.clients.iter().map(|client| Sink::Lane(client.lane.clone())).collect(),
        }
    }

    /// Stops all jobs, and sends or saves what they have read.
    pub(super) async fn shut_down(&mut self) {
        self.jobs.iter().for_each(RunningJob::shut_down);
        self.jobs.sort_by_key(|running| running.port.is_none());
        let rest = async {
            for running in &mut self.jobs {
                running.join().await;
            }
            drain(&mut self.clients).await;
        };

        if timeout(END_WAIT, rest).await.is_err() {
            tracing::warn!("timed out waiting for a destination during shutdown");
            for client in &self.clients {
                client.spool.detach_all(END_WAIT / 3).await;
            }
        }
        clients::send_last_reports(&mut self.clients).await;
    }
}

/// Checks a job, and opens its socket unless it takes over one of `free_ports`.
async fn prepare_job(
    job: &Job,
    destinations: usize,
    is_reload: bool,
    free_ports: &mut Vec<&Port>,
    shared: &Shared,
) -> Result<PreparedJob> {
    let mut port = None;
    match &job.source {
        // At the start, an invalid pattern is only logged, so that the other files are read.
        Source::Files(files) if is_reload => {
            let targets = discovery::to_targets(&files.targets, &job.rules, &discovery::host_name());
            for pattern in targets
                .iter()
                .flat_map(|target| [&target.path, &target.exclude])
                .filter(|text| !text.is_empty())
            {
                Pattern::new(pattern, "/").map_err(|error| anyhow!(error))?;
            }
        }
        Source::Syslog(syslog) => match free_ports.iter().position(|port| port.serves(syslog)) {
            Some(at) => drop(free_ports.swap_remove(at)),
            None => {
                let mut opened = Port::open(syslog, shared.metrics.clone()).await;
                if !free_ports.is_empty() {
                    opened = opened.context("the settings of an open socket can only change at a restart");
                }
                port = Some(opened?);
            }
        },
        _ => {}
    }

    let mut prepared = PreparedJob::new(job, destinations)?;
    prepared.port = port;
    Ok(prepared)
}

fn uses(job: &Job, port: &Port) -> bool {
    matches!(&job.source, Source::Syslog(syslog) if port.serves(syslog))
}

/// Takes the stopped job that has this job's name, or else a removed one that has read the same journal entries.
fn take_predecessor(stopped: &mut Vec<RunningJob>, job: &Job, config: &Config) -> Option<RunningJob> {
    let is_renamed = |old: &RunningJob| match (&old.job.source, &job.source) {
        (Source::Journal(before), Source::Journal(now)) => {
            before.path == now.path
                && before.matches == now.matches
                && !config.job_digests.contains_key(&old.job.name)
        }
        _ => false,
    };
    let at =
        stopped.iter().position(|old| old.job.name == job.name).or(stopped.iter().position(is_renamed))?;

    Some(stopped.remove(at))
}

/// Returns whether no line that was read has to be read again.
async fn detach_all(clients: &[RunningClient]) -> bool {
    if injected::is("reloads-without-saving") {
        return true;
    }

    let mut is_done = true;
    for client in clients {
        is_done &= client.lane.detach_all(END_WAIT).await;
        is_done &= client.spool.detach_all(END_WAIT).await;
    }
    is_done
}

async fn drain(clients: &mut [RunningClient]) {
    clients.iter().for_each(RunningClient::flush);
    for client in clients {
        client.drain().await;
    }
}
