//! The worker `heal`: verifies suspect packs and repairs them from replicas, and closes WAL losses that replicas resent.
//!
//! A repair puts a verified copy into the spool, where queries read it at once. The uploader then replaces the object in
//! the chunk store. The damaged copy is not touched before that, since it may hold the only readable chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::damage::Verdict;
use grapevine_ingest::ingester::damage::replicas::Fetch;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_file, verify_object};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, IndexError, PackId, PackRecord, PackState, holds};

use super::compaction::Unmergeable;
use super::footer_repair::repair_footer;
use super::search_index::UnindexablePacks;
use crate::packs::catalog::rebuild::Rebuilder;
use crate::packs::removal;
use crate::packs::storage::Storage;

/// How often due retries and replaced files are looked for. A new suspect starts a round at once.
const INTERVAL: Duration = Duration::from_secs(5);

/// The inode, size and change time of a pack's file in the spool and in the chunk store.
type FileVersions = Vec<Option<(u64, u64, i64, i64)>>;

/// What the index knows of a suspect.
enum Indexed {
    /// This node reads the pack, or is its primary.
    Needed(PackRecord),
    /// The index should have the pack but could never read it: it is too damaged for a rebuild, or other nodes announced
    /// it and it was never found. The worker `learn` keeps asking for it.
    NeverFound,
    /// The pack was deleted or compacted, or holds only streams of other nodes.
    Obsolete,
}

/// Repairs packs.
#[derive(Debug)]
pub(crate) struct Repairer {
    pub(crate) storage: Arc<Storage>,
    pub(crate) rebuilder: Arc<Rebuilder>,
    pub(crate) unmergeable: Arc<Unmergeable>,
    pub(crate) unsliceable: Arc<UnindexablePacks>,
    /// The files of each damaged pack at its last verification.
    pub(crate) versions: Mutex<BTreeMap<String, FileVersions>>,
    /// The membership of the cluster in the last round.
    pub(crate) membership: Mutex<Option<u64>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

impl Repairer {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self, ingester: &Ingester) {
        let rounds = self.worker.keep(Rhythm::every(INTERVAL), || self.round(ingester));
        tokio::join!(rounds, self.recover_wal());
    }

    /// A round does not fail, because a failed worker would ignore new suspects until its next interval.
    async fn round(&self, ingester: &Ingester) -> anyhow::Result<()> {
        let damage = &self.storage.damage;
        self.queue_retries().await;
        let mut done = 0;
        let mut scanned = BTreeSet::new();
        while let Some((key, left)) = damage.next_suspect().filter(|_| !self.worker.is_paused()) {
            self.worker.progress(done, done + left as u64);
            let versions = self.versions_of(&key).await;
            let verdict = Box::pin(self.heal(&key)).await.unwrap_or_else(|error| {
                tracing::info!(key, error = format!("{error:#}"), "failed to verify a pack; retrying");
                Verdict::Unknown
            });

            if matches!(&verdict, Verdict::Damaged { reason, .. } if *reason == Condition::Missing.reason()) {
                Box::pin(self.index_replacements(&key, &mut scanned)).await;
            }

            lock(&self.versions).insert(key.clone(), versions);
            self.record(&key, verdict);
            // Only now: the uploader skips a pack that the registry lists as damaged.
            if damage.is_healthy(&key) {
                ingester.wake_shipper();
            }
            done += 1;
            self.worker.progress(done, done + left as u64 - 1);
        }
        if let Err(error) = damage.save().await {
            tracing::warn!(%error, "failed to save the list of damaged data to the disk; retrying");
        }
        Ok(())
    }

    /// Scans the day of a missing pack, unless it is in `scanned`. A node behind a partition may have compacted the pack in a
    /// shared store. Queries then find its lines again, and warn until that node can confirm the replacement.
    async fn index_replacements(&self, key: &str, scanned: &mut BTreeSet<Day>) {
        let Storage { store, ownership, damage, .. } = &*self.storage;
        let Some(PackName { day, .. }) = PackName::parse(key) else { return };

        let is_shared = !ownership.has_own_store() || store.is_cold(day);
        let is_accepted = damage.damaged_pack(key).is_some_and(|pack| pack.acknowledged);
        if !is_shared
            || is_accepted
            || !ownership.has_absent_nodes()
            || !scanned.insert(day)
            || injected::is("ignores-unknown-replacements")
        {
            return;
        }

        if let Err(error) = self.rebuilder.index_stored_packs(day).await {
            tracing::info!(%day, error = format!("{error:#}"), "failed to scan the day of a missing pack; retrying");
        }
    }

