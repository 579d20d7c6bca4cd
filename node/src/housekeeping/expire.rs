//! Retention at work: whole days dropped, packs of expired streams deleted, expired streams of other packs hidden;
//! and the objects that no query needs any more deleted once queries that began before are over.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use grapevine_storage::index::{Among, Day, DayIndex, IndexError, PackId, StreamRecord, TimeRange};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

use super::judge::Judged;
use super::storage::{Storage, fingerprint};
use crate::clock::confirmation::NEGLIGIBLE;
use crate::clock::nanos;
use crate::config::latest::{Latest, TooOften};
use crate::config::units::Period;
use crate::exec::{Lane, lock};
use crate::limits::retention::Retention;
use crate::metrics::Metrics;
use crate::workers::worker::Worker;

/// Drops what is past its retention, and deletes what was given up.
#[derive(Debug)]
pub(super) struct Expiry {
    pub(super) storage: Arc<Storage>,
    pub(super) retention: Arc<Retention>,
    /// How long an object is left where it is once nothing new asks for it.
    pub(super) delete_after: Latest<Period>,
    /// Since when the wall clock has been ahead of the confirmed time.
    pub(super) unconfirmed_since: Mutex<Option<Instant>>,
    /// What has expired of packs that hold others' streams too.
    pub(super) judged: Arc<Judged>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) worker: Arc<Worker>,
}

impl Expiry {
    /// Goes by other rules, and another wait before what was given up is deleted; judges all packs anew.
    pub(super) fn reload(&self, retention: &Retention, delete_after: Period) -> Result<(), TooOften> {
        self.retention.replace(retention)?;
        self.judged.forget();
        self.storage.caches.expired.clear();
        self.delete_after.replace(delete_after)
    }

    /// One round of retention over all days.
    pub(super) async fn expire(&self) -> anyhow::Result<()> {
        let days = self.storage.days().await?;
        let total = days.len() as u64;
        for (done, day) in (0..).zip(days) {
            self.worker.progress(done, total);
            if self.worker.is_paused() {
                return Ok(());
            }
            self.expire_day(day).await?;
            self.delete_given_up(day).await?;
        }
        self.worker.progress(total, total);
        Ok(())
    }

    async fn expire_day(&self, day: Day) -> anyhow::Result<()> {
        let now = self.storage.env.clock.now();
        let Some(index) = self.storage.open(day).await? else { return Ok(()) };
        let version = self.storage.caches.expired.version(&index);
        let tenants = {
            let index = index.clone();
            self.storage.env.exec.run(Lane::Disk, move || tenants(&index)).await?
        };
        let whole = !tenants.is_empty()
            && tenants.iter().all(|tenant| self.retention.is_day_expired(tenant, day, now));
        if whole {
            tracing::info!(%day, "every tenant's retention has passed this day: it is dropped");
            // A tenant that the index does not know yet may keep its entries longer.
            return self.drop_day(day, |tenant| self.retention.is_day_expired(tenant, day, now)).await;
        }
        let passed: Vec<_> =
            tenants.iter().map(|tenant| self.retention.periods_passed(tenant, day, now)).collect();
        let inputs = |owners| fingerprint((owners, passed, self.judged.fingerprint(day)));
        let inputs = self.storage.ownership.version().map(inputs);
        if inputs.is_some() && self.storage.caches.expired.get(version) == inputs {
            return Ok(());
        }
        self.expire_streams(index, tenants, now).await?;
        inputs.into_iter().for_each(|inputs| self.storage.caches.expired.put(version, inputs));
        Ok(())
    }

    /// Hides the expired streams of a day, and gives up the packs that have no other stream.
    async fn expire_streams(
        &self,
        index: Arc<DayIndex>,
        tenants: BTreeSet<String>,
        now: i64,
    ) -> anyhow::Result<()> {
        let day = index.day();
        for tenant in tenants.into_iter().filter(|tenant| self.retention.is_limited(tenant)) {
            let expired = self.expired_streams(index.clone(), tenant.clone(), now).await?;
            if !expired.is_empty() {
                tracing::info!(%day, tenant, streams = expired.len(), "streams are past their retention");
                let index = index.clone();
                self.storage.env.exec.run(Lane::Disk, move || index.hide_streams(&tenant, &expired)).await?;
            }
        }
        if !self.storage.ownership.sees_all() {
            return self.judge_packs(&index, day, now).await;
        }
        self.storage.env.exec.run(Lane::Disk, move || remove_empty(&index, now)).await?;
        Ok(())
    }

