//! Reads the files of a job for one destination. It has its own thread, because disk reads block.
//!
//! Scanning never waits for the destination, so each file is opened before it can rotate away. The unsent lines of a file that
//! has disappeared are saved in the outbox, where they survive a restart and do not keep the file's disk space in use.

use std::collections::BTreeMap;
use std::num::NonZeroI64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use grapevine_pipeline::clock::nanos;
use grapevine_pipeline::entry::Entry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::book::{SharedTracker, lock};
use super::worker::{Pause, Worker};
use crate::config::Limits;
use crate::files::disk::Disk;
use crate::files::uncollected::Uncollected;
use crate::files::{Chunk, Target, Tracker, losses, name};
use crate::host::health::BacklogGauge;
use crate::host::lag::{Backlog, age};
use crate::journal::copies::JournalCopies;
use crate::metrics::{DROPPED_LINES, FILE_BYTES, FILES_ACTIVE, READ_BYTES, READ_LINES, TARGETS_ACTIVE};
use crate::send::HoldWatch;

/// How often open files are polled for new data.
const POLL: Duration = Duration::from_millis(250);
/// The minimum interval between scans for files.
const LOOK_MIN: Duration = Duration::from_secs(1);
/// The interval between scans is this multiple of a scan's duration, within its limits.
const LOOK_SHARE: u32 = 100;
/// How long after a stall the reader may catch up before stages send unfinished lines. Their continuation is usually
/// already in the file.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);
/// If a scan is later than this, the process was paused, and an idle file may have been written to and overwritten meanwhile.
/// A lower value raises false alerts on an overloaded host.
const STALL_MAX: Duration = Duration::from_secs(3);
/// If so many logs wait for a `limit` stage, the whole job waits. Each of them is one read ahead of the limit.
const LIMITED_LOGS_MAX: usize = 4;
/// How long the last read may delay a shutdown. The rest of [`crate::limits::END_WAIT`] is left for sending.
const LAST_READ_WAIT: Duration = Duration::from_millis(1500);
/// A read has reached the end of a file if less is left, such as a part of a line, or what was written meanwhile.
const END_BYTES_MAX: u64 = 4096;
/// The number of a job's unreadable paths that are published as problems. It leaves room for those of other jobs.
const UNREADABLE_MAX: usize = 30;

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
    /// Both clocks at the start.
    pub started: (i64, Instant),
    /// The logs that are not read at present.
    pub pauses: BTreeMap<String, Pause>,
    /// For health reports.
    pub backlog: BacklogGauge,
    /// The size of all lines that were read.
    pub read_bytes: u64,
    /// Names the files that the job misses.
    pub uncollected: Option<Uncollected>,
    /// Finds the lines that the journal's job sends.
    pub journal_copies: Option<JournalCopies>,
    /// Whether the job stops together with the agent.
    pub is_shutdown: Arc<AtomicBool>,
}

impl FileReader {
    /// Reads until the job stops, and returns the worker, whose stages may still buffer lines.
    pub(super) async fn run(mut self) -> Worker {
        lock(&self.tracker).report_to(self.worker.shared.metrics.clone());
        self.take_targets();
        let mut caught_up = Instant::now();
        let mut is_behind = false;

        while !self.worker.is_stopping() {
            // For static targets the sender is dropped, which is an error here.
            if self.targets.has_changed().unwrap_or(false) {
                self.take_targets();
            }
            let next_look = self.look(is_behind);
            self.save_missing(Some(next_look)).await;

            is_behind = self.read_until(next_look, &mut caught_up).await;
            if next_look.elapsed() > STALL_MAX {
                lock(&self.tracker).handle_stall();
            }
        }

        if self.is_shutdown.load(Ordering::Acquire) && !injected::is("stops-without-last-read") {
            self.read_last().await;
        } else {
            self.look(is_behind);
            self.save_missing(None).await;
        }
        self.worker
    }

    /// Passes on what was written just before a shutdown, because the files may not exist at the next start.
    async fn read_last(&mut self) {
        let deadline = Instant::now() + LAST_READ_WAIT;
        self.look(true);
        lock(&self.tracker).expect_reboot(&*self.disk);
        self.save_missing(None).await;

        let Some(lane) = self.worker.lane().cloned() else { return };
        while Instant::now() < deadline
            && timeout_at(deadline, lane.room(&HoldWatch::default())).await.is_ok()
        {
            if self.read_next().await {
                continue;
            }

            // A stage may wait for the rest of the last event. Releasing that early could split it.
            self.worker.release_now(false);
            let wait = self.worker.until_due();
            if Instant::now() + wait >= deadline {
                return;
            }
            sleep(wait.max(POLL)).await;
        }
    }

