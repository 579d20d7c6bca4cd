//! The WAL writer, which uses group commit to make pushes durable and then visible.
//!
//! Pushes wait in a bounded queue. Each group is appended to the WAL, synced once and inserted into the
//! heads; then its pushes are acknowledged. The next group accumulates during the sync, so more pushes share
//! a sync as load grows.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_storage::head::Head;
use grapevine_storage::push_id::PushId;
use grapevine_storage::wal::{self, Loss, Record, Replayed, WalError, WalId, Writer};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::deferred::{DeferredPush, Unpacking};
use super::duty::Duty;
use super::heads::{Heads, LogPlace};
use super::subscribers::Subscribers;
use super::tail::window::TailWindow;
use crate::push::batch::PushBatch;
use crate::push::labeling::stream_cache::StreamCache;
use crate::push::wal::WalPayload;

/// The kind of record that holds a push.
const PUSH: u8 = 1;
/// The kind of record that holds a push with an ID: origin and sequence as little-endian u64, then as in [`PUSH`].
const PUSH_WITH_ID: u8 = 2;
/// The maximum number of pushes that share one sync. It limits how long the first of them waits.
pub(crate) const GROUP_MAX: usize = 64;
const WAL_FAILING: &str = "wal_failing";

/// Why a push is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The disk is full.
    #[error("{0}")]
    DiskFull(String),
    /// The WAL cannot be written for another reason, or the record is too large.
    #[error("{0}")]
    Log(String),
    /// The node is shutting down.
    #[error("the node is shutting down; retry on another node, or later")]
    Closed,
}

impl From<&WalError> for AppendError {
    fn from(error: &WalError) -> Self {
        let mut text = error.to_string();
        if let Some(cause) = std::error::Error::source(error) {
            text.push_str(&format!(": {cause}"));
        }
        match error {
            WalError::DiskFull { .. } => AppendError::DiskFull(text),
            _ => AppendError::Log(text),
        }
    }
}

/// A push that is waiting to be written to the WAL.
#[derive(Debug)]
pub struct Pending {
    /// The tenant.
    pub tenant: Arc<str>,
    /// The push ID. `None` on a single node.
    pub push: Option<PushId>,
    /// The entries to store, validated and not empty.
    pub batch: PushBatch,
    /// Whether to send the push to live tails. A repaired push was already sent by other replicas.
    pub is_news: bool,
    /// Its memory in the queue, where it stays even if its client disconnects.
    pub room: OwnedSemaphorePermit,
    /// Receives the result once the push is durable and visible, or has failed.
    pub done: oneshot::Sender<Result<(), AppendError>>,
}

/// The WAL writer, with the heads and subscribers that it feeds. One task uses it at a time.
#[derive(Debug)]
pub struct Log {
    writer: Writer,
    heads: Arc<Heads>,
    followers: Arc<Subscribers>,
    pub(super) window: TailWindow,
    metrics: Arc<Metrics>,
    duty: Arc<dyn Duty>,
    unpacking: Arc<Unpacking>,
    losses: Vec<Loss>,
}

/// The size of the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogSize {
    /// Bytes of all segments.
    pub bytes: u64,
    /// The number of the newest segment.
    pub newest_segment: u64,
}

impl Log {
    /// Opens a replayed WAL for appending.
    ///
    /// # Errors
    /// See [`Writer::open`].
    pub(super) fn open(
        dir: &Path,
        id: WalId,
        options: wal::Options,
        replayed: Replayed,
        heads: Arc<Heads>,
        (followers, window): (Arc<Subscribers>, TailWindow),
        (metrics, duty): (Arc<Metrics>, Arc<dyn Duty>),
    ) -> Result<Self, WalError> {
        let losses = replayed.losses.clone();
        let writer = Writer::open(dir, id, options, replayed)?;
        Ok(Log { writer, heads, followers, window, metrics, duty, unpacking: Arc::default(), losses })
    }

    /// Limits the memory of deferred pushes.
    pub(super) fn with_unpacking(self, unpacking: Unpacking) -> Self {
        Log { unpacking: Arc::new(unpacking), ..self }
    }