    /// Queues the damaged packs whose retry is due, or for which something has changed.
    async fn queue_retries(&self) {
        let membership = self.storage.replicas.as_ref().map(|replicas| replicas.membership());
        let has_changed = std::mem::replace(&mut *lock(&self.membership), membership) != membership;
        for (key, is_due) in self.storage.damage.retries() {
            let versions = self.versions_of(&key).await;
            let is_replaced = lock(&self.versions).get(&key) != Some(&versions);
            if is_due || is_replaced || has_changed || self.worker.is_requested() {
                self.storage.damage.recheck(&key);
            }
        }
    }

    async fn versions_of(&self, key: &str) -> FileVersions {
        let Storage { env, spool, store, .. } = &*self.storage;
        // Inodes and file times differ between two runs of a simulation.
        if env.exec.is_inline() {
            return Vec::new();
        }
        let paths = [Some(spool.path(key)), store.local_file(key)];
        let version = |path: std::path::PathBuf| {
            let file = std::fs::metadata(path).ok()?;
            Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
        };
        env.exec.run(Lane::Disk, move || paths.into_iter().flatten().map(version).collect()).await
    }

    fn record(&self, key: &str, verdict: Verdict) {
        let damage = &self.storage.damage;
        let was_damaged = damage.damaged_pack(key).is_some_and(|pack| pack.reason.is_some());
        let is_new = damage.resolve(key, verdict.clone());
        match verdict {
            Verdict::Healthy => {
                lock(&self.versions).remove(key);
                if was_damaged {
                    tracing::info!(key, "a damaged pack is intact again or no longer needed");
                    self.rebuilder.retry(key);
                }
            }
            Verdict::Damaged { reason, .. } if is_new && reason == Condition::Missing.reason() => {
                // The worker `missing` logs the error, after it has also looked for the pack's sources.
                tracing::info!(key, "a pack is missing and no replica sent a copy; retrying");
                self.storage.ownership.on_missing([key.to_owned()].into());
            }
            Verdict::Damaged { reason, is_conclusive: true } if is_new => {
                tracing::error!(key, reason, "a pack is damaged and no replica has an intact copy");
            }
            Verdict::Damaged { reason, .. } if is_new => {
                tracing::warn!(key, reason, "failed to repair a damaged pack; retrying");
            }
            Verdict::Damaged { .. } | Verdict::Unknown => {}
        }
    }

