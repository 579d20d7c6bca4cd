//! Determines how much of a pack has expired, from the pack's own directory.
//!
//! The index can tell this only if it contains all streams of the pack, which no node of a cluster can be
//! sure of. The pack's primary therefore reads the directory once each time that another of the tenant's
//! retention periods has passed the pack's day, and never before the first one has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_storage::index::{Day, DayIndex, PackId, PackRecord, PackState};
use grapevine_storage::pack::PackSummary;

use super::Expiry;
use crate::packs::removal;

/// The number of pack directories that are read concurrently.
const READS_MAX: usize = 8;
/// The maximum number of packs to check in one round. It limits how long other maintenance waits.
const PACKS_PER_ROUND: usize = 256;

/// The result of checking a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Verdict {
    /// The number of the tenant's retention periods that had passed the pack's day.
    passed: usize,
    /// Compressed bytes of the text that has not expired.
    live_bytes: u64,
}

/// Caches how much of each pack has expired, according to its own directory.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCache(Mutex<BTreeMap<(Day, PackId), Verdict>>);

impl ExpiryCache {
    /// The compressed bytes of a pack's unexpired text, or `u64::MAX` if that is unknown.
    pub(crate) fn live_bytes(&self, day: Day, id: PackId) -> u64 {
        lock(&self.0).get(&(day, id)).map_or(u64::MAX, |verdict| verdict.live_bytes)
    }

    /// A hash of the verdicts about a day's packs.
    pub(crate) fn fingerprint(&self, day: Day) -> u64 {
        let verdicts = lock(&self.0);
        let of_day: Vec<_> = verdicts.range((day, PackId(0))..=(day, PackId(u128::MAX))).collect();
        crate::packs::storage::fingerprint(of_day)
    }

    /// Discards the cached results, because the retention rules have changed.
    pub(crate) fn forget(&self) {
        lock(&self.0).clear();
    }
}

impl Expiry {
    /// Checks the packs of a day whose primary is this node, and marks the fully expired ones for deletion.
    pub(crate) async fn check_pack_expiry(
        &self,
        index: &Arc<DayIndex>,
        day: Day,
        now: i64,
    ) -> anyhow::Result<()> {
        let of_day = index.clone();
        let packs =
            self.storage.env.exec.run(Lane::Disk, move || of_day.read(|snapshot| snapshot.packs())).await?;
        let known: BTreeSet<PackId> = packs.iter().map(|(id, _)| *id).collect();
        lock(&self.judged.0).retain(|(of, id), _| *of != day || known.contains(id));
        let mut due = Vec::new();
        for (id, record) in packs {
            if due.len() < PACKS_PER_ROUND
                && self.is_due(day, id, &record, now)
                && self.storage.is_primary_of(day, id, &record.object_key).await?
            {
                due.push((id, record));
            }
        }
        let mut dead = Vec::new();
        for batch in due.chunks(READS_MAX) {
            let footer_reader = self.storage.footer_reader();
            let summaries = join_all(
                batch.iter().map(|(_, record)| footer_reader.summary(&record.object_key, Some(record.bytes))),
            );
            for ((id, record), summary) in batch.iter().zip(summaries.await) {
                // An unreadable pack counts as live. Reconciliation reports it.
                let live_bytes = match summary? {
                    Ok(summary) => self.live_bytes(record, &summary, day, now),
                    Err(_) => u64::MAX,
                };
                if live_bytes == 0 {
                    dead.push(*id);
                }
                let passed = self.retention.periods_passed(&record.tenant, day, now);
                lock(&self.judged.0).insert((day, *id), Verdict { passed, live_bytes });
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
        Ok(())
    }

    fn is_due(&self, day: Day, id: PackId, record: &PackRecord, now: i64) -> bool {
        let passed = self.retention.periods_passed(&record.tenant, day, now);
        let judged = || lock(&self.judged.0).get(&(day, id)).is_some_and(|verdict| verdict.passed == passed);
        passed > 0 && record.state == PackState::Shipped && !judged()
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
