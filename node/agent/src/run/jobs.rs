//! Starts and stops one job.
//!
//! Each destination has its own readers for sources that can be read again: files, the journal and containers. Syslog
//! messages are received once and passed to all destinations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use encoding_rs::{Encoding, UTF_8};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::journal::Pieces;
use grapevine_pipeline::stages::Pipeline;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Env;
use super::book::{Book, Cursor, Kept};
use super::files::FileReader;
use super::worker::{Fan, Shared, Sink, Worker};
use crate::config::{Config, Docker, Files, Job, Journal, Source};
use crate::discovery;
use crate::docker::{self, Daemon};
use crate::files::allowed::AllowingDisk;
use crate::files::disk::Disk;
use crate::files::pattern::Pattern;
use crate::files::positions::{Progress, Record};
use crate::files::uncollected::Uncollected;
use crate::files::{Target, Tracker};
use crate::journal::copies::JournalCopies;
use crate::journal::{self, JournalReader};
use crate::syslog::Receiver;
use crate::syslog::port::Port;

/// Maximum number of entry batches queued between a source and its worker.
const LOTS_MAX: usize = 16;

/// A job that has passed every check, so that starting it needs only threads.
#[derive(Debug)]
pub(super) struct PreparedJob {
    pub(super) job: Job,
    encoding: &'static Encoding,
    /// One for each destination.
    pipelines: Vec<Pipeline>,
    /// The socket of a syslog job.
    pub(super) port: Option<Port>,
}

impl PreparedJob {
    pub(super) fn new(job: &Job, destinations: usize) -> Result<PreparedJob> {
        let mut encoding = UTF_8;
        match &job.source {
            Source::Files(Files { encoding: Some(name), .. }) => {
                encoding = grapevine_tls::encoding::named(name).map_err(anyhow::Error::msg)?;
            }
            Source::Docker(daemons) => daemons.iter().try_for_each(docker::check)?,
            _ => {}
        }

        let pipelines = (0..destinations).map(|_| job.pipeline()).collect::<Result<_, _>>()?;
        Ok(PreparedJob { job: job.clone(), encoding, pipelines, port: None })
    }
}

/// What all jobs share.
pub(super) struct Surroundings<'a> {
    pub(super) config: &'a Config,
    pub(super) env: &'a Env,
    pub(super) shared: &'a Shared,
    pub(super) book: &'a Arc<Book>,
}

impl Surroundings<'_> {
    /// The disk from which a job reads.
    fn disk(&self, job: &Job) -> Arc<dyn Disk> {
        let patterns = job.allowed_links.clone();
        let disk = self.env.disk.clone();

        if patterns.is_empty() { disk } else { Arc::new(AllowingDisk { disk, patterns }) }
    }
}

/// A job that runs until it is stopped or dropped.
#[derive(Debug)]
pub(super) struct RunningJob {
    pub(super) job: Job,
    /// The current targets of a job that reads files.
    pub(super) targets: Option<watch::Receiver<Vec<Target>>>,
    pub(super) port: Option<Port>,
    pub(super) trackers: Vec<Arc<dyn Kept>>,
    /// When the job first started. `max_age` counts from then, so that a reload skips no entries of the journal.
    started: Instant,
    end: watch::Sender<bool>,
    /// Whether it stops together with the agent, and not for a reload.
    is_shutdown: Arc<AtomicBool>,
    /// Discovery and Docker.
    tasks: JoinSet<()>,
    /// Returns each worker when it has stopped.
    workers: Vec<oneshot::Receiver<Worker>>,
    /// The workers that have stopped, in the order of their destinations.
    pub(super) stopped: Vec<Worker>,
}

