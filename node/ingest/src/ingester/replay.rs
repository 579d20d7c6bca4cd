//! Replays the WAL into the heads within the memory budget, which may be smaller than the one with which it was written.
//!
//! When the heads reach their limit, all of them are flushed, whichever node is their primary. The index then marks their
//! records as flushed, so a crash during the replay neither loses nor repeats entries.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use grapevine_base::runtime::budget::Budget;
use grapevine_storage::head::Head;
use grapevine_storage::index::Index;
use grapevine_storage::wal::{self, Mark, Record, Replayed, WalId};

use super::flush::Flusher;
use super::heads::{HEAD_BYTES, HeadKey, Heads, LogPlace};
use super::log::Kept;
use super::policy::Extent;
use super::{IngesterOptions, PACK_STREAMS_MAX, seal};
use crate::push::batch::PushBatch;
use crate::push::labeling::stream_cache::StreamCache;
use crate::push::wal::{in_pieces, text_bytes};

/// The budget is this many times as large as the heads may get.
const BUDGET_PER_HEADS: injected::Limit<usize> = injected::Limit { real: 8, simulated: 1024 };
/// The heads are measured this often while they grow from nothing to their limit.
const CHECKS_PER_FLUSH: u64 = 4;

/// A replay in progress. It blocks its thread.
pub(super) struct Replay {
    heads: Arc<Heads>,
    index: Arc<Index>,
    flusher: Flusher,
    options: IngesterOptions,
    /// Whether the heads track push IDs.
    names_pushes: bool,
    cache: StreamCache,
    /// The memory at which the heads are flushed.
    bytes_max: u64,
    /// The text of the largest record that is decoded as a whole.
    record_bytes_max: usize,
    /// What was added to the heads since they were last measured.
    unmeasured_bytes: u64,
}

impl Replay {
    pub(super) fn new(
        heads: Arc<Heads>,
        index: Arc<Index>,
        flusher: &Flusher,
        options: IngesterOptions,
        budget: &Budget,
        names_pushes: bool,
    ) -> Self {
        Replay {
            heads,
            index,
            flusher: flusher.on_this_thread(),
            options,
            names_pushes,
            cache: StreamCache::default(),
            bytes_max: (budget.total() / BUDGET_PER_HEADS.get()) as u64,
            record_bytes_max: budget.background_bytes(),
            unmeasured_bytes: 0,
        }
    }

    /// Replays the entries that the index does not mark as flushed.
    ///
    /// # Errors
    /// A file cannot be read, or a very large record cannot be flushed. Damaged records are logged and skipped.
    pub(super) fn run(mut self, dir: &Path) -> anyhow::Result<Replayed> {
        let replayed = wal::replay(dir, |record| self.take(&record))?;
        if self.names_pushes {
            // Other nodes may have flushed the replayed entries. New entries must not keep them from being released.
            self.heads.all().iter().for_each(|(_, head)| head.close_open());
        }

        if replayed.records > 0 || replayed.skipped_bytes > 0 {
            let (records, bytes, skipped) =
                (replayed.records, replayed.payload_bytes, replayed.skipped_bytes);
            tracing::info!(records, bytes, skipped, "replayed the write-ahead log");
        }
        Ok(replayed)
    }

    fn take(&mut self, record: &Record<'_>) -> anyhow::Result<()> {
        if self.make_room() && injected::is("skips-record-after-flush") {
            return Ok(());
        }

        let (wal, sequence, segment) = (record.wal_id, record.sequence, record.segment);
        let place = LogPlace { wal, sequence, segment, now: Duration::ZERO, push: None };
        let decoded = Kept::decode(record).and_then(|kept| Ok((kept, self.whole(&kept)?)));
        match decoded {
            Ok((kept, Some(batch))) => {
                let place = LogPlace { push: self.names_pushes.then_some(kept.push), ..place };
                self.append(&kept.tenant.into(), &batch, place, 0);
            }
            Ok((kept, None)) => self.take_in_pieces(&kept, place)?,
            Err(error) => report_unreadable(place, &error),
        }
        Ok(())
    }