    /// Reads what the destination has room for. Returns whether lines may be left.
    async fn read_until(&mut self, deadline: Instant, caught_up: &mut Instant) -> bool {
        let patience = Duration::from_secs(if injected::is("stops-scanning-in-outages") { 3600 } else { 0 });

        loop {
            if timeout_at(deadline + patience, self.worker.room()).await.is_err() {
                *caught_up = Instant::now() + CATCH_UP_WAIT;
                return true;
            }
            if self.worker.is_stopping() {
                return true;
            }

            let has_read = self.read_next().await;
            if !has_read || Instant::now() >= deadline.max(*caught_up) {
                self.worker.release_now(false);
            }
            if !has_read {
                sleep(POLL).await;
            }
            if Instant::now() >= deadline || self.targets.has_changed().unwrap_or(false) {
                return has_read || !self.pauses.is_empty();
            }
        }
    }

    /// The time for the tracker's timers, which a step of the clock must not affect.
    fn steady_time(&self) -> i64 {
        self.started.0.saturating_add(nanos(self.started.1.elapsed()))
    }

    fn take_targets(&mut self) {
        let targets = self.targets.borrow_and_update().clone();
        if let Err(error) = lock(&self.tracker).set_targets(targets) {
            tracing::error!(error, "invalid path pattern; skipping its files");
        }
    }

    /// Passes on some lines of a log that is not paused. Returns whether there were any.
    async fn read_next(&mut self) -> bool {
        self.pauses.retain(|_, pause| pause.is_active());
        if self.pauses.values().filter(|pause| pause.is_limited()).count() >= LIMITED_LOGS_MAX {
            return false;
        }

        self.pass_on(|reader, tracker, now| {
            let is_paused =
                |log: &str| !reader.pauses.is_empty() && reader.pauses.contains_key(&name::display(log));
            loop {
                match tracker.read_except(now, &is_paused) {
                    None if tracker.share_descriptors(now, &*reader.disk) => {}
                    chunk => return chunk,
                }
            }
        })
        .await
    }

    /// Gives the chunk that `read` returns to the worker. Returns whether there was one.
    async fn pass_on(&mut self, read: impl FnOnce(&Self, &mut Tracker, i64) -> Option<Chunk>) -> bool {
        let (chunk, context, modified, history_bytes) = {
            let mut tracker = lock(&self.tracker);
            let Some(chunk) = read(self, &mut tracker, self.steady_time()) else { return false };

            (
                chunk,
                tracker.take_context(),
                tracker.last_modified().and_then(NonZeroI64::new),
                tracker.last_history_bytes(),
            )
        };
        let copies = match &mut self.journal_copies {
            Some(copies) => {
                copies.find(&chunk.lines.texts, &*self.disk, self.worker.shared.clock.now()).await
            }
            None => Vec::new(),
        };

        let earlier = |line| Entry { labels: chunk.labels.clone(), line, ..Entry::default() };
        self.worker.replay(context.into_iter().map(earlier).collect());

        self.read_bytes += chunk.lines.texts.iter().map(|text| text.len() as u64 + 1).sum::<u64>();
        let path = chunk.path.clone();
        let pause = self.worker.process(self.entries(chunk, modified, history_bytes, &copies));
        if pause.is_active() {
            self.pauses.insert(path, pause);
        }
        true
    }

    /// Saves the unsent lines of files that have disappeared. Without a deadline, this is the last chance to do so.
    async fn save_missing(&mut self, deadline: Option<Instant>) {
        let Some(lane) = self.worker.lane().cloned() else { return };
        let is_last = deadline.is_none();

        while deadline.is_none_or(|deadline| Instant::now() < deadline && !self.worker.is_stopping()) {
            if !lock(&self.tracker).has_unsent_missing(self.steady_time()) {
                return;
            }

            let can_save = lane.detach_all(Duration::ZERO).await && (is_last || lane.has_buffer_space());
            if !can_save {
                let kept_bytes = deadline.map(|_| lane.buffer_bytes_max());
                return lock(&self.tracker).discard_deleted(self.steady_time(), &*self.disk, kept_bytes);
            }
            if !self.pass_on(|_, tracker, now| tracker.read_missing(now, is_last)).await {
                break;
            }
        }

        if is_last {
            self.worker.release_now(true);
            lane.detach_all(Duration::ZERO).await;
        }
    }