    async fn expired_streams(
        &self,
        index: Arc<DayIndex>,
        tenant: String,
        now: i64,
    ) -> Result<Vec<StreamId>, IndexError> {
        let (retention, day, mut expired) = (self.retention.clone(), index.day(), Vec::new());
        let look = move || {
            index.read(|snapshot| {
                snapshot.scan(&tenant, &[], TimeRange::ALL, &Among::Range(StreamId::ALL), &mut |stream| {
                    let StreamRecord { id, labels, .. } = stream.into_record();
                    expired.extend(retention.is_expired(&tenant, &labels, day, now).then_some(id));
                    Ok(())
                })
            })?;
            Ok(expired)
        };
        self.storage.env.exec.run(Lane::Disk, look).await
    }

    /// Drops a day: its index first, so that no query looks for what is about to go; then the packs of those tenants
    /// that `of` says. A crash between the two brings the day back, until retention drops it again.
    pub(super) async fn drop_day(&self, day: Day, of: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        let (index, spool) = (self.storage.index.clone(), self.storage.spool.clone());
        let spooled = self.storage.env.exec.run(Lane::Disk, move || {
            index.drop_day(day)?;
            Ok::<_, anyhow::Error>(spool.keys()?)
        });
        let is_doomed = |key: &String| {
            let mut parts = key.split('/');
            parts.next().is_some_and(&of) && parts.next() == Some(&day.to_string())
        };
        let doomed: Vec<String> = spooled.await?.into_iter().filter(is_doomed).collect();
        let spool = self.storage.spool.clone();
        let remove = move || doomed.iter().try_for_each(|key| spool.remove(key));
        self.storage.env.exec.run(Lane::Disk, remove).await?;
        self.metrics.days_dropped.inc();
        for tenant in self.storage.store.folders("").await?.iter().filter(|tenant| of(tenant)) {
            for object in self.storage.store.list(&format!("{tenant}/{day}")).await? {
                self.storage.store.delete(&object.key).await?;
            }
        }
        Ok(())
    }

    /// For how much uptime (ns) the wall clock has been ahead of the confirmed time, if it is.
    fn unconfirmed_for(&self, now: i64) -> Option<i64> {
        let is_ahead = now.saturating_sub(self.storage.env.clock.confirmed()) > NEGLIGIBLE;
        let mut since = lock(&self.unconfirmed_since);
        *since = is_ahead.then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| nanos(since.elapsed()))
    }

    /// Deletes what was given up long enough ago.
    async fn delete_given_up(&self, day: Day) -> anyhow::Result<()> {
        let Some(index) = self.storage.open(day).await? else { return Ok(()) };
        let given_up = {
            let index = index.clone();
            self.storage.env.exec.run(Lane::Disk, move || index.given_up()).await?
        };
        // A pack's primary deletes it; but that one may have heard that it is replaced and never of the pack itself. So the
        // others do it later: what is not there counts as deleted.
        let (now, after) = (self.storage.env.clock.now(), self.delete_after.nanos());
        let patience =
            |key: &str| if self.storage.ownership.deletes(key) { after } else { after.saturating_mul(2) };
        // The clock may have jumped over the wait, so uptime must show that it has passed.
        let waited = self.unconfirmed_for(now).unwrap_or(i64::MAX);
        let is_due = |key: &str, when: i64| now.saturating_sub(when).min(waited) >= patience(key);
        let due = given_up.into_iter().filter(|(key, when)| is_due(key, *when));
        let due: Vec<String> = due.map(|(key, _)| key).collect();
        for key in &due {
            tracing::debug!(key, "an object that no query needs any more is deleted");
            self.storage.store.delete(key).await?;
        }
        if due.is_empty() {
            return Ok(());
        }
        let spool = self.storage.spool.clone();
        self.storage
            .env
            .exec
            .run(Lane::Disk, move || {
                due.iter().try_for_each(|key| spool.remove(key))?;
                Ok::<_, anyhow::Error>(index.forget_given_up(&due)?)
            })
            .await
    }
}

fn tenants(day: &DayIndex) -> Result<BTreeSet<String>, IndexError> {
    Ok(day.overview()?.tenants.iter().map(|tenant| tenant.to_string()).collect())
}

/// Removes the packs all of whose streams are hidden.
fn remove_empty(day: &DayIndex, now: i64) -> Result<usize, IndexError> {
    let empty: Vec<PackId> = day.read(|snapshot| {
        let mut empty = Vec::new();
        for (id, _) in snapshot.packs()? {
            if !snapshot.has_contents(id)? {
                empty.push(id);
            }
        }
        Ok(empty)
    })?;
    match empty.is_empty() {
        true => Ok(0),
        false => day.remove_packs(&empty, now),
    }
}
