//! The send queue of one destination: batches lines, saves each batch to disk, and retries it until it is delivered.
//!
//! A lane holds only a few batches. When it is full, its readers wait and unread lines stay in their files. A lane for
//! lines that cannot be read again is a spool: it writes each batch to disk at once, up to a limit, and sends them in
//! order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use grapevine_macros::compile_once;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use super::batch::{Batch, halves};
use super::batcher::{Batcher, Settings};
use super::encoding::{Encoding, unpack};
use super::outbox::{Found, Manifest, Outbox};
use super::returning::Returning;
use super::{Answer, Retry, Store};
use crate::config::{Backoff, Client};
use crate::entry::Entry;
use crate::exec::Exec;
use crate::limits::{BATCH_BYTES_MAX, BATCHES_SENT_AT_ONCE};
use crate::loss::{Effect, Loss};
use crate::metrics::{
    BATCH_RETRIES, DROPPED_BYTES, DROPPED_ENTRIES, ENCODED_BYTES, Metrics, SENT_BYTES, SENT_ENTRIES,
};
use crate::receipt::Receipts;

const REJECTED: Loss = Loss {
    effect: Effect::Dropped,
    reason: "rejected_by_store",
    message: "the server rejected lines of a batch",
};
const UNREADABLE: Loss = Loss {
    effect: Effect::Dropped,
    reason: "batch_unreadable",
    message: "dropped a batch that could not be read back from the disk",
};

/// The send queue of one destination.
#[derive(Debug)]
pub struct Lane {
    name: String,
    /// For metrics: host and port.
    host: String,
    batcher: Mutex<Batcher>,
    /// Notified when lines are added.
    work: Notify,
    /// Notified when a batch leaves the batcher.
    room: Notify,
    store: Arc<dyn Store>,
    backoff: Backoff,
    drops_when_limited: bool,
    metrics: Metrics,
    /// Stores batches on disk. If `None`, a crash may lose or duplicate lines.
    outbox: Option<Outbox>,
    /// Whether a failure to save a batch has been logged.
    has_complained: AtomicBool,
    /// Batches found on disk at startup that have not been sent yet.
    found: Mutex<VecDeque<Parcel>>,
    returning: Returning,
    /// The oldest timestamp and the line count of each pending parcel, by parcel number.
    under_way: Mutex<BTreeMap<u64, (i64, usize)>>,
    parcels: AtomicU64,
    batch_bytes: usize,
    /// The disk limit in bytes, if the lane is a spool.
    spool: Option<u64>,
    exec: Exec,
}

/// A batch that is ready to be sent.
#[derive(Debug)]
struct Parcel {
    number: u64,
    manifest: Manifest,
    /// The compressed body, or `None` if it is only on disk.
    packed: Option<Bytes>,
    /// The batch's number in the outbox.
    kept: Option<u64>,
    /// Whether the batch was found on disk at startup.
    is_found: bool,
    receipts: Receipts,
}

impl Lane {
    /// Creates the send queue for a client.
    pub fn new(client: &Client, store: Arc<dyn Store>, metrics: Metrics) -> Lane {
        let url = client.urls.first();
        let host = url.and_then(|url| url.host_str()).unwrap_or_default();
        let port = url.and_then(url::Url::port).map_or_else(String::new, |port| format!(":{port}"));
        let settings = Settings {
            bytes: client.batch_bytes.min(BATCH_BYTES_MAX),
            wait: client.batch_wait,
            tenant: client.tenant.clone(),
            external: client.external_labels.clone(),
        };
        Lane {
            name: client.name.clone(),
            host: format!("{host}{port}"),
            batcher: Mutex::new(Batcher::new(settings)),
            work: Notify::new(),
            room: Notify::new(),
            store,
            backoff: client.backoff,
            drops_when_limited: client.drops_when_limited,
            metrics,
            outbox: None,
            has_complained: AtomicBool::new(false),
            found: Mutex::default(),
            returning: Returning::default(),
            under_way: Mutex::default(),
            parcels: AtomicU64::new(0),
            batch_bytes: client.batch_bytes.min(BATCH_BYTES_MAX),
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
    pub fn spooling(self, bytes_max: u64) -> Lane {
        Lane { spool: Some(bytes_max), ..self }
    }

    /// Saves batches to disk before sending them, and queues the batches that were found there.
    #[must_use]
    pub fn keeping(mut self, outbox: Outbox, found: Found) -> Lane {
        self.returning = Returning::new(&found);
        let parcels = found.waiting.into_iter().map(|(kept, manifest)| {
            let (kept, receipts) = (Some(kept), Receipts::default());
            Parcel { number: self.begin(&manifest), manifest, packed: None, kept, is_found: true, receipts }
        });
        let parcels = parcels.collect();
        (self.outbox, self.found) = (Some(outbox), Mutex::new(parcels));
        self
    }

    /// The name under which the destination's positions are saved.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The host and port of the server.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The on-disk batch store, if there is one.
    pub fn outbox(&self) -> Option<&Outbox> {
        self.outbox.as_ref()
    }

    fn lock(&self) -> MutexGuard<'_, Batcher> {
        self.batcher.lock().expect("no one panics with the batches locked")
    }

    fn under_way(&self) -> MutexGuard<'_, BTreeMap<u64, (i64, usize)>> {
        self.under_way.lock().expect("no one panics with this locked")
    }