    /// Scans for files and returns the time of the next scan.
    fn look(&mut self, is_behind: bool) -> Instant {
        let start = Instant::now();
        let mut tracker = lock(&self.tracker);
        if is_behind {
            tracker.check_truncations(self.steady_time());
        }

        for (path, error) in tracker.look(self.steady_time(), &*self.disk) {
            let loss = losses::of_error(&error, &losses::UNREADABLE);
            self.worker.shared.metrics.report(loss, &name::display(&path), 1, &error);
        }
        if self.counts {
            let metrics = &self.worker.shared.metrics;
            let job = [("job", tracker.job())];
            metrics.set(&FILES_ACTIVE, &job, tracker.open_files() as f64);
            metrics.set(&TARGETS_ACTIVE, &job, tracker.targets().count() as f64);
        }

        let period = self.period.max(POLL);
        let wait = (start.elapsed() * LOOK_SHARE).clamp(LOOK_MIN.min(period), period);
        self.publish_health(&mut tracker, wait);
        let mut sources = tracker.sources();
        drop(tracker);

        if let Some(uncollected) = &mut self.uncollected {
            uncollected.scan(&*self.disk, &self.worker.shared.metrics.health, wait);
            sources.extend(uncollected.sources());
        }
        self.backlog.set_sources(sources);
        self.journal_copies.iter_mut().for_each(JournalCopies::close_if_idle);
        Instant::now() + wait
    }

    fn publish_health(&self, tracker: &mut Tracker, next_scan: Duration) {
        for (path, error) in tracker.unreadable.iter().take(UNREADABLE_MAX) {
            self.worker.shared.metrics.health.handle_unreadable(&name::display(path), error, next_scan);
        }

        let now = self.steady_time();
        self.backlog.set(tracker.backlog(now).map(|(bytes, written)| Backlog {
            bytes,
            age: age(written, now),
            position: self.read_bytes as f64,
            remaining: bytes as f64,
        }));
    }

    fn entries(
        &self,
        chunk: Chunk,
        modified: Option<NonZeroI64>,
        mut history_bytes: u64,
        copies: &[bool],
    ) -> Vec<Entry> {
        let (shared, texts) = (&self.worker.shared, chunk.lines.texts);
        if self.counts {
            let path = [("path", chunk.path.as_str())];
            shared.metrics.add(&READ_LINES, &path, texts.len() as f64);
            shared.metrics.set(&READ_BYTES, &path, chunk.offset as f64);
            shared.metrics.set(&FILE_BYTES, &path, chunk.size as f64);
        }
        let mut copies = copies.iter();
        let first = shared.stamps.take(shared.clock.now(), texts.len());
        let mut entries = Vec::with_capacity(texts.len());
        let Limits { line_bytes, cuts, .. } = self.limits;
        for ((timestamp, number), line) in (first..).zip(chunk.lines.first..).zip(texts) {
            let is_history = history_bytes > 0;
            history_bytes = history_bytes.saturating_sub(line.len() as u64 + 1);
            if copies.next() == Some(&true) {
                shared.metrics.add(&DROPPED_LINES, &[("reason", "journal_copy")], 1.0);
                continue;
            }

            let Some(line) = losses::limit_line(line, line_bytes, cuts, &shared.metrics, &chunk.path) else {
                continue;
            };
            let (labels, receipts) = (chunk.labels.clone(), chunk.lines.receipts.line(number));
            let mut entry = Entry::new(labels, timestamp, line, receipts);
            entry.stamp(timestamp);
            entry.extracted.modified = modified;
            entry.extracted.is_history = is_history;
            entries.push(entry);
        }

        if let Some(last) = entries.last_mut() {
            last.extracted.is_last_in_file =
                chunk.size.checked_sub(chunk.offset).is_some_and(|left| left < END_BYTES_MAX);
        }
        chunk.lines.receipts.settle();
        entries
    }
}
