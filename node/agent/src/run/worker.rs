//! Passes entries from a source through the job's pipeline to a destination.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::clock::{Clock, Stamps, TOLERANCE};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{Labels, to_selector};
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::stages::{Now, Pipeline};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::config::Limits;
use crate::metrics::{DROPPED_ENTRIES, Metrics};
use crate::send::{HoldWatch, Lane};

const QUEUE_FULL: Loss = Loss {
    effect: Effect::Dropped,
    reason: "queue_full",
    message: "dropped received lines for a destination whose queue is full",
};
const TOO_LONG: Loss = Loss {
    effect: Effect::Dropped,
    reason: "line_too_long",
    message: "dropped a line that is longer than `max_line_size`",
};
const TRUNCATED: Loss = Loss {
    effect: Effect::Altered,
    reason: "line_truncated",
    message: "truncated a line to `max_line_size`",
};

/// State shared by all parts of the agent.
#[derive(Clone, Debug)]
pub struct Shared {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Generates timestamps for lines that have none.
    pub stamps: Arc<Stamps>,
    /// The agent's metrics.
    pub metrics: Metrics,
}

/// Where lines go.
#[derive(Clone, Debug)]
pub enum Sink {
    /// A log server.
    Lane(Arc<Lane>),
    /// Standard output, for testing a configuration.
    Print,
}

impl Sink {
    /// The name under which the sink's positions are saved.
    pub fn name(&self) -> &str {
        match self {
            Sink::Lane(lane) => lane.name(),
            Sink::Print => "",
        }
    }

    fn add(&self, entries: Vec<Entry>) -> HoldWatch {
        match self {
            _ if entries.is_empty() => {}
            Sink::Lane(lane) => return lane.add_now(entries),
            Sink::Print => {
                for entry in entries {
                    println!("{}", shown(&entry));
                    entry.receipts.settle();
                }
            }
        }
        HoldWatch::default()
    }
}

/// Why the source of some lines should wait before it gives more.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// When a `limit` stage allows more.
    until: Option<Instant>,
    /// The server does not accept one of their streams.
    hold: HoldWatch,
}

impl Pause {
    pub(crate) fn is_limited(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_limited() || self.hold.is_active()
    }
}

/// Formats an entry for printing: timestamp, labels, line and metadata.
pub fn shown(entry: &Entry) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(entry.timestamp)).unwrap_or_default();
    let metadata = entry.metadata.iter().map(|(name, value)| format!("\t{name}={value}")).collect::<String>();
    format!("{time}\t{}\t{}{metadata}", to_selector(&entry.labels), String::from_utf8_lossy(&entry.line))
}

/// A job's pipeline and its sink.
#[derive(Debug)]
pub struct Worker {
    /// The shared state.
    pub shared: Shared,
    pipeline: Pipeline,
    sink: Sink,
    /// The limit on the length of lines, for sources that do not apply it themselves.
    limits: Limits,
    /// Becomes true when the job stops.
    end: Option<watch::Receiver<bool>>,
    /// The time at which the stages last ran.
    processed: i64,
}

impl Worker {
    /// Creates a worker with its own pipeline.
    pub fn new(shared: Shared, pipeline: Pipeline, sink: Sink) -> Worker {
        Worker { shared, pipeline, sink, limits: Limits::default(), end: None, processed: i64::MIN }
    }