impl RunningJob {
    /// Starts a job for these destinations. `earlier` is the stopped job that it replaces.
    pub(super) fn start(
        prepared: PreparedJob,
        sinks: Vec<Sink>,
        earlier: Option<RunningJob>,
        around: &Surroundings<'_>,
    ) -> Result<RunningJob> {
        let PreparedJob { job, encoding, pipelines, port } = prepared;
        assert_eq!(pipelines.len(), sinks.len(), "each destination has its own pipeline");
        let end = watch::Sender::new(false);
        let worker = |(pipeline, sink)| {
            Worker::new(around.shared.clone(), pipeline, sink)
                .limited(around.config.limits)
                .until(end.subscribe())
        };
        let mut workers: Vec<Worker> = pipelines.into_iter().zip(sinks).map(worker).collect();

        let mut running = RunningJob {
            job: job.clone(),
            targets: None,
            port,
            trackers: Vec::new(),
            started: Instant::now(),
            end,
            is_shutdown: Arc::default(),
            tasks: JoinSet::new(),
            workers: Vec::new(),
            stopped: Vec::new(),
        };
        let mut earlier_name = job.name.clone();
        if let Some(earlier) = earlier {
            running.started = earlier.started;
            earlier_name = earlier.job.name;
            workers.iter_mut().zip(earlier.stopped).for_each(|(worker, earlier)| worker.succeed(earlier));
        }

        match &job.source {
            Source::Files(files) => running.start_files(files, encoding, workers, around)?,
            Source::Journal(journal) => running.start_journal(journal, &earlier_name, workers, around)?,
            Source::Docker(daemons) => running.start_docker(daemons, workers, around)?,
            Source::Syslog(syslog) => {
                let inputs = workers.into_iter().map(|worker| running.spawn_worker(worker)).collect();
                let receiver =
                    Receiver::new(syslog.clone(), job.rules.clone(), Fan::new(around.shared.clone(), inputs));
                running.port.as_ref().expect("a syslog job has got its socket").connect(receiver);
            }
            Source::None => {}
        }
        Ok(running)
    }

    fn start_files(
        &mut self,
        files: &Files,
        encoding: &'static Encoding,
        workers: Vec<Worker>,
        around: &Surroundings<'_>,
    ) -> Result<()> {
        let Surroundings { config, env, book, .. } = around;
        let targets = discovery::start(&self.job, files, &env.disk, &mut self.tasks);
        let directory = std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned();
        let own = Path::new(&directory).join(book.path()).to_string_lossy().into_owned();

        for (at, worker) in workers.into_iter().enumerate() {
            // Pass the records of all jobs, because a file may have moved to another job. Each record names its last job.
            let Progress { files: mut records, numbers, .. } = book.progress(worker.client());
            adopt(&mut records, &self.job.name, &targets.borrow(), config, &directory);
            let mut tracker =
                Tracker::new(self.job.name.clone(), encoding, directory.clone(), records, book.offsets());
            tracker.restore_history(&numbers);
            tracker.restore_finished(&numbers);
            tracker.leave_out(own.clone());
            let tracker = Arc::new(Mutex::new(tracker));
            book.add(worker.client(), tracker.clone());
            self.trackers.push(tracker.clone());

            let reader = FileReader {
                backlog: around.shared.metrics.health.gauge(worker.client()),
                read_bytes: 0,
                uncollected: Uncollected::of_job(&self.job.name, &targets.borrow(), own.clone())
                    .filter(|_| at == 0),
                journal_copies: JournalCopies::of_job(
                    &self.job,
                    &config.jobs,
                    &discovery::host_name(),
                    env.clock.now(),
                ),
                tracker,
                worker,
                disk: around.disk(&self.job),
                targets: targets.clone(),
                period: config.scan_period,
                limits: config.limits,
                counts: at == 0,
                started: (env.clock.now(), Instant::now()),
                pauses: BTreeMap::new(),
                is_shutdown: self.is_shutdown.clone(),
            };
            self.spawn_reader(reader.run(), env)?;
        }
        self.targets = Some(targets);
        Ok(())
    }

