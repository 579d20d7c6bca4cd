//! The registry of damaged data: packs that need to be verified, packs without an intact copy, and lost WAL records.
//!
//! Any part of the node that fails to read a pack reports it here as a *suspect*. The worker `heal` verifies each
//! suspect, repairs it from a replica if necessary, and records the verdict. Damage that remains is saved in
//! `damage.json` and reported as a problem until it is repaired or an operator acknowledges it.

mod packs;
pub mod replicas;
pub mod verify;
mod wal;
pub mod wal_marker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::{ACCEPTED_LOSS, Problem};
use grapevine_base::workers::worker::Worker;
use grapevine_storage::index::TimeRange;
use grapevine_storage::wal::Loss;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::packs::DamagedPack;
use self::packs::PackStates;
pub use self::packs::Verdict;
pub use self::wal::FUTURE_MAX;
pub(crate) use self::wal::WalLoss;

const FILE: StateFile<DamageReport> = StateFile::json("damage.json", 32 << 20);
/// The kind of problem for a pack that is damaged, unreadable or missing, and that no replica could replace.
const DAMAGED_PACK: &str = "damaged_pack";
/// The kind of problem for a pack that exists, but cannot be read until its provider restores it.
const ARCHIVED_PACK: &str = "archived_pack";
/// The kind of problem for acknowledged WAL records that are lost.
const DAMAGED_WAL: &str = "damaged_wal";

/// The damage that is not repaired. This is the content of `damage.json` and the response of `GET /damage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageReport {
    /// Packs without an intact copy, by object key.
    pub packs: BTreeMap<String, DamagedPack>,
    /// Lost WAL records, by an ID that stays the same across restarts.
    pub wal: BTreeMap<String, WalLoss>,
}

/// Describes the open WAL losses that the node of a data directory has recorded. The node need not be running.
pub fn recorded_wal_losses(data_dir: &Path) -> Vec<String> {
    if wal_marker::lost_directory(data_dir).is_some() {
        return vec!["the directory `wal` has disappeared, with any unflushed entries".to_owned()];
    }
    match FILE.read_blocking(data_dir) {
        Ok(report) => {
            let losses = report.unwrap_or_default().wal.into_values();
            losses.filter(WalLoss::is_open).map(|loss| loss.description()).collect()
        }
        Err(error) => vec![format!("the list of lost records cannot be read: {error}")],
    }
}

/// The registry. The default one belongs to no node: it collects suspects, but saves and reports nothing.
#[derive(Debug, Default)]
pub struct Damage {
    node: Option<(Env, Arc<Metrics>)>,
    packs: Mutex<PackStates>,
    wal: Mutex<BTreeMap<String, WalLoss>>,
    /// The worker `heal`, once it runs.
    worker: OnceLock<Arc<Worker>>,
    verdicts: Notify,
    /// The content of the file. The lock also keeps two writers apart.
    saved: tokio::sync::Mutex<DamageReport>,
}

impl Damage {
    /// Loads the damage that earlier runs recorded.
    pub async fn open(env: Env, metrics: Arc<Metrics>) -> Arc<Self> {
        let loaded = FILE.load(&env).await;
        let saved = loaded.as_ref().ok().cloned().flatten().unwrap_or_default();
        let mut wal = saved.wal.clone();
        if let Err(error) = loaded {
            tracing::warn!(%error, "failed to read damage.json; assuming that it recorded lost WAL records");
            wal.insert(FILE.name.to_owned(), WalLoss::unknown(env.clock.now()));
        }
        let (dir, now) = (env.data_dir.clone(), env.clock.now());
        let look = move || (wal_marker::lost_directory(&dir), wal_marker::directory_id(&dir));
        let (lost, present) = env.exec.run(Lane::Disk, look).await;
        if present.is_some_and(|id| wal.remove(&id).is_some()) {
            tracing::info!("the directory of the write-ahead log is back");
        }
        if let Some(id) = lost {
            tracing::error!(
                "the directory of the write-ahead log has disappeared, with any unflushed entries"
            );
            wal.insert(if id.is_empty() { format!("unknown-{now}") } else { id }, WalLoss::unknown(now));
        }
        let damage = Damage {
            node: Some((env, metrics)),
            packs: Mutex::new(PackStates::restore(saved.packs.clone())),
            wal: Mutex::new(wal),
            saved: tokio::sync::Mutex::new(saved.clone()),
            ..Damage::default()
        };
        saved.packs.iter().for_each(|(key, pack)| damage.publish_pack(key, Some(pack)));
        Arc::new(damage)
    }