    /// Removes the lines that are already in a batch that was on disk at startup.
    pub fn leave_out_returning(&self, entries: &mut Vec<Entry>) {
        self.returning.leave_out(entries);
    }

    /// Like [`Self::leave_out_returning`], and returns the lines that were left out.
    pub(crate) fn take_returning(&self, entries: &mut Vec<Entry>) -> Vec<Entry> {
        self.returning.take_out(entries)
    }

    /// Adds lines, waiting while the queue is full.
    pub async fn add(&self, entries: Vec<Entry>) {
        loop {
            let room = self.room.notified();
            {
                let mut batcher = self.lock();
                if !batcher.is_full() {
                    let now = Instant::now();
                    entries.into_iter().for_each(|entry| batcher.add(entry, now));
                    break;
                }
            }
            room.await;
        }
        self.work.notify_one();
    }

    /// Sends batches until `end` is set, then sends the remaining ones. If the future is dropped earlier, undelivered
    /// lines are sent after the next start.
    #[compile_once]
    pub async fn run(self: Arc<Self>, mut end: watch::Receiver<bool>) {
        let mut sending = JoinSet::new();
        let mut ready =
            std::mem::take(&mut *self.found.lock().expect("no one panics with what was found locked"));
        // The batches that are being sent, numbered in the order in which they left.
        let (mut in_flight, mut next) = (BTreeSet::new(), 0);
        loop {
            while in_flight.first().is_none_or(|oldest| next < oldest + self.window())
                && let Some(parcel) = ready.pop_front()
            {
                let send = self.clone().send(parcel);
                sending.spawn(async move {
                    send.await;
                    next
                });
                in_flight.insert(next);
                next += 1;
            }
            let is_ending = *end.borrow();
            let has_room = self.has_room(&ready);
            if has_room {
                let batch = self.lock().poll(is_ending, Instant::now());
                if let Some(batch) = batch {
                    self.room.notify_waiters();
                    let last = ready.pop_back_if(|last| self.can_join(last, &batch));
                    ready.extend(self.clone().make_ready(batch, last).await);
                    continue;
                }
                if is_ending && sending.is_empty() {
                    return;
                }
            }
            let due = self.lock().due().unwrap_or_else(|| Instant::now() + Duration::from_secs(60));
            tokio::select! {
                () = self.work.notified(), if has_room => {}
                () = sleep_until(due), if has_room => {}
                Some(sent) = sending.join_next(), if !sending.is_empty() => match sent {
                    Ok(number) => drop(in_flight.remove(&number)),
                    Err(error) => return tracing::error!(%error, "a send task failed; stopped sending to this destination"),
                },
                _ = end.changed(), if !is_ending => {}
            }
        }
    }

    /// How far ahead of the oldest unfinished batch another may be sent. Loki rejects lines that arrive too long after
    /// newer ones, so batches go one at a time, except to Grapevine, which is the store that asks for gzip.
    fn window(&self) -> usize {
        if self.spool.is_none() && self.store.encoding() == Encoding::Gzip { BATCHES_SENT_AT_ONCE } else { 1 }
    }

