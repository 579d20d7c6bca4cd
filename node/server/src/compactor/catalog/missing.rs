//! Handles the problems that a scan of the chunk store finds: missing packs and invalid objects.
//!
//! A chunk store that was emptied or rolled back must not be mistaken for one that never held data. A missing
//! pack is restored if the spool or another node has a copy. Otherwise it is counted, logged and reported in
//! query warnings. Days with missing packs are scanned again every minute, a few at a time, so a restored
//! chunk store is noticed automatically.
//!
//! An object that is named like a pack but is not a valid one is an *orphan*. It is reported, and deleted a
//! week after it was first seen.

use std::collections::BTreeSet;

use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::problems::Problem;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, IndexError, PackId};

use super::reconcile::Reconciler;
use super::rescan_schedule::RescanSchedule;
use crate::packs::catalog::rebuild::{ReconcileReport, unless_archived};
use crate::packs::removal::decision::Reason;
use crate::packs::removal::{PackKey, Remover};
use crate::packs::storage::Place;

/// The kind of problem for a day with stored packs that are too damaged to be indexed.
const UNINDEXED_PACK: &str = "unindexed_pack";

/// How many days with missing packs are rescanned each minute, in addition to those in which some packs are
/// back. Each rescan lists the objects of a day and tenant.
const DAYS_PER_ROUND: usize = 8;

impl Reconciler {
    /// Rescans the days with missing packs, which may have been restored. An operator may be waiting for this round, so
    /// it waits for pack sync to finish instead of being skipped.
    pub(crate) async fn rescan_missing(&self) -> anyhow::Result<()> {
        self.wait_for_pack_sync().await?;
        self.schedule_rescans().await?;
        let days = lock(&self.rescan_days).round_robin();
        let (worker, mut left, total) = (&self.missing, DAYS_PER_ROUND, days.len() as u64);
        for (done, day) in (0..).zip(days) {
            worker.progress(done, total);
            if left == 0 || worker.is_paused() {
                break;
            }
            let before = lock(&self.rescan_days).days.get(&day).copied();
            let found = self.scan_day(day).await?;
            lock(&self.rescan_days).last = Some(day);
            if before.is_some_and(|before| found.missing.len() >= before) {
                left -= 1;
            }
        }
        let rescan_days = lock(&self.rescan_days).days.len() as u64;
        worker.progress(total.saturating_sub(rescan_days), total);
        Ok(())
    }

    /// Sets the gauge of missing packs to the total of the schedule. Pack sync increments the gauge in between, so that a
    /// loss shows immediately; the next rescan adds the day of that pack to the schedule.
    pub(super) fn publish_missing(&self, schedule: &RescanSchedule) {
        self.metrics.missing_packs.set(schedule.total());
    }

    /// Schedules a rescan of the days in which pack sync has recorded missing packs.
    async fn schedule_rescans(&self) -> anyhow::Result<()> {
        let index = self.storage.index.clone();
        let look = move || {
            let mut lost = Vec::new();
            for day in index.days()? {
                if let Some(open) = index.day(day)? {
                    lost.push((day, open.lost()?.len()));
                }
            }
            Ok::<_, IndexError>(lost)
        };
        let lost = self.storage.env.exec.run(Lane::Disk, look).await?;
        let mut rescan_days = lock(&self.rescan_days);
        // A day that was removed has no missing packs.
        rescan_days.days.retain(|day, _| lost.iter().any(|(known, _)| known == day));
        for (day, packs) in lost.into_iter().filter(|(_, packs)| *packs > 0) {
            rescan_days.days.entry(day).or_insert(packs);
        }
        self.publish_missing(&rescan_days);
        Ok(())
    }

    /// Scans the stored packs of a day and tries to recover the missing ones. The report lists those that are still
    /// missing.
    pub(crate) async fn scan_day(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        let mut found = unless_archived(self.rebuilder.index_stored_packs(day).await)?.unwrap_or_default();
        let left = self.storage.alone(Box::pin(self.forget_compacted(day, found.missing))).await?;
        let left = self.storage.alone(self.restorer.recover_missing(day, left, &found.replaced)).await?;
        found.missing = self.handle_missing(day, left).await?.into_iter().collect();
        Ok(found)
    }