    /// Makes the worker stop waiting when `end` becomes true or its sender is dropped.
    pub(crate) fn until(self, end: watch::Receiver<bool>) -> Worker {
        Worker { end: Some(end), ..self }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end.borrow() || end.has_changed().is_err())
    }

    /// Takes over from the worker of an earlier configuration; see [`Pipeline::succeed`].
    pub(super) fn succeed(&mut self, earlier: Worker) {
        self.pipeline.succeed(earlier.pipeline);
    }

    /// The name under which the positions of its destination are saved.
    pub(crate) fn client(&self) -> &str {
        self.sink.name()
    }

    pub(crate) fn lane(&self) -> Option<&Arc<Lane>> {
        match &self.sink {
            Sink::Lane(lane) => Some(lane),
            Sink::Print => None,
        }
    }

    /// Applies `limits_config` to the lines that it is given.
    pub(super) fn limited(mut self, limits: Limits) -> Worker {
        if let Some((rate, burst)) = limits.rate {
            self.pipeline.hold_to(rate, burst, limits.drops);
        }
        Worker { limits, ..self }
    }

    /// Truncates or drops a line that is too long. Returns whether it is kept.
    fn fit(&self, entry: &mut Entry, bytes_max: usize) -> bool {
        if entry.line.len() <= bytes_max {
            return true;
        }
        let loss = if self.limits.cuts { &TRUNCATED } else { &TOO_LONG };
        self.shared.metrics.report(loss, &to_selector(&entry.labels), 1, &"");
        entry.line.truncate(bytes_max);
        if !self.limits.cuts {
            std::mem::take(&mut entry.receipts).settle();
        }
        self.limits.cuts
    }

    /// Waits until the sink has room, and runs entries through the pipeline.
    pub async fn give(&mut self, entries: Vec<Entry>) {
        self.room().await;
        let pause = self.process(entries);
        if pause.is_active() {
            self.wait(&pause).await;
        }
    }

    /// Waits until the sink has room, or the job stops.
    pub(super) async fn room(&mut self) {
        self.wait(&Pause::default()).await;
    }

    /// Like [`Self::room`], for a source that cannot pause single streams. Held lines are buffered for as long as possible.
    pub(crate) async fn wait(&mut self, pause: &Pause) {
        let ready = async {
            if let Some(until) = pause.until {
                sleep_until(until).await;
            }
            if let Sink::Lane(lane) = &self.sink {
                lane.room(&pause.hold).await;
            }
        };

        let Some(end) = &mut self.end else { return ready.await };
        tokio::select! {
            biased;
            () = ready => {}
            _ = end.wait_for(|ended| *ended) => {}
        }
    }

    /// Runs entries through the pipeline and adds the output to the sink, even if that is full.
    pub(crate) fn process(&mut self, mut entries: Vec<Entry>) -> Pause {
        self.skip_sent(&mut entries);
        if let Some(bytes_max) = self.limits.line_bytes {
            entries.retain_mut(|entry| self.fit(entry, bytes_max));
        }
        let (out, pause) = if self.pipeline.is_empty() {
            (entries, Duration::ZERO)
        } else {
            let now = Now::new(self.time(), &self.shared.metrics);
            let mut out = Vec::with_capacity(entries.len());
            for entry in entries {
                self.pipeline.process(entry, &now, &mut |entry| out.push(entry));
            }
            (out, now.pause())
        };

        Pause { hold: self.sink.add(out), until: (!pause.is_zero()).then(|| Instant::now() + pause) }
    }

    /// Removes the lines that are read again after a restart, but are already in a batch.
    pub(crate) fn skip_sent(&mut self, entries: &mut Vec<Entry>) {
        if let Sink::Lane(lane) = &self.sink {
            let sent = lane.take_returning(entries);
            self.replay(sent);
        }
    }

    /// The time for the stages. After the clock was stepped back, buffered lines are flushed, because their deadlines are wrong.
    fn time(&mut self) -> i64 {
        let time = self.shared.clock.now();
        if std::mem::replace(&mut self.processed, time).saturating_sub(time) > TOLERANCE {
            self.release_now(true);
        }

        time
    }

    /// Replays lines that were sent before a restart through the stages; see [`Pipeline::replay`].
    pub(crate) fn replay(&mut self, sent: Vec<Entry>) {
        if !sent.is_empty() {
            self.pipeline.replay(sent, self.shared.clock.now());
        }
    }

    /// Flushes the buffered lines that are due, or all of them if `all` is set.
    pub async fn release(&mut self, all: bool) {
        self.release_now(all);
    }

    /// Like [`Self::release`].
    pub(crate) fn release_now(&mut self, all: bool) {
        let mut out = Vec::new();
        let time = self.time();
        if all || self.pipeline.due().is_some_and(|due| due <= time) {
            self.pipeline.release(all, &Now::new(time, &self.shared.metrics), &mut |entry| out.push(entry));
        }
        self.sink.add(out);
    }

    /// The time until the next buffered line is due.
    pub(super) fn until_due(&mut self) -> Duration {
        let time = self.time();
        let wait = self.pipeline.due().map(|due| due.saturating_sub(time).max(0));
        wait.map_or(Duration::from_secs(3600), |nanos| Duration::from_nanos(nanos.unsigned_abs()))
    }

    /// Processes entries until the channel is closed.
    pub async fn run(self, incoming: mpsc::Receiver<Vec<Entry>>) {
        self.process_all(incoming).await;
    }

    /// Like [`Self::run`], and returns the worker.
    pub(super) async fn process_all(mut self, mut incoming: mpsc::Receiver<Vec<Entry>>) -> Worker {
        loop {
            let wait = self.until_due();
            tokio::select! {
                entries = incoming.recv() => match entries {
                    Some(entries) => self.give(entries).await,
                    None => break,
                },
                () = sleep(wait) => self.release_now(false),
            }
        }
        self.release_now(true);
        self
    }
}