    /// Whether another batch may be prepared: one while others are in flight, or as many as fit in the spool.
    fn has_room(&self, ready: &VecDeque<Parcel>) -> bool {
        match (ready.back(), self.spool, &self.outbox) {
            (None, ..) => true,
            (Some(last), Some(most), Some(outbox)) => last.packed.is_none() && outbox.bytes() < most,
            _ => false,
        }
    }

    /// Whether a batch may be merged into the last one in the spool. This keeps a long outage with one line per second
    /// from creating a file for each line.
    fn can_join(&self, last: &Parcel, batch: &Batch) -> bool {
        let bytes = last.manifest.bytes + batch.bytes;
        self.spool.is_some()
            && last.packed.is_none()
            && last.manifest.tenant == batch.tenant
            && bytes <= self.batch_bytes
    }

    /// Registers a pending parcel and returns its number.
    fn begin(&self, manifest: &Manifest) -> u64 {
        let number = self.parcels.fetch_add(1, Ordering::Relaxed);
        self.under_way().insert(number, (manifest.oldest, manifest.entries));
        number
    }

    /// Compresses a batch and saves it to disk, merged with `last` if that can be loaded.
    async fn make_ready(self: Arc<Self>, batch: Batch, last: Option<Parcel>) -> Vec<Parcel> {
        let exec = if self.outbox.is_some() { self.exec } else { Exec::Inline };
        let work = move || {
            let mut body = batch.body();
            let (mut manifest, receipts) = batch.into_parts();
            let before = last.as_ref().and_then(|last| self.outbox.as_ref()?.load(last.kept?).ok());
            let before = before.and_then(|packed| unpack(&packed));
            let is_joined = before.is_some();
            if let (Some(mut whole), Some(last)) = (before, &last) {
                // A stream may appear more than once in a push request.
                whole.append(&mut body);
                body = whole;
                manifest.entries += last.manifest.entries;
                manifest.bytes += last.manifest.bytes;
                manifest.oldest = manifest.oldest.min(last.manifest.oldest);
            }
            let packed = self.store.encoding().pack(&body);
            let kept = self.keep(&manifest, &receipts, &packed);
            self.metrics.add(&ENCODED_BYTES, &[("host", &self.host)], packed.len() as f64);
            let is_on_disk_alone = self.spool.is_some() && kept.is_some();
            let packed = (!is_on_disk_alone).then_some(packed);
            let mut parcels: Vec<Parcel> = last.into_iter().collect();
            if is_joined {
                // If a crash leaves both files, the lines of the first are sent twice, as exact duplicates.
                parcels.drain(..).for_each(|last| self.forget(last));
            }
            let number = self.begin(&manifest);
            parcels.push(Parcel { number, manifest, packed, kept, is_found: false, receipts });
            parcels
        };
        exec.run(work).await
    }

    /// Saves a batch to disk. If that fails, the batch is still sent, because delaying lines is worse than duplicating them after
    /// a crash.
    fn keep(&self, manifest: &Manifest, receipts: &Receipts, packed: &[u8]) -> Option<u64> {
        match self.outbox.as_ref()?.keep(manifest, receipts, packed) {
            Ok(number) => {
                self.has_complained.store(false, Ordering::Relaxed);
                Some(number)
            }
            Err(error) => {
                if !self.has_complained.swap(true, Ordering::Relaxed) {
                    tracing::error!(
                        "failed to save a batch next to the positions file: {error:#}; a crash may duplicate lines"
                    );
                }
                None
            }
        }
    }

    async fn send(self: Arc<Self>, parcel: Parcel) {
        if let Some(packed) = self.clone().load(&parcel).await {
            self.push(packed, &parcel.manifest).await;
        }
        if parcel.kept.is_none() {
            return self.forget(parcel);
        }
        self.exec.run(move || self.forget(parcel)).await;
    }

    /// Marks a parcel as finished and settles its receipts.
    fn forget(&self, parcel: Parcel) {
        let Parcel { number, manifest, kept, is_found, receipts, .. } = parcel;
        if let (Some(kept), Some(outbox)) = (kept, &self.outbox)
            && let Err(error) = outbox.arrived(kept, &manifest)
        {
            tracing::warn!(%error, "failed to mark a batch as delivered on disk; it may be sent again after a restart");
        }
        receipts.settle();
        if is_found {
            self.returning.arrived();
        }
        self.under_way().remove(&number);
    }

