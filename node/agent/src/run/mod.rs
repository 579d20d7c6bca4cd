//! Starts, runs and shuts down the agent's readers, destinations and checkpoints.
//!
//! Each destination has its own readers for sources that can be read again: files, the journal and containers. Syslog
//! messages are received once and passed to all destinations.

pub mod book;
mod files;
mod pages;
pub mod worker;

use std::future::Future;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use encoding_rs::{Encoding, UTF_8};
use grapevine_macros::compile_once;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use self::book::{Book, Cursor, SharedTracker};
use self::files::FileReader;
use self::pages::Shown;
use self::worker::{Fan, Shared, Sink, Worker};
use crate::clock::{Clock, Stamps};
use crate::config::{Config, Job, Source};
use crate::discovery;
use crate::docker::Daemon;
use crate::entry::Entry;
use crate::exec::Exec;
use crate::files::Tracker;
use crate::files::disk::Disk;
use crate::files::positions::Record;
use crate::journal::JournalReader;
use crate::limits::{END_WAIT, SPOOL_BYTES_MAX};
use crate::metrics::{BUILD_INFO, Metrics};
use crate::send::outbox::Outbox;
use crate::send::{Lane, Stores};
use crate::syslog::Receiver;

/// Maximum number of entry batches queued between a source and its worker.
const LOTS_MAX: usize = 16;

/// The agent's environment, which tests can replace.
#[derive(Clone, Debug)]
pub struct Env {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Creates connections to log servers.
    pub stores: Arc<dyn Stores>,
    /// Where blocking work runs.
    pub exec: Exec,
}