    /// The acknowledged records that the replay could not read.
    pub(super) fn losses(&self) -> Vec<Loss> {
        self.losses.clone()
    }

    /// Records that a push that was just appended has no copy on another node.
    pub(super) fn mark_sole_copy(&mut self) {
        if let Err(error) = self.writer.mark_sole_copy() {
            tracing::warn!(%error, "failed to mark a segment of the write-ahead log as not replicated");
        }
    }

    /// Appends a group, syncs once, makes it visible and acknowledges each push. Returns the heads with newly filled
    /// blocks, once for each block.
    pub fn append(&mut self, group: Vec<Pending>, now: Duration) -> Vec<Arc<Head>> {
        let mut written = Vec::with_capacity(group.len());
        for pending in group {
            let payload = pending.batch.to_wal();
            let tenant = pending.tenant.as_bytes();
            let length = u16::try_from(tenant.len()).expect("a tenant's name has at most 150 bytes");
            let name = pending.push.map(encode_push_id);
            let (kind, name) = name.as_ref().map_or((PUSH, &[][..]), |name| (PUSH_WITH_ID, &name[..]));
            let parts = [name, &length.to_le_bytes(), tenant, &payload.prelude, &payload.body];
            match self.writer.append(kind, &parts) {
                Ok(appended) => {
                    let (batch, all) = (&pending.batch, i64::MIN..i64::MAX);
                    let spans = batch.streams().iter().filter_map(|stream| batch.span_within(stream, &all));
                    spans.for_each(|(first, last)| self.writer.add_timestamps(first, last));
                    written.push((pending, payload, appended));
                }
                Err(error) => respond(pending.done, Err(self.report_failure(&error))),
            }
        }
        let is_synced = match injected::is("answers-unsynced") {
            true => Ok(()),
            false => self.writer.sync(),
        };
        if let Err(error) = is_synced {
            tracing::error!(%error, pushes = written.len(), "failed to sync the write-ahead log; rejecting the pushes");
            let refused = self.report_failure(&error);
            written.into_iter().for_each(|(pending, ..)| respond(pending.done, Err(refused.clone())));
            return Vec::new();
        }
        self.metrics.wal_syncs.inc();
        if !written.is_empty() {
            self.metrics.problems.set(WAL_FAILING, None, "");
        }

        let mut full = Vec::new();
        for (pending, payload, appended) in written {
            self.window.on_record(&appended, payload.len(), pending.is_news);
            let wal = self.writer.wal_id();
            let (sequence, segment, push) = (appended.sequence, &appended.segment, pending.push);
            let place = LogPlace { wal, sequence, segment, now, push };
            full.extend(match self.duty.names_pushes() {
                true => self.take_in(&pending, payload, place),
                false => self.heads.append(&pending.tenant, &pending.batch, place, None),
            });
            respond(pending.done, Ok(()));
            if pending.is_news {
                self.followers.publish_at(&pending.tenant, pending.batch, Some(self.window.latest()));
            }
        }
        self.followers.on_published(self.window.latest());
        self.window.expire(Instant::now());
        full
    }

    /// Reports a failure of the disk to `doctor` until a push succeeds, and returns the error for the client.
    fn report_failure(&self, error: &WalError) -> AppendError {
        let refused = AppendError::from(error);
        let fix = match error {
            WalError::DiskFull { .. } => {
                "df -h # then enlarge the disk or the quota, or move other files off it"
            }
            WalError::Io { .. } => {
                "sudo dmesg | tail # then repair the disk, and make the data directory writable"
            }
            _ => return refused,
        };

        let description = format!("the last push could not be written: {refused}");
        self.metrics.problems.set(WAL_FAILING, Some(description), fix);
        refused
    }

    fn take_in(&self, pending: &Pending, payload: WalPayload, place: LogPlace<'_>) -> Vec<Arc<Head>> {
        let Pending { tenant, batch, .. } = pending;
        let waiting = Arc::new(DeferredPush::new(tenant.clone(), batch, payload, self.unpacking.clone()));
        self.heads.take_in(tenant, batch, place, (&waiting, &|stream| self.duty.packs(stream)))
    }