    /// The batch of a record, unless it has too much text or too many streams.
    fn whole(&self, kept: &Kept<'_>) -> Result<Option<PushBatch>, String> {
        if text_bytes(kept.payload) > self.record_bytes_max {
            return Ok(None);
        }

        let fits = |batch: &PushBatch| batch.streams().len() <= self.options.flush.heads_max;
        Ok(Some(kept.batch(&self.cache)?).filter(fits))
    }

    /// Replays a large record, and flushes between its pieces. Its push ID is left out, because a pack that lists a push must
    /// have all of a stream's part of it.
    fn take_in_pieces(&mut self, kept: &Kept<'_>, place: LogPlace<'_>) -> anyhow::Result<()> {
        let (tenant, cache, mut before) = (Arc::from(kept.tenant), StreamCache::default(), 0);
        let decoded = in_pieces(kept.tenant, kept.payload, &cache, |piece| {
            self.make_room();
            self.append(&tenant, &piece, place, before);
            before += piece.entry_count() as u32;
        });
        if let Err(error) = decoded {
            report_unreadable(place, &error.to_string());
        }

        // Entries without an ID must not share a block with others, with which they could be released.
        if self.names_pushes {
            self.flush()
                .context("failed to flush a large push; free disk space, or raise `memory.budget`")?;
        }
        Ok(())
    }

    /// Appends a batch that follows `before` entries of its record.
    fn append(&mut self, tenant: &Arc<str>, batch: &PushBatch, place: LogPlace<'_>, before: u32) {
        let heads_before = self.heads.created();
        let flushed = |key: &HeadKey, wal| flush_mark(&self.index, key, wal);
        for head in self.heads.append_after(before, tenant, batch, place, Some(&flushed)) {
            seal::with_sealer(self.options.level, |sealer| head.seal_waiting(sealer));
        }

        self.unmeasured_bytes += batch.text_len() as u64 + (self.heads.created() - heads_before) * HEAD_BYTES;
    }

    /// Flushes the heads if they have reached their limit, and returns whether they had.
    fn make_room(&mut self) -> bool {
        if self.unmeasured_bytes < self.bytes_max / CHECKS_PER_FLUSH {
            return false;
        }
        self.unmeasured_bytes = 0;

        // Entries that are already flushed leave empty heads.
        self.heads.retire_empty();
        let bytes: u64 = self.heads.all().iter().map(|(_, head)| memory_of(head)).sum();
        if bytes < self.bytes_max {
            return false;
        }

        if let Err(error) = self.flush() {
            let error = format!("{error:#}");
            tracing::error!(
                error,
                "a flush failed while replaying the write-ahead log; its entries remain in memory"
            );
            // Otherwise a full disk would be tried again every few records.
            self.bytes_max *= 2;
        }
        true
    }

    fn flush(&self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for heads in self.heads.all().chunks(PACK_STREAMS_MAX.get()) {
            let heads = heads.iter().map(|(key, head)| (key.clone(), head.clone(), Extent::Everything));
            outcome = outcome.and(self.flusher.flush_blocking(heads.collect()));
        }

        self.heads.retire_empty();
        outcome
    }
}

fn memory_of(head: &Head) -> u64 {
    let size = head.size();

    HEAD_BYTES + size.open_bytes + size.sealed_bytes
}

fn report_unreadable(place: LogPlace<'_>, error: &str) {
    let sequence = place.sequence.0;
    tracing::error!(
        sequence,
        error,
        "skipped an unreadable record of the write-ahead log; keeping its segment"
    );
}

/// Returns a stream's flush mark, or the default if the index cannot be read. At worst, entries are then stored twice
/// and deduplicated on read.
fn flush_mark(index: &Index, key: &HeadKey, wal: WalId) -> Mark {
    let mark = match index.day(key.day) {
        Ok(Some(day)) => day.read(|snapshot| snapshot.flushed(wal, &key.tenant, key.id)),
        Ok(None) => Ok(Mark::default()),
        Err(error) => Err(error),
    };
    mark.unwrap_or_else(|error| {
        tracing::warn!(
            %error,
            day = %key.day,
            "failed to read the flush marks from the index; replaying all entries of that day"
        );
        Mark::default()
    })
}
