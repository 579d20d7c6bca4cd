//! Reads the files of a job for one destination. It has its own thread, because disk reads block.

use std::num::NonZeroI64;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::book::{SharedTracker, lock};
use super::worker::Worker;
use crate::config::Limits;
use crate::entry::Entry;
use crate::files::disk::Disk;
use crate::files::{Chunk, Target, losses, name};
use crate::metrics::{FILE_BYTES, FILES_ACTIVE, READ_BYTES, READ_LINES, TARGETS_ACTIVE};

/// How often open files are polled for new data.
const POLL: Duration = Duration::from_millis(250);
/// The minimum interval between scans for files.
const LOOK_MIN: Duration = Duration::from_secs(1);
/// The interval between scans is this multiple of a scan's duration, within its limits.
const LOOK_SHARE: u32 = 100;
/// A destination that blocks the reader for this long counts as a stall.
const STALL_MIN: Duration = Duration::from_secs(1);
/// How long after a stall the reader may catch up before stages send unfinished lines. Their continuation is usually
/// already in the file.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);

/// Reads a job's files and passes their lines to a worker.
#[derive(Debug)]
pub(super) struct FileReader {
    /// The files.
    pub tracker: Arc<SharedTracker>,
    /// The pipeline and destination.
    pub worker: Worker,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The current targets.
    pub targets: watch::Receiver<Vec<Target>>,
    /// The maximum interval between scans for files.
    pub period: Duration,
    /// Limits on lines.
    pub limits: Limits,
    /// Whether this reader updates the read metrics. Readers for additional destinations would count lines twice.
    pub counts: bool,
    /// Becomes true at shutdown.
    pub end: watch::Receiver<bool>,
}

impl FileReader {
    /// Reads until shutdown. Lines still buffered in stages are read again after the next start.
    pub(super) async fn run(mut self) {
        let mut end = self.end.clone();
        tokio::select! {
            () = self.read_all() => {}
            _ = end.wait_for(|ended| *ended) => {}
        }
    }

    async fn read_all(&mut self) {
        lock(&self.tracker).report_to(self.worker.shared.metrics.clone());
        self.take_targets();
        let (mut next_look, mut caught_up) = (Instant::now(), Instant::now());
        loop {
            // For static targets the sender is dropped, which is an error here.
            if self.targets.has_changed().unwrap_or(false) {
                self.take_targets();
                next_look = Instant::now();
            }
            if Instant::now() >= next_look {
                next_look = self.look();
            }
            let is_drained = loop {
                let Some((chunk, modified)) = self.read() else { break true };
                let (entries, start) = (self.entries(chunk, modified), Instant::now());
                self.worker.give(entries).await;
                let now = Instant::now();
                if now - start >= STALL_MIN {
                    caught_up = now + CATCH_UP_WAIT;
                }
                if now >= next_look {
                    break false;
                }
            };
            if is_drained || Instant::now() >= caught_up {
                self.worker.release(false).await;
            }
            if Instant::now() < next_look {
                sleep(POLL).await;
            }
        }
    }

    fn take_targets(&mut self) {
        let targets = self.targets.borrow_and_update().clone();
        if let Err(error) = lock(&self.tracker).set_targets(targets) {
            tracing::error!(error, "invalid path pattern; skipping its files");
        }
    }

    /// The next lines, and the modification time of their file.
    fn read(&mut self) -> Option<(Chunk, Option<NonZeroI64>)> {
        let (now, mut tracker) = (self.worker.shared.clock.now(), lock(&self.tracker));
        let chunk = loop {
            match tracker.read(now) {
                Some(chunk) => break chunk,
                None if tracker.share_descriptors(now, &*self.disk) => {}
                None => return None,
            }
        };
        let earlier = |line| Entry { labels: chunk.labels.clone(), line, ..Entry::default() };
        self.worker.replay(tracker.take_context().into_iter().map(earlier).collect());
        Some((chunk, tracker.last_modified().and_then(NonZeroI64::new)))
    }

    /// Scans for files and returns the time of the next scan.
    fn look(&self) -> Instant {
        let start = Instant::now();
        let mut tracker = lock(&self.tracker);
        for (path, error) in tracker.look(self.worker.shared.clock.now(), &*self.disk) {
            self.worker.shared.metrics.report(&losses::UNREADABLE, &name::display(&path), 1, &error);
        }
        if self.counts {
            let metrics = &self.worker.shared.metrics;
            let job = [("job", tracker.job())];
            metrics.set(&FILES_ACTIVE, &job, tracker.open_files() as f64);
            metrics.set(&TARGETS_ACTIVE, &job, tracker.targets().count() as f64);
        }
        let took = start.elapsed();
        Instant::now() + (took * LOOK_SHARE).clamp(LOOK_MIN.min(self.period), self.period)
    }

    fn entries(&self, chunk: Chunk, modified: Option<NonZeroI64>) -> Vec<Entry> {
        let (shared, texts) = (&self.worker.shared, chunk.lines.texts);
        if self.counts {
            let path = [("path", chunk.path.as_str())];
            shared.metrics.add(&READ_LINES, &path, texts.len() as f64);
            shared.metrics.set(&READ_BYTES, &path, chunk.offset as f64);
            shared.metrics.set(&FILE_BYTES, &path, chunk.size as f64);
        }
        let first = shared.stamps.take(shared.clock.now(), texts.len());
        let mut entries = Vec::with_capacity(texts.len());
        let Limits { line_bytes, cuts, .. } = self.limits;
        for ((timestamp, number), line) in (first..).zip(chunk.lines.first..).zip(texts) {
            let Some(line) = losses::limit_line(line, line_bytes, cuts, &shared.metrics, &chunk.path) else {
                continue;
            };
            let (labels, receipts) = (chunk.labels.clone(), chunk.lines.receipts.line(number));
            let mut entry = Entry::new(labels, timestamp, line, receipts);
            entry.extracted.modified = modified;
            entries.push(entry);
        }
        chunk.lines.receipts.settle();
        entries
    }
}