    fn start_journal(
        &mut self,
        journal: &Journal,
        earlier_name: &str,
        workers: Vec<Worker>,
        around: &Surroundings<'_>,
    ) -> Result<()> {
        for worker in workers {
            let earlier = format!("cursor-{earlier_name}");
            let place = around.book.cursor(worker.client(), &earlier);
            let extra_age = match place {
                Some(_) if journal.always_resumes => Duration::MAX,
                Some(_) => self.started.elapsed(),
                None => Duration::ZERO,
            };
            let cursor = Cursor::new(format!("cursor-{}", self.job.name), place, str::to_owned);
            let cursor = Arc::new(cursor.with_notes(
                &journal::NOTES,
                &earlier,
                &around.book.progress(worker.client()),
            ));
            around.book.add(worker.client(), cursor.clone());

            let reader = JournalReader {
                config: Journal { max_age: journal.max_age.saturating_add(extra_age), ..journal.clone() },
                rules: self.job.rules.clone(),
                disk: around.disk(&self.job),
                cursor,
                worker,
                end: self.end.subscribe(),
                pieces: Pieces::default(),
            };
            self.spawn_reader(reader.read(), around.env)?;
        }
        Ok(())
    }

    fn start_docker(
        &mut self,
        daemons: &[Docker],
        workers: Vec<Worker>,
        around: &Surroundings<'_>,
    ) -> Result<()> {
        for worker in workers {
            let client = worker.client().to_owned();
            let input = self.spawn_worker(worker);

            for config in daemons {
                let daemon = Daemon {
                    config: config.clone(),
                    rules: self.job.rules.clone(),
                    shared: around.shared.clone(),
                    book: around.book.clone(),
                    client: client.clone(),
                    worker: input.clone(),
                    end: self.end.subscribe(),
                };
                daemon.start(&mut self.tasks)?;
            }
        }
        Ok(())
    }

    fn spawn_reader(&mut self, read: impl Future<Output = Worker> + Send + 'static, env: &Env) -> Result<()> {
        let (done, worker) = oneshot::channel();
        self.workers.push(worker);

        env.exec
            .spawn(&self.job.name, async { drop(done.send(read.await)) })
            .context("failed to start a thread")
    }

    /// Spawns a worker and returns its input channel.
    fn spawn_worker(&mut self, worker: Worker) -> mpsc::Sender<Vec<Entry>> {
        let (input, entries) = mpsc::channel(LOTS_MAX);
        let (done, stopped) = oneshot::channel();
        self.workers.push(stopped);

        self.tasks.spawn(async { drop(done.send(worker.process_all(entries).await)) });
        input
    }

    /// Makes the job stop reading. Its workers then no longer wait for room at their destinations.
    pub(super) fn stop(&self) {
        self.end.send_replace(true);
        self.port.iter().for_each(Port::stop);
    }

    /// Like [`Self::stop`], with a last read of the job's files.
    pub(super) fn shut_down(&self) {
        self.is_shutdown.store(true, Ordering::Release);
        self.stop();
    }

    /// Waits until the job has stopped.
    pub(super) async fn join(&mut self) {
        self.stop();
        if let Some(port) = self.port.take() {
            port.close().await;
        }

        for worker in self.workers.drain(..) {
            // A panic has already been reported.
            self.stopped.extend(worker.await);
        }
    }
}

/// Gives a job the records of removed jobs whose logs it now reads, so that a renamed job knows their rotated files too.
fn adopt(records: &mut [Record], job: &str, targets: &[Target], config: &Config, directory: &str) {
    let patterns: Vec<Pattern> =
        targets.iter().filter_map(|target| Pattern::new(&target.path, directory).ok()).collect();
    let own: BTreeSet<String> =
        records.iter().filter(|record| record.job == job).map(|record| record.log.clone()).collect();

    for record in records.iter_mut().filter(|record| !own.contains(&record.log)) {
        let is_orphan = config.jobs.iter().all(|other| other.name != record.job);
        if is_orphan && patterns.iter().any(|pattern| pattern.matches(&record.log)) {
            job.clone_into(&mut record.job);
        }
    }
}
