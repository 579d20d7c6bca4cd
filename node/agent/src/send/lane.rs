//! The send queue of one destination: batches lines, saves each batch to disk, and has it delivered.
//!
//! A lane holds only a few batches. When it is full, its readers wait and unread lines stay in their files. A lane for
//! lines that cannot be read again is a spool: it detaches each batch at once, up to a limit on disk space.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use grapevine_macros::compile_once;
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{TENANT, to_selector};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep_until, timeout};

use super::batch::Batch;
use super::batcher::{Batcher, Settings};
use super::body;
use super::delivery::{deliver, describe};
use super::destination::{Connection, Destination};
use super::encoding::Encoding;
use super::holds::{HoldWatch, Scope};
use super::outbox::{Addressing, Found, Outbox};
use super::queue::Queue;
use super::restamp::is_history;
use super::returning::Returning;
use super::sealed::{Contents, SealedBatch, Storage};
use super::store::Store;
use super::time_ranges::TimeRanges;
use crate::config::{Client, ClientLimits};
use crate::exec::Exec;
use crate::host::lag::Backlog;
use crate::limits::{BATCH_BYTES_MAX, BATCHES_SENT_AT_ONCE};
use crate::metrics::{ENCODED_BYTES, Metrics};

/// Batches shrink to this size on a thin link, so that new lines do not wait for minutes behind a few large ones.
const THIN_BATCH_BYTES: usize = 64 << 10;
/// Beyond this number of held batches, small ones are merged. That costs a write each, which a short hold is not worth.
const HELD_UNMERGED_MAX: usize = 16;

/// The send queue of one destination.
#[derive(Debug)]
pub struct Lane {
    pub(super) destination: Arc<Destination>,
    batcher: Mutex<Batcher>,
    /// Held from when a batch leaves the batcher until it is queued, which keeps batches in order.
    sealer: Mutex<Sealer>,
    queue: Mutex<Queue>,
    storage: Storage,
    /// Notified when there may be something to send.
    work: Notify,
    /// Notified when a batch has moved on.
    progress: Notify,
    /// If the lane is a spool, a limit on its disk space in addition to the client's.
    spool: Option<u64>,
    exec: Exec,
}

#[derive(Debug)]
struct Sealer {
    /// The number of the next batch.
    next: u64,
    /// What the batcher adds to lines.
    addressing: Addressing,
}

fn batcher(client: &Client) -> Batcher {
    Batcher::new(Settings {
        bytes: client.batch_bytes.min(THIN_BATCH_BYTES),
        wait: client.batch_wait,
        tenant: client.tenant.clone(),
        external: client.external_labels.clone(),
    })
}

impl Lane {
    /// Creates the send queue for a client.
    pub fn new(client: &Client, store: Arc<dyn Store>, metrics: Metrics) -> Lane {
        let limits = ClientLimits { buffer_bytes: u64::MAX, ..ClientLimits::default() };
        let client = Client { limits, ..client.clone() };

        Lane::to(Arc::new(Destination::new(
            Connection { client, has_tenant_stages: false, store, reported: None },
            None,
            metrics,
        )))
    }

    /// Creates one of the send queues of a destination.
    pub(crate) fn to(destination: Arc<Destination>) -> Lane {
        let connection = destination.connection();

        Lane {
            destination,
            batcher: Mutex::new(batcher(&connection.client)),
            sealer: Mutex::new(Sealer { next: 0, addressing: Addressing::of(&connection.client) }),
            queue: Mutex::default(),
            storage: Storage::default(),
            work: Notify::new(),
            progress: Notify::new(),
            spool: None,
            exec: Exec::Threads,
        }
    }

    /// Sets where blocking work runs.
    #[must_use]
    pub fn on(self, exec: Exec) -> Lane {
        Lane { exec, ..self }
    }

    /// Makes the lane a spool for lines that cannot be read again. Up to `bytes_max` bytes may wait on disk.
    #[must_use]
    pub(crate) fn spooling(self, bytes_max: u64) -> Lane {
        Lane { spool: Some(bytes_max), ..self }
    }

    /// Saves batches to disk before sending them, and queues the batches that were found there.
    #[must_use]
    pub fn keeping(mut self, outbox: Outbox, found: Found) -> Lane {
        self.storage.returning = Returning::new(&found);
        self.storage.outbox = Some(outbox);

        for (file, manifest) in found.waiting {
            let sealed = SealedBatch::found(self.sealer().take_number(), (file, manifest.clone()));
            let is_detached = manifest.lines.is_empty() && sealed.detach(&self.storage);
            self.queue().push(Arc::new(sealed), &manifest, TimeRanges::default(), is_detached, None);
        }
        self
    }