/// A line that was received from the network and cannot be read again.
#[derive(Clone, Debug)]
pub struct Arrived {
    /// Its labels.
    pub labels: Arc<Labels>,
    /// The timestamp in nanoseconds since the Unix epoch, or `None` to use the time of receipt.
    pub timestamp: Option<i64>,
    /// Its text.
    pub line: Bytes,
}

/// How long a full destination may block lines that also go to other destinations.
const SLOWEST: Duration = Duration::from_secs(1);

/// Fans received lines out to the workers of all destinations.
#[derive(Clone, Debug)]
pub struct Fan {
    shared: Shared,
    /// Each with whether it had no room for the last lines.
    workers: Vec<(mpsc::Sender<Vec<Entry>>, Arc<AtomicBool>)>,
}

impl Fan {
    /// Creates a fan-out to these workers.
    pub fn new(shared: Shared, workers: Vec<mpsc::Sender<Vec<Entry>>>) -> Fan {
        Fan { shared, workers: workers.into_iter().map(|worker| (worker, Arc::default())).collect() }
    }

    /// The shared state.
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Forwards lines. A single destination applies backpressure. With several, a full one drops the lines after a
    /// short wait, and without a wait until it has room again.
    pub async fn give(&self, lines: Vec<Arrived>) {
        self.give_with_metadata(lines, &[]).await;
    }

    fn has_room_anywhere(&self) -> bool {
        self.workers.iter().any(|(_, is_full)| !is_full.load(Ordering::Relaxed))
    }

    /// Like [`Self::give`], with the structured metadata of each line.
    pub(crate) async fn give_with_metadata(&self, lines: Vec<Arrived>, metadata: &[Vec<(String, String)>]) {
        let first = self.shared.stamps.take(self.shared.clock.now(), lines.len());
        let entry = |(stamp, line): (i64, &Arrived)| {
            let mut entry =
                Entry { labels: line.labels.clone(), line: line.line.clone(), ..Entry::default() };
            match line.timestamp {
                Some(timestamp) => entry.timestamp = timestamp,
                None => entry.stamp(stamp),
            }
            entry
        };
        for (worker, is_full) in &self.workers {
            let mut entries: Vec<Entry> = (first..).zip(&lines).map(entry).collect();
            entries
                .iter_mut()
                .zip(metadata)
                .for_each(|(entry, metadata)| entry.metadata.clone_from(metadata));
            let count = entries.len() as f64;
            let given = if self.workers.len() == 1 {
                worker.send(entries).await.is_ok()
            } else if is_full.load(Ordering::Relaxed) && self.has_room_anywhere() {
                worker.try_send(entries).is_ok()
            } else {
                timeout(SLOWEST, worker.send(entries)).await.is_ok_and(|sent| sent.is_ok())
            };
            is_full.store(!given, Ordering::Relaxed);
            if !given {
                let source = lines.first().map(|line| to_selector(&line.labels)).unwrap_or_default();
                self.shared.metrics.report(&QUEUE_FULL, &source, lines.len() as u64, &"");
                self.shared.metrics.add(&DROPPED_ENTRIES, &[("reason", "queue_full")], count);
            }
        }
    }
}