    /// Verifies one pack, and repairs it if necessary.
    async fn heal(&self, key: &str) -> anyhow::Result<Verdict> {
        let Storage { env, spool, store, ownership, replicas, .. } = &*self.storage;
        let Some(name) = PackName::parse(key) else { return Ok(Verdict::Healthy) };
        let (day, id) = (name.day, PackId(name.content_hash));
        let record = match self.look_up(key, day, id).await? {
            Indexed::Needed(record) => Some(record),
            Indexed::NeverFound => None,
            Indexed::Obsolete => return Ok(Verdict::Healthy),
        };
        // The spool comes first: a pack that is being uploaded is then found in at least one of the two places.
        let spooled = verify_file(&env.exec, spool.path(key), id.0, None).await;
        if spooled == Condition::Intact {
            if record.is_some_and(|record| record.state == PackState::Shipped) {
                self.schedule_upload(key, day, id).await?;
            }
            return Ok(self.on_intact(id));
        }
        let stored = verify_object(&env.exec, store, (key, id.0), None).await?;
        if stored == Condition::Intact {
            if spooled != Condition::Missing {
                self.remove_spooled(key).await?;
            }
            return Ok(self.on_intact(id));
        }
        let condition = if stored == Condition::Missing { spooled } else { stored };
        let fetched = match (replicas, &record) {
            (Some(replicas), Some(record)) if !injected::is("repairs-nothing") => {
                replicas.fetch(key, record.bytes, &self.worker).await
            }
            _ => Fetch::NoCopy,
        };
        // A disk that corrupts what is written would otherwise cause one download after another.
        if fetched == Fetch::Spooled
            && verify_file(&env.exec, spool.path(key), id.0, None).await != Condition::Corrupted
        {
            self.schedule_upload(key, day, id).await?;
            self.metrics.repaired_packs.inc();
            let reason = condition.reason();
            tracing::warn!(key, reason, "repaired a pack in the chunk store with a copy from another node");
            return Ok(self.on_intact(id));
        }
        if let Some(record) =
            record.filter(|_| condition == Condition::Corrupted && !injected::is("needs-intact-footers"))
            && matches!(Box::pin(repair_footer(&self.storage, id, &record)).await, Ok(true))
        {
            self.schedule_upload(key, day, id).await?;
            self.metrics.repaired_packs.inc();
            tracing::warn!(key, "repaired a pack in the chunk store whose footer was damaged");
            return Ok(self.on_intact(id));
        }
        if matches!(self.look_up(key, day, id).await?, Indexed::Obsolete) {
            return Ok(Verdict::Healthy);
        }
        // Other nodes may have compacted and deleted the pack while this node was down.
        if condition == Condition::Missing && !ownership.is_informed() {
            return Ok(Verdict::Unknown);
        }
        let is_conclusive = fetched == Fetch::NoCopy && !matches!(condition, Condition::Unreadable(_));
        Ok(Verdict::Damaged { reason: condition.reason(), is_conclusive })
    }

    /// Lets compaction and the sidecar builder use a pack again.
    fn on_intact(&self, id: PackId) -> Verdict {
        lock(&self.unmergeable).retain(|other| *other != id);
        lock(&self.unsliceable).remove(&id);
        Verdict::Healthy
    }

    async fn look_up(&self, key: &str, day: Day, id: PackId) -> Result<Indexed, IndexError> {
        let Some(index) = self.storage.open(day).await? else { return Ok(Indexed::Obsolete) };
        let (reach, is_primary) = (self.storage.ownership.reach(), self.storage.ownership.maintains(key));
        let is_unindexable = self.rebuilder.is_unindexable(day, key);
        let look = move || {
            let (record, places) = index.read(|snapshot| Ok((snapshot.pack(id)?, snapshot.places(id)?)))?;
            let mut tokens = places.iter().map(|(stream, _)| stream.token());
            let is_read = tokens.any(|token| reach.as_ref().is_none_or(|arcs| holds(arcs, token)));
            Ok(match record {
                Some(record) if is_read || is_primary || record.state == PackState::Spooled => {
                    Indexed::Needed(record)
                }
                None if is_unindexable => Indexed::NeverFound,
                None if index.lost()?.iter().any(|(lost, _)| *lost == id) => Indexed::NeverFound,
                _ => Indexed::Obsolete,
            })
        };
        self.storage.env.exec.run(Lane::Disk, look).await
    }

    /// Has the copy in the spool uploaded, unless the pack has left the index in the meantime.
    async fn schedule_upload(&self, key: &str, day: Day, id: PackId) -> anyhow::Result<()> {
        let index = self.storage.open(day).await?;
        let mark = move || index.map_or(Ok(false), |index| index.mark_spooled(id));
        if !self.storage.env.exec.run(Lane::Disk, mark).await? {
            self.remove_spooled(key).await?;
        }
        Ok(())
    }

    async fn remove_spooled(&self, key: &str) -> std::io::Result<()> {
        let (spool, key) = (self.storage.spool.clone(), key.to_owned());
        self.storage.env.exec.run(Lane::Disk, move || removal::discard(&spool, &key)).await
    }

    /// Closes WAL losses once all other nodes have resent what they hold. They must do so twice in a row: a node that
    /// has not noticed this node's restart yet still believes that it holds the lost pushes.
    async fn recover_wal(&self) {
        let (Some(replicas), damage) = (&self.storage.replicas, &self.storage.damage) else { return };
        let mut was_resent = false;
        while damage.has_replicated_wal_loss() {
            let is_resent = replicas.resend_pushes().await;
            if was_resent && is_resent {
                damage.on_wal_resent();
                self.worker.wake();
            }
            was_resent = is_resent;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