    /// Records what the replay of the WAL lost. Call it once, before any segment can be deleted.
    pub async fn add_wal_losses(&self, losses: &[Loss]) {
        let Some((env, metrics)) = &self.node else { return };
        let found = losses.iter().filter(|_| !injected::is("hides-wal-loss"));
        let found: BTreeMap<_, _> = found.map(|loss| WalLoss::of(loss, env.clock.now())).collect();
        {
            let mut wal = lock(&self.wal);
            // A closed loss is remembered only while its segment exists, so that a restart does not report it again.
            wal.retain(|id, loss| loss.is_open() || found.contains_key(id));
            for (id, loss) in found {
                wal.entry(id).or_insert_with(|| {
                    let details = loss.description();
                    tracing::error!(details, "acknowledged records of the write-ahead log are lost");
                    loss
                });
            }
            wal.iter().for_each(|(id, loss)| self.publish_wal(id, loss));
            metrics.wal_corruptions.inc_by(wal.values().filter(|loss| loss.is_open()).count() as u64);
        }
        if let Err(error) = self.save().await {
            tracing::warn!(%error, "failed to write damage.json; retrying");
        }
        wal_marker::set_active(env, true).await;
    }

    pub fn wal_losses(&self, range: TimeRange) -> Vec<WalLoss> {
        lock(&self.wal).values().filter(|loss| loss.affects(range)).cloned().collect()
    }

    /// Whether there is a WAL loss of which other replicas hold every record.
    pub fn has_replicated_wal_loss(&self) -> bool {
        lock(&self.wal).values().any(|loss| loss.is_open() && !loss.has_sole_copy)
    }

    /// Closes the WAL losses that the other replicas have resent.
    pub fn on_wal_resent(&self) {
        for (id, loss) in lock(&self.wal).iter_mut().filter(|(_, loss)| loss.is_open() && !loss.has_sole_copy)
        {
            loss.recovered = true;
            tracing::info!(id, "the lost records of the write-ahead log were recovered from other replicas");
            self.publish_wal(id, loss);
        }
    }

    /// Makes the registry wake `worker` for each suspect.
    pub fn attach(&self, worker: Arc<Worker>) {
        let _ = self.worker.set(worker); // A node has only one.
    }

    /// Reports a pack that could not be read. If it is already known to be damaged, it is verified again only when
    /// its retry is due.
    pub fn suspect(&self, key: &str) {
        let is_queued = lock(&self.packs).suspect(key, Instant::now());
        self.wake_if(is_queued);
    }

    /// Has a pack verified now, even if its retry is not due.
    pub fn recheck(&self, key: &str) {
        let is_queued = lock(&self.packs).enqueue(key);
        self.wake_if(is_queued);
    }

    /// Like [`Self::suspect`], for a pack that a query needs. Such packs are verified first.
    pub fn on_query_failure(&self, key: &str) {
        let is_queued = lock(&self.packs).on_query_failure(key, Instant::now());
        self.wake_if(is_queued);
    }

    /// The number of query failures so far, as an argument for [`Self::query_failures_since`].
    pub fn query_failures(&self) -> u64 {
        lock(&self.packs).query_failures()
    }

    /// The packs that any query failed to read since [`Self::query_failures`] returned `count`.
    pub fn query_failures_since(&self, count: u64) -> Vec<String> {
        lock(&self.packs).query_failures_since(count)
    }

    /// Waits until none of the packs is a suspect, or until the deadline. Returns whether one of them can now be read.
    pub async fn wait_for_repair(&self, keys: &[String], deadline: Instant) -> bool {
        loop {
            let verdict = self.verdicts.notified();
            let is_running = self.worker.get().is_some_and(|worker| !worker.is_paused());
            let is_pending = keys.iter().any(|key| lock(&self.packs).is_suspect(key));
            if !is_running || !is_pending || timeout_at(deadline, verdict).await.is_err() {
                return keys.iter().any(|key| self.is_healthy(key));
            }
        }
    }

    /// Whether a pack is neither a suspect nor damaged.
    pub fn is_healthy(&self, key: &str) -> bool {
        let packs = lock(&self.packs);
        !packs.is_suspect(key) && packs.get(key).is_none()
    }

    /// The state of a pack that failed its last verification.
    pub fn damaged_pack(&self, key: &str) -> Option<DamagedPack> {
        lock(&self.packs).get(key).cloned()
    }

    /// The keys of the packs in which a verification has found damage.
    pub fn damaged_keys(&self) -> BTreeSet<String> {
        lock(&self.packs).damaged_keys()
    }