/// An agent with all its parts.
struct Agent {
    config: Config,
    env: Env,
    shared: Shared,
    book: Arc<Book>,
    sinks: Vec<Sink>,
    /// The sinks for lines that cannot be read again.
    spools: Vec<Sink>,
    end: watch::Receiver<bool>,
    /// Tasks that produce lines. They are stopped first.
    sources: JoinSet<()>,
    /// Tasks that run lines through pipelines.
    workers: JoinSet<()>,
    /// Target discovery tasks.
    finders: JoinSet<()>,
    trackers: Vec<Arc<SharedTracker>>,
    others: Vec<(String, &'static str)>,
}

/// Runs the agent until `end` completes. With `prints`, lines are printed and positions are not saved.
///
/// # Errors
/// Startup fails, for example because the positions file is invalid or an address is in use.
pub async fn run(config: Config, env: Env, prints: bool, end: impl Future<Output = ()>) -> Result<()> {
    let (clock, stamps, metrics) = (env.clock.clone(), Arc::new(Stamps::default()), Metrics::default());
    let shared = Shared { clock, stamps, metrics };
    shared.metrics.set(&BUILD_INFO, &[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    let (positions, exec) = (&config.positions, env.exec);
    let book = Arc::new(Book::open(positions.path.clone(), positions.ignores_damage)?);
    let (mut lanes, mut spools) = (Vec::new(), Vec::new());
    let receives = config.jobs.iter().any(|job| matches!(job.source, Source::Syslog(_)));
    for client in config.clients.iter().filter(|_| !prints) {
        let store = env.stores.open(client, &shared.metrics);
        let store = store.with_context(|| format!("client `{}`", client.name))?;
        if receives {
            let spool =
                Lane::new(client, store.clone(), shared.metrics.clone()).on(exec).spooling(SPOOL_BYTES_MAX);
            spools.push(Arc::new(keeping(spool, &format!("{} spool", client.name), &book)));
        }
        let lane = Lane::new(client, store, shared.metrics.clone()).on(exec);
        lanes.push(Arc::new(keeping(lane, &client.name, &book)));
    }
    let sinks = |lanes: &[Arc<Lane>]| match prints {
        true => vec![Sink::Print],
        false => lanes.iter().cloned().map(Sink::Lane).collect(),
    };
    let (sinks, spool_sinks) = (sinks(&lanes), sinks(&spools));
    lanes.extend(spools);
    let (ending, ended) = watch::channel(false);
    let (period, server) = (positions.period, config.server);
    let mut agent = Agent {
        config,
        env,
        shared: shared.clone(),
        book: book.clone(),
        sinks,
        spools: spool_sinks,
        end: ended,
        sources: JoinSet::new(),
        workers: JoinSet::new(),
        finders: JoinSet::new(),
        trackers: Vec::new(),
        others: Vec::new(),
    };

    let mut pages = JoinSet::new();
    agent.start().await?;
    if let Some(server) = server {
        let (trackers, others) = (agent.trackers.clone(), agent.others.clone());
        pages::start(server, Shown { shared, lanes: lanes.clone(), trackers, others }, &mut pages).await?;
    }
    let (last, last_lines) = watch::channel(false);
    let mut sending = JoinSet::new();
    for lane in &lanes {
        sending.spawn(lane.clone().run(last_lines.clone()));
    }

    tokio::pin!(end);
    let mut writing = interval(period);
    loop {
        tokio::select! {
            () = &mut end => break,
            _ = writing.tick() => if !prints { save(exec, &book, &lanes).await },
        }
    }
    tracing::info!("shutting down; unsent lines will be read again after the next start");
    // Sending fails only if there are no receivers.
    let _ = ending.send(true);
    let rest = async {
        while agent.sources.join_next().await.is_some() {}
        while agent.workers.join_next().await.is_some() {}
        let _ = last.send(true);
        while sending.join_next().await.is_some() {}
    };
    let in_time = timeout(END_WAIT, rest).await.is_ok();
    if !in_time {
        tracing::warn!("timed out waiting for a destination during shutdown");
    }
    if !prints {
        save(exec, &book, &lanes).await;
    }
    Ok(())
}

/// Makes a lane save its batches next to the positions file, if possible.
fn keeping(lane: Lane, name: &str, book: &Arc<Book>) -> Lane {
    match Outbox::open(name, book.clone()) {
        Ok((outbox, found)) => lane.keeping(outbox, found),
        Err(error) => {
            let path = book.path().display();
            tracing::error!(
                %path,
                %error,
                "failed to open the batch directory next to the positions file; a crash may lose or duplicate lines"
            );
            lane
        }
    }
}

async fn save(exec: Exec, book: &Arc<Book>, lanes: &[Arc<Lane>]) {
    let (book, lanes) = (book.clone(), lanes.to_vec());
    let save = move || {
        let positions = book.save()?;
        lanes.iter().filter_map(|lane| lane.outbox()).try_for_each(|outbox| outbox.let_go(&positions))?;
        anyhow::Ok(())
    };
    if let Err(error) = exec.run(save).await {
        tracing::error!("failed to save positions: {error:#}; lines may be sent again after a restart");
    }
}

impl Agent {
    #[compile_once]
    async fn start(&mut self) -> Result<()> {
        let jobs = self.config.jobs.clone();
        for job in &jobs {
            let started = self.start_job(job).await;
            started.with_context(|| format!("job `{}`", job.name))?;
        }
        Ok(())
    }

    async fn start_job(&mut self, job: &Job) -> Result<()> {
        match &job.source {
            Source::Files(files) => {
                let encoding = match &files.encoding {
                    None => UTF_8,
                    Some(name) => Encoding::for_label(name.as_bytes()).with_context(|| {
                        format!("unknown encoding `{name}`; expected a name such as windows-1252 or utf-16")
                    })?,
                };
                let targets = discovery::start(job, files, &self.env.disk, &mut self.finders);
                for (at, sink) in self.sinks.clone().into_iter().enumerate() {
                    let reader = self.file_reader(job, sink, encoding, targets.clone(), at == 0)?;
                    self.env.exec.spawn(&job.name, reader.run()).context("failed to start a thread")?;
                }
            }
            Source::Journal(journal) => {
                self.others.push((job.name.clone(), "journal"));
                for sink in self.sinks.clone() {
                    let name = format!("cursor-{}", job.name);
                    let place = self.book.cursor(sink.name(), &name);
                    let cursor = Arc::new(Cursor::new(name, place, str::to_owned));
                    self.book.add(sink.name(), cursor.clone());
                    let reader = JournalReader {
                        config: journal.clone(),
                        rules: job.rules.clone(),
                        disk: self.env.disk.clone(),
                        cursor,
                        worker: self.worker(job, sink)?,
                        end: self.end.clone(),
                    };
                    self.env.exec.spawn(&job.name, reader.run()).context("failed to start a thread")?;
                }
            }
            Source::Docker(daemons) => {
                self.others.push((job.name.clone(), "docker"));
                for sink in self.sinks.clone() {
                    let (client, worker) = (sink.name().to_owned(), self.spawn_worker(job, sink)?);
                    for config in daemons {
                        let daemon = Daemon {
                            config: config.clone(),
                            rules: job.rules.clone(),
                            shared: self.shared.clone(),
                            book: self.book.clone(),
                            client: client.clone(),
                            worker: worker.clone(),
                            end: self.end.clone(),
                        };
                        daemon.start(&mut self.sources)?;
                    }
                }
            }
            Source::Syslog(syslog) => {
                self.others.push((job.name.clone(), "syslog"));
                let workers = self.spools.clone().into_iter().map(|sink| self.spawn_worker(job, sink));
                let workers = workers.collect::<Result<_>>()?;
                let fan = Fan::new(self.shared.clone(), workers);
                let mut listening = JoinSet::new();
                let receiver = Receiver::new(syslog.clone(), job.rules.clone(), fan);
                receiver.start_until(self.end.clone(), &mut listening).await?;
                let mut end = self.end.clone();
                self.sources.spawn(async move {
                    // An error means that the agent has been dropped.
                    let _ = end.wait_for(|ended| *ended).await;
                    crate::syslog::listen::finish(&mut listening, END_WAIT / 2).await;
                });
            }
            Source::None => {}
        }
        Ok(())
    }

    fn worker(&self, job: &Job, sink: Sink) -> Result<Worker> {
        Ok(Worker::new(self.shared.clone(), job.pipeline()?, sink).limited(self.config.limits))
    }

    /// Spawns a worker and returns its input channel.
    fn spawn_worker(&mut self, job: &Job, sink: Sink) -> Result<mpsc::Sender<Vec<Entry>>> {
        let (sender, receiver) = mpsc::channel(LOTS_MAX);
        self.workers.spawn(self.worker(job, sink)?.run(receiver));
        Ok(sender)
    }

    fn file_reader(
        &mut self,
        job: &Job,
        sink: Sink,
        encoding: &'static Encoding,
        targets: watch::Receiver<Vec<crate::files::Target>>,
        counts: bool,
    ) -> Result<FileReader> {
        // Pass the records of all jobs, because a file may have moved to another job. Each record names its last job.
        let records: Vec<Record> = self.book.progress(sink.name()).files;
        let directory = std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned();
        let own = Path::new(&directory).join(self.book.path()).to_string_lossy().into_owned();
        let mut tracker =
            Tracker::new(job.name.clone(), encoding, directory, records, self.book.known().clone());
        tracker.leave_out(own);
        let tracker = Arc::new(Mutex::new(tracker));
        self.book.add(sink.name(), tracker.clone());
        if counts {
            self.trackers.push(tracker.clone());
        }
        let mut pipeline = job.pipeline()?;
        let limits = self.config.limits;
        if let Some((rate, burst)) = limits.rate {
            pipeline.hold_to(rate, burst, limits.drops);
        }
        Ok(FileReader {
            tracker,
            worker: Worker::new(self.shared.clone(), pipeline, sink),
            disk: self.env.disk.clone(),
            targets,
            period: self.config.scan_period,
            limits,
            counts,
            end: self.end.clone(),
        })
    }
}