    /// Closes the current segment, so that it can be deleted once nothing refers to it.
    pub fn seal(&mut self) {
        self.writer.seal();
    }

    /// Deletes the segments that no head refers to, and returns the resulting size of the WAL.
    pub fn reclaim(&mut self) -> LogSize {
        self.window.expire(Instant::now());
        if let Err(error) = self.writer.reclaim() {
            tracing::warn!(%error, "failed to delete old segments of the write-ahead log; keeping them");
        }
        self.size()
    }

    /// Stops keeping the segments up to this number for live tails.
    pub(super) fn release_window(&mut self, number: u64) {
        if self.window.release_up_to(number) {
            self.reclaim();
        }
    }

    /// See [`Writer::segments_within`].
    pub(super) fn segments_within(&mut self, first: i64, last: i64) -> Vec<u64> {
        if let Some(newest) = self.writer.segments_within(first, last).last() {
            self.release_window(newest.0);
        }
        self.writer.segments_within(first, last).into_iter().map(|number| number.0).collect()
    }

    /// Returns the size of the WAL, and updates its metric.
    pub fn size(&self) -> LogSize {
        let bytes = self.writer.bytes();
        self.metrics.wal_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        LogSize { bytes, newest_segment: self.writer.newest().map_or(0, |number| number.0) }
    }
}

fn respond(done: oneshot::Sender<Result<(), AppendError>>, result: Result<(), AppendError>) {
    // The client may have disconnected.
    let _ = done.send(result);
}

/// A WAL record with a decoded header and an encoded payload.
#[derive(Clone, Copy, Debug)]
pub struct Kept<'a> {
    /// The push ID. For a push from before the node joined a cluster, it is derived from the position in the WAL.
    pub push: PushId,
    /// The tenant.
    pub tenant: &'a str,
    /// The input for [`PushBatch::from_wal`].
    pub payload: &'a [u8],
}

impl<'a> Kept<'a> {
    /// Decodes the record's header.
    ///
    /// # Errors
    /// The record is malformed, or of an unknown kind.
    pub fn decode(record: &Record<'a>) -> Result<Self, String> {
        let (push, rest) = match record.kind {
            PUSH => (push_id_at(record.wal_id, record.sequence.0), record.payload),
            PUSH_WITH_ID => {
                let (name, rest) =
                    record.payload.split_first_chunk::<16>().ok_or("the push ID is truncated")?;
                (decode_push_id(name), rest)
            }
            other => return Err(format!("unknown record kind `{other}`; a newer release wrote it")),
        };
        let (length, rest) = rest.split_first_chunk::<2>().ok_or("the record is too short")?;
        let length = usize::from(u16::from_le_bytes(*length));
        let (tenant, payload) = rest.split_at_checked(length).ok_or("the tenant name is truncated")?;
        let tenant = std::str::from_utf8(tenant).map_err(|_| "the tenant name is not valid UTF-8")?;
        Ok(Kept { push, tenant, payload })
    }

    /// Decodes the payload.
    ///
    /// # Errors
    /// The payload cannot be read.
    pub fn batch(&self, cache: &StreamCache) -> Result<PushBatch, String> {
        let batch = PushBatch::from_wal(self.tenant, Bytes::copy_from_slice(self.payload), cache);
        batch.map_err(|error| error.to_string())
    }
}

fn push_id_at(wal: WalId, sequence: u64) -> PushId {
    PushId { origin: wal.0 as u64, sequence }
}

fn encode_push_id(push: PushId) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&push.origin.to_le_bytes());
    bytes[8..].copy_from_slice(&push.sequence.to_le_bytes());
    bytes
}

fn decode_push_id(bytes: &[u8; 16]) -> PushId {
    let number = |at| u64::from_le_bytes(std::array::from_fn(|n| bytes[at + n]));
    PushId { origin: number(0), sequence: number(8) }
}