    /// The name under which the destination's positions are saved.
    pub fn name(&self) -> &str {
        &self.destination.name
    }

    /// The host and port of the server.
    pub fn host(&self) -> &str {
        &self.destination.host
    }

    /// The on-disk batch store, if there is one.
    pub fn outbox(&self) -> Option<&Outbox> {
        self.storage.outbox.as_ref()
    }

    /// The number of lines in batches that are ready or in flight.
    pub fn waiting(&self) -> usize {
        self.queue().lines()
    }

    /// The timestamp of the oldest undelivered line, in nanoseconds since the Unix epoch.
    pub fn oldest(&self) -> Option<i64> {
        let queued = self.queue().oldest();

        queued.into_iter().chain(self.batcher().oldest()).min()
    }

    /// The age of that line by the server's clock, in nanoseconds.
    pub(crate) fn lag(&self) -> Option<i64> {
        Some(self.destination.time()?.now.saturating_sub(self.oldest()?).max(0))
    }

    /// The lines that are read and not delivered.
    pub(crate) fn backlog(&self) -> Backlog {
        let time = self.destination.time().map_or(0, |time| time.now);
        let queued = self.queue().backlog(Instant::now(), time);

        Backlog { bytes: queued.bytes + self.batcher().bytes() as u64, ..queued }
    }

    /// What keeps lines from being delivered, for health reports.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failure = self
            .queue()
            .lasting_failure(Instant::now())
            .map(|reason| format!("failed to send lines: {reason}"));
        let full = "the buffer for unsent lines is full; raise `max_buffer_size`";