    /// The packs that failed their last verification, and whether the retry of each is due.
    pub fn retries(&self) -> Vec<(String, bool)> {
        lock(&self.packs).retries(Instant::now())
    }

    /// The suspect to verify next, and the number of suspects. It stays a suspect until [`Self::resolve`].
    pub fn next_suspect(&self) -> Option<(String, usize)> {
        lock(&self.packs).next_suspect()
    }

    /// Records the verdict on a suspect. Returns whether the damage is new.
    pub fn resolve(&self, key: &str, verdict: Verdict) -> bool {
        let mut packs = lock(&self.packs);
        let is_new = packs.resolve(key, verdict, Instant::now());
        self.publish_pack(key, packs.get(key));
        self.verdicts.notify_waiters();
        is_new
    }

    /// All damage that is not repaired, acknowledged or not.
    pub fn report(&self) -> DamageReport {
        let mut report = self.content();
        report.wal.retain(|_, loss| !loss.recovered);
        report
    }

    /// The number of missing packs whose loss an operator has accepted.
    pub fn accepted_missing_packs(&self) -> usize {
        let missing = Some(verify::Condition::Missing.reason());
        lock(&self.packs)
            .confirmed()
            .values()
            .filter(|pack| pack.acknowledged && pack.reason == missing)
            .count()
    }

    /// Accepts all current damage as permanent, which clears its problems.
    ///
    /// # Errors
    /// The file cannot be written. The worker `heal` then tries to write it in its next round.
    pub async fn acknowledge(&self) -> std::io::Result<()> {
        lock(&self.packs).acknowledge();
        lock(&self.wal).values_mut().for_each(|loss| loss.acknowledged = true);
        let content = self.content();
        content.packs.iter().for_each(|(key, pack)| self.publish_pack(key, Some(pack)));
        content.wal.iter().for_each(|(id, loss)| self.publish_wal(id, loss));
        self.save().await
    }

    /// Writes the file if its content has changed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn save(&self) -> std::io::Result<()> {
        let Some((env, _)) = &self.node else { return Ok(()) };
        let mut saved = self.saved.lock().await;
        let content = self.content();
        if content != *saved {
            FILE.write(env, content.clone()).await?;
            *saved = content;
        }
        Ok(())
    }

    fn content(&self) -> DamageReport {
        let packs = lock(&self.packs).confirmed();
        DamageReport { packs, wal: lock(&self.wal).clone() }
    }

    fn wake_if(&self, is_queued: bool) {
        if let Some(worker) = self.worker.get().filter(|_| is_queued) {
            worker.wake();
        }
    }

    fn publish_pack(&self, key: &str, pack: Option<&DamagedPack>) {
        let reason = pack.filter(|pack| !pack.acknowledged).and_then(|pack| pack.reason.as_ref());
        let is_archived = reason == Some(&verify::Condition::Archived.reason());
        let advice = "restore the object in the bucket, and remove the lifecycle rule that archives packs";
        self.publish(
            ARCHIVED_PACK,
            key,
            is_archived.then(|| format!("the pack {key} is archived; {advice}")),
        );

        let description = reason
            .filter(|_| !is_archived)
            .map(|reason| format!("the pack {key} has no intact copy ({reason})"));
        self.publish(DAMAGED_PACK, key, description);

        let accepted = pack.filter(|pack| pack.acknowledged);
        let description = accepted
            .map(|_| format!("the loss of the pack {key} was acknowledged; queries that need it warn"));
        self.publish(ACCEPTED_LOSS, key, description);
    }

    fn publish_wal(&self, id: &str, loss: &WalLoss) {
        self.publish(DAMAGED_WAL, id, loss.is_open().then(|| loss.description()));
    }

    fn publish(&self, kind: &'static str, subject: &str, description: Option<String>) {
        let Some((_, metrics)) = &self.node else { return };
        let fix = match kind {
            DAMAGED_PACK => {
                "sudo grapevine restore BACKUP # only if no backup has it: grapevine damage acknowledge"
            }
            DAMAGED_WAL => {
                "grapevine damage # only if it stays with all nodes and disks back, send the lines again and run: \
                 grapevine damage acknowledge"
            }
            _ => "grapevine workers run heal # once the object is restored",
        };

        match description {
            Some(description) => {
                metrics.problems.report(kind, subject, Problem { description, fix: fix.to_owned() })
            }
            None => metrics.problems.clear(kind, subject),
        };
    }
}
