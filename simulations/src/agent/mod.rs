//! A simulated host with an agent: programs write logs, the logs are rotated, and faults are injected.

mod at_sea;
mod editor;
pub mod folder;
mod joined;
pub mod ledger;
mod program;
mod push;
mod writer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_agent::metrics::Metrics;

use self::at_sea::Conditions;
use self::editor::{DELIVERY_TIME, Editor};
use self::folder::{Folder, PATH};
use self::ledger::Ledger;
use self::writer::Writer;
use crate::host::{Cluster, Incident, Order, Program};
use crate::random::Random;
use crate::timeline::{self, Mark};

/// The interval between two steps of the writers.
const STEP: Duration = Duration::from_millis(100);
/// The delay before the first write. The agent guarantees delivery only once it has discovered the logs and saved their
/// positions, which it does every 10 s. A loss is safe from a crash after the same time.
const QUIET: Duration = Duration::from_secs(11);

const LOGS: [&str; 2] = ["a.log", "b.log"];
/// A log that gets a line just before each shutdown, and that the reboot erases.
const VOLATILE_LOG: &str = "old/volatile.txt";
/// An agent that stops within this time has not waited for a node in vain, so it has delivered all that it has read.
const PROMPT_STOP: Duration = Duration::from_secs(1);
/// The age at which rotated files are deleted, if they are. It is shorter than many outages.
const ROTATED_AGE_MAX: Duration = Duration::from_secs(4);

/// The host that runs the agent.
#[derive(Debug)]
pub struct Machine {
    host: usize,
    folder: Folder,
    ledger: Ledger,
    writers: [Writer; 2],
    editors: Vec<Editor>,
    /// Whether the current period has a fault.
    has_fault: bool,
    random: Random,
    /// Whether the disk can fill up in this run, and whether it has.
    fills: bool,
    was_full: bool,
    next_step: Duration,
    /// When the current fault ends and the next one begins.
    next_fault: Duration,
    start_at: Duration,
    has_run: bool,
    /// When the current shutdown began.
    shutdown_at: Option<Duration>,
    conditions: Conditions,
    is_at_sea: bool,
    deletes: bool,
    /// Whether faults can keep the agent from its files. Otherwise it must count every line that it loses.
    interrupts: bool,
    /// For each log, the lost lines and files that the agent's process has reported so far.
    reported: [(usize, usize); 2],
    /// Those that the agent may not have saved yet, with the time by which it has.
    unsaved: VecDeque<(Duration, usize)>,
    next_report: Duration,
}

impl Machine {
    /// Creates the host with empty logs.
    pub fn new(host: usize, ledger: Ledger, seed: u64) -> Self {
        let (folder, mut random) = (Folder::default(), Random::of_part(seed, "agent"));
        let writers = LOGS.map(|name| Writer::new(name, folder.clone(), ledger.clone(), seed));
        let (fills, never) = (random.permille(250), Duration::MAX);
        Machine {
            host,
            folder,
            ledger,
            writers,
            editors: Vec::new(),
            has_fault: false,
            random,
            fills,
            was_full: false,
            next_step: never,
            next_fault: never,
            start_at: never,
            has_run: false,
            shutdown_at: None,
            conditions: Conditions::new(seed),
            is_at_sea: false,
            deletes: false,
            interrupts: true,
            reported: [(0, 0); 2],
            unsaved: VecDeque::new(),
            next_report: Duration::ZERO,
        }
    }

    /// Also copies the logs in ways that the seed chooses, and may limit the agent's file descriptors.
    pub(crate) fn with_copies(mut self, seed: u64) -> Self {
        if Random::of_part(seed, "descriptors").permille(300) {
            self.folder.limit_descriptors();
        }
        self.writers.iter_mut().for_each(Writer::draw_copies);
        self
    }

    /// Adds logs that are edited, overwritten, or rotated to where no pattern leads.
    pub(crate) fn with_edits(mut self, seed: u64) -> Self {
        self.editors = Editor::all(&self.folder, &self.ledger, seed);
        self
    }