    /// Handles the uploaded packs of a day that the chunk store no longer has. Returns those without a copy in the spool,
    /// and the packs that pack sync has recorded as missing.
    async fn handle_missing(&self, day: Day, missing: Vec<String>) -> anyhow::Result<BTreeSet<String>> {
        let (index, spool) = (self.storage.index.clone(), self.storage.spool.clone());
        let look = move || {
            let Some(day) = index.day(day)? else { return Ok(BTreeSet::new()) };
            let mut left: BTreeSet<String> = day.lost()?.into_iter().map(|(_, key)| key).collect();
            for key in missing {
                match PackName::parse(&key).filter(|_| spool.path(&key).is_file()) {
                    Some(name) => drop(day.mark_spooled(PackId(name.content_hash))?),
                    None => drop(left.insert(key)),
                }
            }
            Ok::<_, IndexError>(left)
        };
        let left = self.storage.env.exec.run(Lane::Disk, look).await?;
        let before = {
            let mut rescan_days = lock(&self.rescan_days);
            let before = rescan_days.set(day, left.len());
            self.publish_missing(&rescan_days);
            before
        };
        if let Some(first) = left.first().filter(|_| left.len() > before) {
            let (packs, hint) = (left.len(), "restore them from a backup; `grapevine fsck` lists them");
            tracing::error!(%day, packs, first, "packs are missing from the chunk store, so their lines are unavailable: {hint}");
        } else if left.len() < before {
            let (back, packs) = (before - left.len(), left.len());
            tracing::info!(%day, back, packs, "packs that were missing are back in the chunk store");
        }
        left.iter().for_each(|key| self.storage.damage.suspect(key));
        if left.len() > before {
            self.storage.ownership.on_missing(left.clone());
        }
        Ok(left)
    }

    /// Reports the objects of a day that cannot be indexed, or clears the problem if there are none.
    fn report_unindexed(&self, day: Day, found: &[(String, String)]) {
        let Some((key, reason)) = found.first() else {
            self.metrics.problems.clear(UNINDEXED_PACK, &day.to_string());
            return;
        };
        let description = format!(
            "{} of the packs of {day} cannot be indexed, for example `{key}` ({reason})",
            found.len()
        );
        let fix = "sudo grapevine restore BACKUP # without a backup, move them out of the store, and keep them; \
                   then: grapevine workers run reconcile";
        let problem = Problem { description, fix: fix.to_owned() };
        self.metrics.problems.report(UNINDEXED_PACK, &day.to_string(), problem);
    }

    /// Records that these days have no orphans.
    pub(super) async fn forget_orphans(&self, days: BTreeSet<Day>) -> Result<(), IndexError> {
        days.iter().for_each(|day| self.report_unindexed(*day, &[]));

        let index = self.storage.index.clone();
        let forget = move || {
            for day in days {
                match index.day(day)?.map(|day| day.note_orphans(&[], 0)) {
                    None | Some(Ok(_) | Err(IndexError::Closed)) => {}
                    Some(Err(error)) => return Err(error),
                }
            }
            Ok(())
        };
        self.storage.env.exec.run(Lane::Disk, forget).await
    }

    /// Deletes the orphans of a day that have been seen for long enough, and remembers the others. Returns how many there
    /// are.
    pub(crate) async fn handle_orphans(
        &self,
        day: Day,
        found: Vec<(String, String)>,
    ) -> anyhow::Result<usize> {
        self.report_unindexed(day, &found);
        let Some(index) = self.storage.open(day).await? else { return Ok(found.len()) };
        let keys: Vec<String> = found.into_iter().map(|(key, _)| key).collect();
        let (count, now) = (keys.len(), self.storage.env.clock.now());
        let seen = match self.storage.env.exec.run(Lane::Disk, move || index.note_orphans(&keys, now)).await {
            Err(IndexError::Closed) => return Ok(count),
            seen => seen?,
        };
        let confirmed = self.storage.env.clock.confirmed();
        for (key, since) in &seen {
            if let Some(pack) = PackKey::listed(key).filter(|_| self.storage.ownership.deletes(key)) {
                let reason = Reason::Invalid { age: confirmed.saturating_sub(*since) };
                Remover::lock(&self.storage).await.delete(pack, Place::Primary, reason).await?;
            }
        }
        Ok(count)
    }
}