    /// Returns the body of a parcel, or `None` if it cannot be read from disk.
    async fn load(self: Arc<Self>, parcel: &Parcel) -> Option<Bytes> {
        if let Some(packed) = &parcel.packed {
            return Some(packed.clone());
        }
        let (lane, kept) = (self.clone(), parcel.kept?);
        match self.exec.run(move || lane.outbox.as_ref().map(|outbox| outbox.load(kept))).await? {
            Ok(packed) => Some(packed.into()),
            Err(error) => {
                let reason = error.to_string();
                self.dropped(
                    &UNREADABLE,
                    &parcel.manifest,
                    parcel.manifest.entries,
                    parcel.manifest.bytes,
                    &reason,
                );
                None
            }
        }
    }

    /// Sends a body, with retries, until every line is accepted or permanently rejected.
    async fn push(&self, packed: Bytes, manifest: &Manifest) {
        let tenant = manifest.tenant.as_deref();
        let labels = [("host", self.host.as_str()), ("tenant", tenant.unwrap_or_default())];
        let host = &labels[..1];
        let mut retry = Retry::new(self.backoff, manifest.oldest.unsigned_abs() ^ manifest.bytes as u64);
        // If the server rejects a body as too large, it is split and sent in parts.
        let (mut bodies, mut lost) = (vec![packed], 0);
        while let Some(body) = bodies.last() {
            let reason = match self.store.push(tenant, body.clone()).await {
                Answer::Taken => {
                    self.metrics.add(&SENT_BYTES, host, body.len() as f64);
                    bodies.pop();
                    continue;
                }
                Answer::TooLarge(reason) => {
                    let whole = unpack(body).unwrap_or_default();
                    bodies.pop();
                    match halves(&whole) {
                        Some((first, second)) => {
                            bodies.extend([second, first].map(|half| self.store.encoding().pack(&half)))
                        }
                        None => lost += self.dropped(&REJECTED, manifest, 1, whole.len(), &reason),
                    }
                    continue;
                }
                Answer::Refused(reason) => {
                    lost += self.dropped(&REJECTED, manifest, manifest.entries, manifest.bytes, &reason);
                    bodies.pop();
                    continue;
                }
                Answer::Limited(reason) if self.drops_when_limited => {
                    lost += self.dropped(&REJECTED, manifest, manifest.entries, manifest.bytes, &reason);
                    bodies.pop();
                    continue;
                }
                Answer::Limited(reason) | Answer::Later(reason) => reason,
            };
            let wait = retry.wait();
            tracing::warn!(host = self.host, %reason, wait_s = wait.as_secs_f64(), "failed to send a batch; retrying");
            self.metrics.add(&BATCH_RETRIES, &labels, 1.0);
            sleep(wait).await;
        }
        self.metrics.add(&SENT_ENTRIES, host, manifest.entries.saturating_sub(lost) as f64);
    }

    /// Reports lines that will not be delivered, and returns their number.
    fn dropped(&self, loss: &Loss, manifest: &Manifest, entries: usize, bytes: usize, reason: &str) -> usize {
        self.metrics.report(loss, &self.host, entries as u64, &reason);
        let labels =
            [("host", self.host.as_str()), ("tenant", manifest.tenant.as_deref().unwrap_or_default())];
        self.metrics.add(&DROPPED_ENTRIES, &labels, entries as f64);
        self.metrics.add(&DROPPED_BYTES, &labels, bytes as f64);
        entries
    }

    /// The number of lines in batches that are ready or in flight.
    pub fn waiting(&self) -> usize {
        self.under_way().values().map(|(_, entries)| entries).sum()
    }

    /// The timestamp of the oldest undelivered line, in nanoseconds since the Unix epoch.
    pub fn oldest(&self) -> Option<i64> {
        let under_way = self.under_way().values().map(|(oldest, _)| *oldest).min();
        under_way.into_iter().chain(self.lock().oldest()).min()
    }
}