    /// Also draws links, clocks, hung shares and reloads, and may delete rotated files.
    pub(crate) fn at_sea(mut self) -> Self {
        self.is_at_sea = true;
        self.deletes = self.random.permille(600);
        self.interrupts = self.random.permille(650);
        self.conditions.state().draw();
        self
    }

    /// Lets the agent learn the URLs of the nodes.
    pub(crate) fn joined(self) -> Self {
        self.conditions.state().moves = Some(Arc::default());
        self
    }

    /// The host number.
    pub fn host(&self) -> usize {
        self.host
    }

    /// The host's program, which sends to this many nodes.
    pub fn program(&self, nodes: usize) -> Program {
        program::program(self.folder.clone(), self.conditions.clone(), self.ledger.clone(), nodes)
    }

    /// Starts the host.
    pub fn begin(&mut self, now: Duration) {
        (self.start_at, self.next_step, self.next_fault) = (now, now + QUIET, now + QUIET);
    }

    /// Runs the starts, writes and faults that are due.
    ///
    /// # Errors
    /// Fails if the simulator itself fails.
    pub fn step(&mut self, cluster: &mut Cluster) -> Result<()> {
        let now = cluster.now();
        if self.deletes && now >= self.next_report {
            self.next_report = now + STEP;
            self.note_losses(now);

            let can_save = cluster.is_up(self.host) && !self.was_full;
            while let Some((_, losses)) = self.unsaved.pop_front_if(|(saved, _)| can_save && *saved <= now) {
                self.ledger.expect_in_reports(losses as u64);
            }
        }
        if now >= self.start_at && !cluster.is_up(self.host) {
            self.tell("starts");
            if !self.is_at_sea && self.has_run {
                self.write_compressed_log(now);
            }
            self.has_run = true;
            self.note_losses(now);
            self.unsaved.clear();
            self.conditions.state().metrics = Metrics::default();
            self.reported = [(0, 0); 2];
            cluster.start(self.host)?;
        }
        if now >= self.next_step {
            self.next_step = now + STEP;
            self.writers.iter_mut().for_each(Writer::step);
            let is_healthy = cluster.is_up(self.host) && !self.has_fault;
            for editor in &mut self.editors {
                if editor.step(now, is_healthy) {
                    self.next_fault = self.next_fault.max(now + DELIVERY_TIME);
                }
            }
            if self.deletes {
                self.writers.iter_mut().for_each(|writer| writer.delete_older_than(ROTATED_AGE_MAX));
            }
            if self.is_at_sea && self.random.permille(25) {
                let change = self.conditions.state().change();
                self.tell(&change);
            }
        }
        if now >= self.next_fault {
            self.next_fault = now + Duration::from_millis(self.random.within(100..=15_000));
            self.mend(cluster);
            self.inflict(cluster)?;
        }
        Ok(())
    }

    /// Passes on to the ledger what the agent's metrics say about lost lines.
    fn note_losses(&mut self, now: Duration) {
        let metrics = self.conditions.state().metrics.render(0);
        for (log, reported) in LOGS.into_iter().zip(&mut self.reported) {
            // A rotated file that was never seen under the log's name counts under its own.
            let prefix = format!("grapevine_agent_file_losses_total{{path=\"{PATH}{log}");
            let count = |reason: &str| -> usize {
                let series =
                    metrics.lines().filter(|line| line.starts_with(&prefix) && line.contains(reason));
                series.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
            };

            let lines = count("buffer_full");
            let files = count("file_gone") + count("file_truncated");
            self.ledger.report(log, lines - reported.0, self.interrupts && files > reported.1);
            self.unsaved.push_back((now + QUIET, lines - reported.0 + files - reported.1));
            *reported = (lines, files);
        }
    }