        failure.into_iter().chain((!self.has_buffer_space()).then(|| full.to_owned())).collect()
    }

    /// What is wrong with the destination, although lines are delivered.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.destination.warnings()
    }

    /// Whether an operator has acknowledged the losses that the destination has confirmed.
    pub(crate) fn is_loss_acknowledged(&self) -> bool {
        self.destination.is_loss_acknowledged()
    }

    fn batcher(&self) -> MutexGuard<'_, Batcher> {
        self.batcher.lock().expect("no one panics with the batches locked")
    }

    fn sealer(&self) -> MutexGuard<'_, Sealer> {
        self.sealer.lock().expect("no one panics while sealing a batch")
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no one panics with the queue locked")
    }

    pub(super) fn encoding(&self) -> Encoding {
        self.destination.connection().store.encoding()
    }

    pub(super) fn exec(&self) -> Exec {
        if self.outbox().is_some() { self.exec } else { Exec::Inline }
    }

    async fn blocking<R: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Lane) -> R + Send + 'static,
    ) -> R {
        let lane = self.clone();

        self.exec().run(move || work(&lane)).await
    }

    /// Calls a blocking method of a batch.
    pub(super) async fn with_sealed<R: Send + 'static>(
        self: &Arc<Self>,
        sealed: &Arc<SealedBatch>,
        work: impl FnOnce(&SealedBatch, &Storage) -> R + Send + 'static,
    ) -> R {
        let sealed = sealed.clone();

        self.blocking(move |lane| work(&sealed, &lane.storage)).await
    }

    /// Removes and returns the lines that are already in a batch that was on disk at startup.
    pub(crate) fn take_returning(&self, entries: &mut Vec<Entry>) -> Vec<Entry> {
        self.storage.returning.take_out(entries)
    }

    /// Adds lines, waiting while the queue is full.
    pub async fn add(&self, entries: Vec<Entry>) {
        self.room(&HoldWatch::default()).await;
        self.add_now(entries);
    }

    /// Waits until a source may add lines. One that feeds a hold also needs disk space for them.
    pub(crate) async fn room(&self, hold: &HoldWatch) {
        let may_feed_hold = || !hold.is_active() || self.has_buffer_space() && !self.queue().is_crowded();

        self.until(|| self.has_room() && may_feed_hold()).await;
    }

    async fn until(&self, is_done: impl Fn() -> bool) {
        loop {
            let progress = self.progress.notified();
            if is_done() {
                return;
            }
            progress.await;
        }
    }

    fn has_room(&self) -> bool {
        let has_backlog = self.spool.is_none() && self.queue().waiting.len() > 1;

        self.destination.has_tried_contact() && !has_backlog && !self.batcher().is_full()
    }

    /// The limit on the disk space of batches.
    pub(crate) fn buffer_bytes_max(&self) -> u64 {
        self.destination.connection().client.limits.buffer_bytes.min(self.spool.unwrap_or(u64::MAX))
    }

    pub(crate) fn has_buffer_space(&self) -> bool {
        self.outbox().is_none_or(|outbox| outbox.bytes() < self.buffer_bytes_max())
    }

    /// Adds lines even if the queue is full. Returns a hold that some of them will wait for.
    pub(crate) fn add_now(&self, mut entries: Vec<Entry>) -> HoldWatch {
        self.destination.label_if_cloned(&mut entries);
        let hold = self.hold_of(&entries).unwrap_or_default();
        if let Some(time) = self.destination.time() {
            for entry in &mut entries {
                entry.correct_stamp(time.offset);
                entry.extracted.is_history = is_history(entry, time.now);
            }
        }

        let now = Instant::now();
        let mut batcher = self.batcher();
        entries.into_iter().for_each(|entry| batcher.add(entry, now));
        self.work.notify_one();
        hold
    }

    fn hold_of(&self, entries: &[Entry]) -> Option<HoldWatch> {
        if self.queue().holds.is_empty() {
            return None;
        }

        let client = &self.destination.connection().client;
        entries.chunk_by(|one, next| one.labels == next.labels).find_map(|run| {
            let mut labels = client.external_labels.clone();
            labels.extend(run[0].labels.as_ref().clone());
            let tenant = run[0].labels.get(TENANT).or(client.tenant.as_ref());

            self.queue().holds.watch(tenant.map(String::as_str), &to_selector(&labels))
        })
    }

    /// Saves all lines that were added, and settles their receipts. Those that cannot be saved get `patience` to be
    /// delivered. Returns whether all receipts are settled.
    pub(crate) async fn detach_all(self: &Arc<Self>, patience: Duration) -> bool {
        let end = self.blocking(|lane| lane.detach_all_blocking()).await;
        let is_done = || self.queue().attached.range(..end).next().is_none();

        timeout(patience, self.until(is_done)).await.is_ok()
    }

    /// Returns the number of the next batch.
    fn detach_all_blocking(&self) -> u64 {
        let end = self.seal_all();
        let attached: Vec<Arc<SealedBatch>> = self.queue().attached.values().cloned().collect();
        for sealed in attached.into_iter().take_while(|sealed| sealed.detach(&self.storage)) {
            self.queue().attached.remove(&sealed.number);
        }

        end
    }

    /// Applies the new settings of the destination to the lines that are added from now on.
    pub(crate) async fn reconfigure(self: &Arc<Self>) {
        self.queue().holds.retry_now();
        self.blocking(Lane::seal_all).await;
    }

    /// Queues all lines, and starts a batcher with the current settings. Returns the number of the next batch.
    fn seal_all(&self) -> u64 {
        let mut sealer = self.sealer();
        let client = &self.destination.connection().client;
        let mut old = std::mem::replace(&mut *self.batcher(), batcher(client));
        while let Some(batch) = old.poll(true, Instant::now()) {
            self.seal(batch, &mut sealer);
        }

        sealer.addressing = Addressing::of(client);
        self.work.notify_one();
        sealer.next
    }

    /// Sends batches until `end` is set, then sends the remaining ones. If the future is dropped earlier, undelivered
    /// lines are sent after the next start.
    #[compile_once]
    pub async fn run(self: Arc<Self>, mut end: watch::Receiver<bool>) {
        let mut sending = JoinSet::new();
        self.destination.make_contact().await;

        loop {
            let now = Instant::now();
            while sending.len() < self.window() {
                let Some(sealed) = self.queue().pop(now) else { break };
                sending.spawn(self.clone().send(sealed));
            }
            self.progress.notify_waiters();

            let is_ending = *end.borrow() || end.has_changed().is_err();
            let batch_due = self.batcher().next_due(is_ending, now);
            if is_ending && batch_due.is_none() && self.queue().is_empty() {
                return;
            }

            let batch_due = batch_due.filter(|_| self.can_seal());
            if batch_due.is_some_and(|due| due <= now) {
                self.blocking(move |lane| lane.seal_next(is_ending)).await;
            }

            let hold_due = self.queue().next_attempt(now).filter(|_| sending.len() < self.window());
            let due = batch_due.into_iter().chain(hold_due.map(|(due, _)| due)).min();
            tokio::select! {
                biased;
                Some(sent) = sending.join_next() => if let Err(error) = sent {
                    return tracing::error!(%error, "a send task failed; stopped sending to this destination");
                },
                () = self.work.notified() => {}
                () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
                _ = end.changed(), if !is_ending => {}
            }
        }
    }

    /// The number of batches that may be in flight. Loki rejects lines that arrive too long after newer ones, so batches
    /// go one at a time, except to Grapevine, which is the store that asks for gzip.
    fn window(&self) -> usize {
        if self.spool.is_none() && self.encoding() == Encoding::Gzip { BATCHES_SENT_AT_ONCE } else { 1 }
    }

    /// Whether another batch may be prepared: one while others are in flight, or as many as fit in the spool.
    fn can_seal(&self) -> bool {
        let has_space = self.spool.is_some() && self.has_buffer_space();
        let queue = self.queue();

        queue.waiting.back().is_none_or(|last| has_space && !queue.attached.contains_key(&last.number))
    }

    fn seal_next(&self, all: bool) {
        let mut sealer = self.sealer();
        let Some(batch) = self.batcher().poll(all, Instant::now()) else { return };

        self.progress.notify_waiters();
        self.seal(batch, &mut sealer);
        self.work.notify_one();
    }

    /// Compresses a batch, saves it and queues it.
    fn seal(&self, batch: Batch, sealer: &mut Sealer) {
        // A spool sends one batch at a time, and can have too many to keep their ranges in memory.
        let ranges = if self.spool.is_some() { TimeRanges::default() } else { batch.time_ranges() };
        let mut body = batch.body();
        let (mut manifest, receipts) = batch.into_parts();
        if self.destination.has_time_limits(manifest.tenant.as_deref()) {
            let mut lines = body::decode(body.into()).expect("a batch gives a valid body");
            self.destination.restamp(manifest.tenant.as_deref(), &mut lines, None);
            manifest = describe(&lines, &manifest);
            body = body::encode(&lines);
        }

        let packed = self.encoding().pack(&body);
        self.destination.metrics.add(&ENCODED_BYTES, &[("host", self.host())], packed.len() as f64);
        // The margin lets a batch that compresses less than this one fit into one request too.
        let for_link =
            0.9 * self.destination.request_bytes() as f64 * manifest.bytes as f64 / packed.len() as f64;
        let for_request = (for_link as usize).min(self.destination.budget_bytes());
        let batch_bytes = for_request.max(THIN_BATCH_BYTES).min(self.batch_bytes_max());
        if manifest.entries > 0 {
            self.batcher().set_bytes(batch_bytes);
        }

        let contents =
            Contents { manifest: manifest.clone(), packed, addressing: Some(sealer.addressing.clone()) };
        if self.spool.is_some() && receipts.is_empty() && self.append_to_waiting(&contents) {
            return;
        }

        let sealed = Arc::new(SealedBatch::new(sealer.take_number(), contents, receipts, &self.storage));
        let is_detached = self.spool.is_some() && sealed.detach(&self.storage);
        self.queue().push(sealed, &manifest, ranges, is_detached, Some(Instant::now()));
    }

    fn batch_bytes_max(&self) -> usize {
        self.destination.connection().client.batch_bytes.min(BATCH_BYTES_MAX)
    }

    /// Adds lines to the last waiting batch. Returns whether they fit.
    fn append_to_waiting(&self, contents: &Contents) -> bool {
        let Some(last) = self.queue().waiting.pop_back() else { return false };
        let joined = last.append(contents, self.batch_bytes_max(), &self.storage);

        let mut queue = self.queue();
        if let Some(manifest) = &joined {
            queue.update(last.number, manifest);
        }
        queue.waiting.push_back(last);
        joined.is_some()
    }

    /// Adds the lines of a batch that must wait for `scopes` to the held batch before it. Returns whether they fit.
    fn append_to_held(&self, sealed: &SealedBatch, scopes: &BTreeSet<Scope>) -> bool {
        let Some(earlier) = self.queue().take_held_before(sealed.number) else { return false };
        let contents = sealed.load(&self.storage).ok();
        let joined = contents.and_then(|contents| earlier.append(&contents, THIN_BATCH_BYTES, &self.storage));

        let mut queue = self.queue();
        if let Some(manifest) = &joined {
            queue.update(earlier.number, manifest);
            queue.holds.add(earlier.number, scopes);
        }
        queue.held.insert(earlier.number, earlier);
        joined.is_some()
    }

    async fn send(self: Arc<Self>, sealed: Arc<SealedBatch>) {
        let scopes = deliver(&self, &sealed).await;

        self.blocking(move |lane| lane.take_back(sealed, scopes)).await;
    }

    /// Finishes or holds a batch after an attempt.
    fn take_back(&self, sealed: Arc<SealedBatch>, mut scopes: BTreeSet<Scope>) {
        let has_many = self.queue().held.len() >= HELD_UNMERGED_MAX;
        if !scopes.is_empty() && has_many && self.append_to_held(&sealed, &scopes) {
            scopes.clear();
        }

        let is_detached = if scopes.is_empty() {
            sealed.finish(&self.storage);
            true
        } else {
            sealed.detach(&self.storage)
        };

        self.queue().handle_returned(sealed, &scopes, is_detached);
    }
}

impl Sealer {
    fn take_number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }
}
