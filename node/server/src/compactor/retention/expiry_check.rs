//! Determines how much of a pack has expired, from the pack's own directory.
//!
//! The index can tell this only if it contains all streams of the pack, which is not always so in a cluster.
//! The primary of any other pack therefore reads the directory once each time that another of the tenant's
//! retention periods has passed the pack's day, and never before the first one has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, PackRecord, PackState};
use grapevine_storage::pack::PackSummary;

use super::Expiry;
use crate::packs::removal;

/// The number of pack directories that are read concurrently.
const READS_MAX: usize = 8;
/// The maximum number of packs to check in one round. It limits how long other maintenance waits.
const PACKS_PER_ROUND: usize = 256;

/// How far retention has been applied to a day.
pub(crate) enum Outcome {
    Unfinished,
    /// The packs whose primary is this node have been checked.
    DoneHere {
        pending: Option<u64>,
    },
    /// No pack needs a check, whichever node is its primary.
    Done,
}

/// The result of checking a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Verdict {
    /// The version of the tenant's retention rules for the pack's day.
    rules: u64,
    /// Whether the pack has expired streams, or could not be read.
    is_pending: bool,
    /// Compressed bytes of the text that has not expired.
    live_bytes: u64,
}

/// Caches how much of each pack has expired, according to its own directory.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCache {
    verdicts: Mutex<BTreeMap<(Day, PackId), Verdict>>,
    /// How often the verdicts were discarded. A check that overlaps that is repeated.
    resets: AtomicU64,
}

impl ExpiryCache {
    /// The compressed bytes of a pack's unexpired text, or `u64::MAX` if that is unknown.
    pub(crate) fn live_bytes(&self, day: Day, id: PackId) -> u64 {
        lock(&self.verdicts).get(&(day, id)).map_or(u64::MAX, |verdict| verdict.live_bytes)
    }

    /// A hash of the verdicts about a day's packs.
    pub(crate) fn fingerprint(&self, day: Day) -> u64 {
        let verdicts = lock(&self.verdicts);
        let of_day: Vec<_> = verdicts.range((day, PackId(0))..=(day, PackId(u128::MAX))).collect();
        crate::packs::storage::fingerprint(of_day)
    }

    /// Like [`Self::fingerprint`], if any pack of the day has expired streams or could not be read.
    pub(crate) fn pending(&self, day: Day) -> Option<u64> {
        let packs = (day, PackId(0))..=(day, PackId(u128::MAX));
        let is_pending = lock(&self.verdicts).range(packs).any(|(_, verdict)| verdict.is_pending);
        is_pending.then(|| self.fingerprint(day))
    }

    pub(crate) fn resets(&self) -> u64 {
        self.resets.load(Ordering::SeqCst)
    }

    /// Discards the cached results, because the retention rules have changed.
    pub(crate) fn forget(&self) {
        let mut verdicts = lock(&self.verdicts);
        self.resets.fetch_add(1, Ordering::SeqCst);
        verdicts.clear();
    }
}

impl Expiry {
    /// Checks the packs of a day whose primary is this node, and marks the fully expired ones for deletion.
    pub(crate) async fn check_pack_expiry(
        &self,
        index: &Arc<DayIndex>,
        day: Day,
        now: i64,
    ) -> anyhow::Result<Outcome> {
        let of_day = index.clone();
        let packs =
            self.storage.env.exec.run(Lane::Disk, move || of_day.read(|snapshot| snapshot.packs())).await?;
        let known: BTreeSet<PackId> = packs.iter().map(|(id, _)| *id).collect();
        lock(&self.judged.verdicts).retain(|(of, id), _| *of != day || known.contains(id));

        let packs = self.maybe_expired(index.clone(), packs, now).await?;
        if packs.is_empty() {
            return Ok(Outcome::Done);
        }

        let mut due = Vec::new();
        for (id, record, rules) in &packs {
            if due.len() < PACKS_PER_ROUND
                && self.is_due(day, *id, record, *rules)
                && self.storage.is_primary_of(day, *id, &record.object_key).await?
            {
                due.push((*id, record.clone(), *rules));
            }
        }
        let mut dead = Vec::new();
        for batch in due.chunks(READS_MAX) {
            let footer_reader = self.storage.footer_reader();
            let summaries = join_all(
                batch
                    .iter()
                    .map(|(_, record, _)| footer_reader.summary(&record.object_key, Some(record.bytes))),
            );
            for ((id, record, rules), summary) in batch.iter().zip(summaries.await) {
                // An unreadable pack counts as live. Reconciliation reports it.
                let live_bytes = match summary? {
                    Ok(summary) => self.live_bytes(record, &summary, day, now),
                    Err(_) => u64::MAX,
                };
                if live_bytes == 0 {
                    dead.push(*id);
                }
                let is_pending = live_bytes != record.footer().columns_start;
                lock(&self.judged.verdicts)
                    .insert((day, *id), Verdict { rules: *rules, is_pending, live_bytes });
            }
        }
        if !dead.is_empty() {
            let index = index.clone();
            self.storage
                .env
                .exec
                .run(Lane::Disk, move || removal::mark_deleted(&index, &dead, "retention", now))
                .await?;
        }

        let pending = self.judged.pending(day);
        let is_done = due.len() < PACKS_PER_ROUND;
        Ok(if is_done { Outcome::DoneHere { pending } } else { Outcome::Unfinished })
    }

    /// The packs that may have expired streams, each with the version of its rules. Such streams are no longer indexed.
    async fn maybe_expired(
        &self,
        index: Arc<DayIndex>,
        packs: Vec<(PackId, PackRecord)>,
        now: i64,
    ) -> Result<Vec<(PackId, PackRecord, u64)>, IndexError> {
        let retention = self.retention.clone();
        let look = move || {
            let mut found = Vec::new();
            for (id, record) in packs {
                if let Some(rules) = retention.expiry_version(&record.tenant, index.day(), now)
                    && index.read(|snapshot| snapshot.places(id))?.len() < record.chunks as usize
                {
                    found.push((id, record, rules));
                }
            }
            Ok(found)
        };
        self.storage.env.exec.run(Lane::Disk, look).await
    }

    fn is_due(&self, day: Day, id: PackId, record: &PackRecord, rules: u64) -> bool {
        let is_judged =
            lock(&self.judged.verdicts).get(&(day, id)).is_some_and(|verdict| verdict.rules == rules);
        record.state == PackState::Shipped && !is_judged
    }

    fn live_bytes(&self, record: &PackRecord, summary: &PackSummary, day: Day, now: i64) -> u64 {
        let streams = summary.directory.streams.iter();
        let live =
            streams.filter(|stream| !self.retention.is_expired(&record.tenant, &stream.labels, day, now));
        if live.clone().count() == summary.directory.streams.len() {
            return record.footer().columns_start;
        }
        let blocks = live.flat_map(|stream| &stream.chunks).flat_map(|chunk| &chunk.blocks);
        blocks.map(|block| u64::from(block.member_bytes)).sum()
    }
}