    fn inflict(&mut self, cluster: &mut Cluster) -> Result<()> {
        let (host, amount) = (self.host, self.random.below(30));
        let was_stopping = self.shutdown_at.take().is_some();
        // The editors wait for a time without faults.
        self.has_fault = self.editors.is_empty() || was_stopping || self.random.permille(300);
        if !self.has_fault {
            return Ok(());
        }

        let kind = match self.interrupts {
            true => self.random.below(if self.is_at_sea { 9 } else { 7 }),
            false if self.random.permille(400) => return Ok(()),
            false => 6,
        };

        match kind {
            0 => return self.on_incident(cluster, Incident::Ended(Ok(()))),
            1 => {
                // At sea, the server may hold back streams, whose files are then not read.
                if cluster.is_up(host) && !was_stopping && !self.is_at_sea {
                    self.write_last_line(cluster.now());
                }
                cluster.order(host, Order::Stop);
            }
            2 | 3 => cluster.disk(host).set(|faults| faults.dies_in = Some(amount)),
            4 => {
                self.tell("has no permission to open files");
                self.folder.forbid(true);
            }
            5 if self.fills => {
                self.tell("has a full disk");
                self.was_full = true;
                cluster.disk(host).set(|faults| faults.room = Some(amount * 100));
            }
            7 | 8 => {
                self.tell("has a share that hangs");
                self.conditions.state().is_hung = true;
            }
            _ => {
                self.tell("cannot reach any node");
                (0..host).for_each(|node| cluster.network().set_blocked(node, host, true));
            }
        }
        Ok(())
    }

    fn write_last_line(&mut self, now: Duration) {
        let line = self.ledger.write(format!("<shutdown at {now:?}>"));
        let file =
            self.folder.file(VOLATILE_LOG).unwrap_or_else(|| self.folder.create(VOLATILE_LOG, Vec::new()));

        file.write(|bytes| bytes.extend(line));
        self.shutdown_at = Some(now);
    }

    /// A job has written a log of its own while the agent was down, and that is compressed already.
    fn write_compressed_log(&self, now: Duration) {
        let line = self.ledger.write(format!("<job at {now:?}>"));

        self.folder.create(&format!("job-{}.log.gz", now.as_millis()), writer::compress(&line));
    }

    fn mend(&self, cluster: &Cluster) {
        self.folder.forbid(false);
        self.conditions.state().is_hung = false;
        cluster.disk(self.host).set(|faults| (faults.room, faults.dies_in) = (None, None));
        (0..self.host).for_each(|node| cluster.network().set_blocked(node, self.host, false));
    }

    /// Handles an exit of the agent or a power loss. The host stays down for a random time.
    ///
    /// # Errors
    /// Fails if the agent exited with an error.
    pub(crate) fn on_incident(&mut self, cluster: &mut Cluster, incident: Incident) -> Result<()> {
        let is_prompt = self.shutdown_at.take().is_some_and(|at| cluster.now() < at + PROMPT_STOP);

        match incident {
            Incident::DiskDied => {
                self.tell("loses power");
                cluster.lose_power(self.host, self.random.below(1000))?;
            }
            Incident::Ended(result) => {
                self.tell("ends");
                result?;
                cluster.crash(self.host);
                if is_prompt {
                    self.folder.remove(VOLATILE_LOG);
                }
            }
        }
        if self.was_full {
            self.ledger.excuse_doubles();
        }
        self.start_at = cluster.now() + Duration::from_millis(self.random.below(8_000));
        Ok(())
    }

    /// Stops the writers and ends all faults.
    pub fn heal(&mut self, cluster: &Cluster) {
        self.writers.iter_mut().for_each(Writer::finish);
        self.conditions.state().heal();
        self.mend(cluster);
        (self.next_step, self.next_fault) = (Duration::MAX, Duration::MAX);
    }

    fn tell(&self, text: &str) {
        timeline::mark(Mark::State, Some(self.host), || text.to_owned());
    }
}
