//! Background maintenance of packs and the index: compaction, retention and repair.
//!
//! ```text
//! disk eviction    evicts the oldest days when the disk is too full
//! retention        removes expired data, and deletes packs that are marked for deletion
//! compaction       merges small packs and duplicate packs
//! search indexes   builds the sidecars that speed up selective queries
//! deletes          processes delete requests
//! index rebuild    rebuilds the index of a day from its packs
//! reconciliation   compares the chunk store with the index, and recovers missing packs
//! scrub            periodically verifies the index, sidecars and packs
//! heal             repairs damaged packs from replicas
//! ```
//!
//! Each job is a worker with its own schedule, so a long compaction does not delay the disk check. Workers
//! that modify days take turns, so that no two modify the same day at once. Flushes and uploads run
//! independently. The decisions are made by pure functions of the index records and the time; the workers do
//! the I/O.

pub mod apply_deletes;
mod cache_folders;
pub mod catalog;
pub mod clock_check;
mod column_eviction;
pub mod compaction;
pub mod disk_eviction;
mod footer_repair;
mod inodes;
mod repair;
pub mod retention;
mod scrub;
mod search_index;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use grapevine_base::clock::GuardedClock;
use grapevine_base::config::Config;
use grapevine_base::config::latest::TooOften;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_cluster::Cluster;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::Ingester;
pub use grapevine_ingest::ingester::packs::pack_name;
use grapevine_macros::compile_once;
use grapevine_querier::columns::prebuild::ColumnPrebuilder;
use grapevine_storage::index::Day;

use self::apply_deletes::Deleter;
use self::catalog::reconcile::Reconciler;
use self::catalog::recover::Restorer;
use self::clock_check::ClockCheck;
use self::column_eviction::ColumnEviction;
use self::compaction::{PackCompaction, Unmergeable};
use self::disk_eviction::{ClusterEviction, DiskSpace};
use self::repair::Repairer;
use self::retention::Expiry;
use self::retention::expiry_check::ExpiryCache;
use self::scrub::Scrubber;
use self::search_index::{SearchIndexer, UnindexablePacks};
use crate::compactor::search_index::columns::NewPackColumns;
use crate::packs::catalog::rebuild::{Rebuilder, ReconcileReport};
use crate::packs::claims::OwnerUnknown;
use crate::packs::disk_budget::DiskBudget;
use crate::packs::storage::Storage;

/// How often disk usage is measured. A fast writer fills about 100 MB in this time.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
/// How often to check for days whose index is lost and that no query has noticed, at one `stat` for each day. The
/// index also closes idle days on this tick.
const INDEX_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval of retention, compaction, delete requests and the rescan of days with missing packs.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);
/// How often the scrub checks whether a pass is due.
const SCRUB_INTERVAL: Duration = Duration::from_secs(20);
/// How often the chunk store is scanned for packs that are not indexed, with one listing for each day. A failed scan
/// is retried soon, because the store's contents are unknown until then.
const RECONCILE: Rhythm =
    Rhythm { every: Duration::from_secs(6 * 3600), after_failure: Duration::from_secs(60) };

/// Schedules the maintenance jobs. It is used by the node and by the commands that repair a stopped node.
#[derive(Debug)]
pub struct Compactor {
    storage: Arc<Storage>,
    disk_space: DiskSpace,
    expiry: Arc<Expiry>,
    merger: Arc<PackCompaction>,
    deleter: Deleter,
    slicer: SearchIndexer,
    scrubber: Scrubber,
    healer: Repairer,
    rebuilder: Arc<Rebuilder>,
    reconciler: Reconciler,
    background: Background,
    /// `None` in commands that work on a stopped node.
    clock_check: Option<ClockCheck>,
    column_eviction: Option<Arc<ColumnEviction>>,
}

/// The worker of each job.
#[derive(Debug)]
struct Background {
    disk: Arc<Worker>,
    relief: Arc<Worker>,
    rebuild_indexes: Arc<Worker>,
    retention: Arc<Worker>,
    delete: Arc<Worker>,
    merge: Arc<Worker>,
    slice: Arc<Worker>,
    reconcile: Arc<Worker>,
    missing: Arc<Worker>,
    scrub: Arc<Worker>,
    heal: Arc<Worker>,
}

impl Background {
    fn among(workers: &Workers) -> Self {
        Background {
            disk: workers.add("disk", "measures disk usage"),
            relief: workers.add("relief", "evicts the oldest day when disk usage is above the limit"),
            rebuild_indexes: workers
                .add("mend", "rebuilds the index of days whose index is missing or damaged"),
            retention: workers
                .add("retention", "applies retention and deletes packs that are marked for deletion"),
            delete: workers.add("delete", "processes delete requests"),
            merge: workers.add("merge", "compacts small packs into larger ones"),
            slice: workers.add("slice", "builds search indexes (sidecars) for packs"),
            reconcile: workers.add("reconcile", "scans the chunk store for packs that are not in the index"),
            missing: workers.add("missing", "checks whether missing packs are back in the chunk store"),
            scrub: workers.add("scrub", "verifies the index, sidecars and packs"),
            heal: workers.add("heal", "repairs damaged packs from replicas"),
        }
    }
}

impl Compactor {
    /// Creates the compactor for a node's packs. `config` has the disk limits and the compaction rate, and `disk`
    /// tells the write path whether the disk has room.
    pub fn over(
        mut storage: Storage,
        config: &Config,
        retention: Arc<Retention>,
        deletes: Arc<Deletes>,
        disk: Arc<DiskGate>,
        workers: &Workers,
        metrics: Arc<Metrics>,
    ) -> Self {
        storage.metrics = metrics.clone();
        let storage = Arc::new(storage);
        let background = Background::among(workers);
        background.merge.set_rate(Some(config.housekeeping.merge_rate_max.0));
        background.slice.set_rate(Some(config.housekeeping.merge_rate_max.0));
        background.scrub.set_rate(Some(config.housekeeping.scrub_rate_max.0));
        if !storage.ownership.sees_all() {
            background.heal.set_rate(Some(config.cluster.transfer_rate_max.0));
            // On a joining node, this worker transfers most of the bootstrap data.
            background.reconcile.set_rate(Some(config.cluster.transfer_rate_max.0));
        }
        let (judged, unmergeable) = (Arc::new(ExpiryCache::default()), Arc::new(Unmergeable::default()));
        let rebuilder = Arc::new(Rebuilder {
            storage: storage.clone(),
            retention: retention.clone(),
            deletes: deletes.clone(),
            partial: Default::default(),
            foreign: Default::default(),
            found_nothing: Default::default(),
            worker: background.rebuild_indexes.clone(),
            reported: Default::default(),
            metrics: metrics.clone(),
            reconciling: background.reconcile.clone(),
        });
        let budget = Arc::new(DiskBudget::new(storage.clone(), config.disk.clone()));
        let expiry = Arc::new(Expiry {
            budget: budget.clone(),
            rebuilder: rebuilder.clone(),
            storage: storage.clone(),
            retention: retention.clone(),
            delete_after: config.housekeeping.delete_after.into(),
            shortest_grace: retention::shortest_grace(config).into(),
            bytes_to_release: Default::default(),
            unconfirmed_since: Default::default(),
            marked_ahead: Default::default(),
            judged: judged.clone(),
            metrics: metrics.clone(),
            worker: background.retention.clone(),
        });
        let merger = Arc::new(PackCompaction {
            budget: budget.clone(),
            storage: storage.clone(),
            retention: retention.clone(),
            deletes: deletes.clone(),
            disk: disk.clone(),
            judged,
            overdue: Default::default(),
            unmergeable: unmergeable.clone(),
            metrics: metrics.clone(),
            worker: background.merge.clone(),
        });
        let restorer = Restorer {
            storage: storage.clone(),
            retention,
            deletes: deletes.clone(),
            merger: merger.clone(),
        };
        let unsliceable = Arc::new(UnindexablePacks::default());
        Compactor {
            scrubber: Scrubber {
                storage: storage.clone(),
                rebuilder: rebuilder.clone(),
                settings: config.housekeeping.clone().into(),
                state: Default::default(),
                metrics: metrics.clone(),
                worker: background.scrub.clone(),
                slicer: background.slice.clone(),
            },
            healer: Repairer {
                storage: storage.clone(),
                rebuilder: rebuilder.clone(),
                unmergeable: unmergeable.clone(),
                unsliceable: unsliceable.clone(),
                versions: Default::default(),
                membership: Default::default(),
                metrics: metrics.clone(),
                worker: background.heal.clone(),
            },
            disk_space: DiskSpace {
                storage: storage.clone(),
                budget: budget.clone(),
                disk,
                expiry: expiry.clone(),
                metrics: metrics.clone(),
                relief: background.relief.clone(),
                wal_dir: Default::default(),
                open_packs: None,
                eviction: Default::default(),
                has_failed: Default::default(),
                is_nearly_full: Default::default(),
                flush_wanted: Default::default(),
                days_that_fit: Default::default(),
                cluster: None,
            },
            deleter: Deleter {
                storage: storage.clone(),
                deletes,
                budget: budget.clone(),
                unmergeable: unmergeable.clone(),
                cluster: None,
                erasing: Default::default(),
                clean_days: Default::default(),
                has_rewritten: Default::default(),
                copies: Default::default(),
                postponed: Default::default(),
                metrics: metrics.clone(),
                worker: background.delete.clone(),
            },
            slicer: SearchIndexer {
                storage: storage.clone(),
                budget,
                unreadable: unsliceable,
                columns: None,
                postponed: Default::default(),
                metrics: metrics.clone(),
                worker: background.slice.clone(),
            },
            reconciler: Reconciler {
                storage: storage.clone(),
                rebuilder: rebuilder.clone(),
                restorer,
                unmergeable,
                rescan_days: Default::default(),
                metrics,
                reconciling: background.reconcile.clone(),
                missing: background.missing.clone(),
            },
            storage,
            expiry,
            merger,
            rebuilder,
            background,
            clock_check: None,
            column_eviction: None,
        }
    }

    /// Fills a column cache, and manages its disk space.
    pub(crate) fn with_columns(mut self, builder: ColumnPrebuilder, config: &Config) -> Self {
        let eviction = ColumnEviction::new(
            self.storage.clone(),
            self.disk_space.budget.clone(),
            builder.cache.clone(),
            builder.packs.read_cache(),
            config,
        );
        self.disk_space.open_packs = Some(builder.packs.clone());
        self.slicer.columns = Some(NewPackColumns::new(builder, config));
        Compactor { column_eviction: Some(Arc::new(eviction)), ..self }
    }

    /// Coordinates evictions with the other nodes.
    pub(crate) fn with_cluster_eviction(mut self, cluster: Option<Arc<dyn ClusterEviction>>) -> Self {
        self.disk_space.cluster = cluster;
        self
    }

    /// Asks the other nodes for cancellations before a delete request is processed.
    pub(crate) fn with_cluster_deletes(
        mut self,
        cluster: Option<Arc<dyn apply_deletes::ClusterDeletes>>,
    ) -> Self {
        self.deleter.cluster = cluster;
        self
    }

    /// Also removes the text of deleted lines from alerts.
    pub(crate) fn with_alerts(mut self, alerts: Arc<dyn apply_deletes::copies::AlertCopies>) -> Self {
        self.deleter.copies.alerts = Some(alerts);
        self
    }

    /// Also advances the confirmed time of `clock`.
    pub(crate) fn with_clock_check(
        self,
        clock: Arc<GuardedClock>,
        cluster: Option<Arc<Cluster>>,
        config: &Config,
    ) -> Self {
        let clock_check = ClockCheck {
            clock,
            cluster,
            rebuilder: self.rebuilder.clone(),
            retention: self.expiry.retention.clone(),
            delay_max: config.housekeeping.clock_jump_delay.into(),
            metrics: self.expiry.metrics.clone(),
            saved_at: Default::default(),
            started_empty: Default::default(),
        };
        Compactor { clock_check: Some(clock_check), ..self }
    }

    /// Removes expired data and marked objects, and has access to all packs.
    pub(crate) fn expiry(&self) -> &Arc<Expiry> {
        &self.expiry
    }

    /// The task that advances the confirmed time.
    pub(crate) fn clock_check(&self) -> Option<&ClockCheck> {
        self.clock_check.as_ref()
    }

    /// Applies a new configuration, and replaces the retention rules for all components that share them.
    ///
    /// # Errors
    /// The configuration was reloaded too often.
    pub fn reload(&self, old: &Config, new: &Config, retention: &Retention) -> Result<(), TooOften> {
        self.expiry.reload(retention, new.housekeeping.delete_after)?;
        *lock(&self.expiry.shortest_grace) = retention::shortest_grace(new);
        let delay = new.housekeeping.clock_jump_delay;
        self.clock_check.iter().try_for_each(|check| check.delay_max.replace(delay))?;
        let rate = new.housekeeping.merge_rate_max;
        // Keep a rate that an operator has set at run time, unless the setting has changed.
        if rate != old.housekeeping.merge_rate_max {
            self.background.merge.set_rate(Some(rate.0));
            self.background.slice.set_rate(Some(rate.0));
        }
        if new.housekeeping.scrub_rate_max != old.housekeeping.scrub_rate_max {
            self.background.scrub.set_rate(Some(new.housekeeping.scrub_rate_max.0));
        }
        self.column_eviction.iter().for_each(|eviction| eviction.reload(new));
        self.slicer.columns.iter().for_each(|columns| columns.reload(new));
        *lock(&self.scrubber.settings) = new.housekeeping.clone();
        self.disk_space.budget.limits.replace(new.disk.clone())
    }

    /// Runs the workers alongside the ingester until the future is dropped.
    #[compile_once]
    pub async fn run(&self, ingester: &Ingester) {
        let (background, storage) = (&self.background, &self.storage);
        let flushes = self.disk_space.flush_on_demand(ingester);
        let workers = async {
            tokio::join!(
                OptionFuture::from(self.clock_check.as_ref().map(ClockCheck::run)),
                background.disk.keep(Rhythm::every(DISK_INTERVAL), || self.disk_space.watch_disk()),
                background
                    .relief
                    .keep(Rhythm::every(DISK_INTERVAL), || self.disk_space.evict_if_full(Some(ingester))),
                background
                    .rebuild_indexes
                    .keep(Rhythm::every(INDEX_CHECK_INTERVAL), || storage.alone(self.rebuild_indexes())),
                async {
                    loop {
                        storage.scans.await_change().await;
                        background.rebuild_indexes.wake();
                    }
                },
                self.run_as_owner(&background.retention, || self.expire()),
                self.run_as_owner(&background.delete, || async {
                    let erased = storage.alone(self.erase(ingester)).await;
                    ingester.wake_shipper();
                    erased
                }),
                self.deleter.watch_requests(),
                self.run_as_owner(&background.merge, || async {
                    let merged = self.compact().await;
                    ingester.wake_shipper();
                    merged
                }),
                background.slice.keep(Rhythm::every(MAINTENANCE_INTERVAL), || self
                    .build_search_index(self.slicer.least(), !background.slice.is_requested())),
                background
                    .scrub
                    .keep(Rhythm::every(SCRUB_INTERVAL), || self.scrub(background.scrub.is_requested())),
                background.reconcile.keep(RECONCILE, || async {
                    let reconciled = self.reconcile().await;
                    ingester.wake_shipper();
                    reconciled
                }),
                background.missing.keep(Rhythm::every(MAINTENANCE_INTERVAL), || async {
                    let looked = self.rescan_missing().await;
                    ingester.wake_shipper();
                    looked
                }),
            );
        };
        Box::pin(futures_util::future::join(flushes, workers)).await;
    }

    /// Runs a worker that deletes in the chunk store. A joining node may not know the owner of the store yet, which is an
    /// error only if an operator has requested the round.
    async fn run_as_owner<F: Future<Output = anyhow::Result<()>>>(
        &self,
        worker: &Worker,
        round: impl Fn() -> F,
    ) {
        let checked_round = || async {
            let may_skip = !self.storage.ownership.is_settled() && !worker.is_requested();

            match round().await {
                Err(error) if may_skip && error.is::<OwnerUnknown>() => Ok(()),
                result => result,
            }
        };

        worker.keep(Rhythm::every(MAINTENANCE_INTERVAL), checked_round).await;
    }

    /// Repairs damaged packs until the future is dropped. Queries wait for repairs from this call on.
    pub(crate) fn heal(self: Arc<Self>, ingester: Arc<Ingester>) -> impl Future<Output = ()> {
        self.storage.damage.attach(self.background.heal.clone());
        async move { Box::pin(self.healer.run(&ingester)).await }
    }

    pub(crate) async fn scrub(&self, is_requested: bool) -> anyhow::Result<()> {
        Box::pin(self.scrubber.round(is_requested)).await
    }

    /// At startup, before requests are served, rebuilds the days whose index is corrupt or missing. After a
    /// time limit the rebuild continues in the background and queries warn, so that a chunk store that has
    /// not been scanned yet is never mistaken for an empty one.
    #[compile_once]
    pub async fn prepare(&self) {
        // Before the first push, so that a new node is still empty when it looks for evidence of the time.
        let check = OptionFuture::from(self.clock_check.as_ref().map(ClockCheck::check_at_start));
        tokio::join!(check, self.rebuilder.prepare());
    }

    /// Runs one round of compaction over all days. Other workers can run between two batches, so each batch
    /// is planned again.
    ///
    /// # Errors
    /// A pack cannot be read or written; the others were compacted.
    #[compile_once]
    pub async fn compact(&self) -> anyhow::Result<()> {
        self.storage.check_owner().await?;
        self.merger.compact().await
    }

    /// Every day that has stored or indexed data, oldest first.
    ///
    /// # Errors
    /// The spool, the index or the chunk store cannot be listed.
    #[compile_once]
    pub async fn stored_days(&self) -> anyhow::Result<BTreeSet<Day>> {
        self.rebuilder.stored_days().await
    }

    /// Discards the index of a day and rebuilds it. The next start then replays the whole WAL, and duplicate
    /// entries are removed when they are read.
    ///
    /// # Errors
    /// As [`Self::reconcile_day`]; the day then stays marked as incomplete.
    #[compile_once]
    pub(crate) async fn rebuild_day(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        self.rebuilder.rebuild_day(day).await
    }

    /// Indexes every stored pack of a day that is missing from the index.
    ///
    /// # Errors
    /// The chunk store, the spool or the index failed. The packs that were already added remain.
    #[compile_once]
    pub async fn reconcile_day(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        self.rebuilder.reconcile_day(day).await
    }

    /// Returns why an unindexed object is not a valid pack, or `None` if it is valid.
    ///
    /// # Errors
    /// The chunk store is unavailable.
    #[compile_once]
    pub async fn damage_of(&self, object_key: &str, bytes: u64) -> anyhow::Result<Option<String>> {
        self.rebuilder.damage_of(object_key, bytes).await
    }

    #[cfg(test)]
    pub(crate) async fn slice(&self, filter_bytes_min: u64) -> anyhow::Result<()> {
        self.build_search_index(filter_bytes_min, false).await
    }

    async fn build_search_index(&self, filter_bytes_min: u64, may_postpone: bool) -> anyhow::Result<()> {
        let evicted = OptionFuture::from(self.column_eviction.as_ref().map(ColumnEviction::evict)).await;
        self.slicer.slice(filter_bytes_min, may_postpone).await.and(evicted.unwrap_or(Ok(())))
    }

    #[cfg(test)]
    pub(crate) async fn evict_if_full(&self) -> anyhow::Result<()> {
        self.disk_space.evict_if_full(None).await
    }

    /// How many complete days eviction keeps, if it is on.
    pub(crate) fn days_kept_by_eviction(&self) -> Option<u32> {
        let fitting = (*lock(&self.disk_space.days_that_fit))?;

        u32::try_from(fitting.saturating_sub(1)).ok().filter(|days| *days > 0)
    }

    /// Has the next round of eviction begin now.
    pub(crate) fn wake_eviction(&self) {
        self.background.relief.wake();
    }

    async fn rebuild_indexes(&self) -> anyhow::Result<()> {
        self.rebuilder.rebuild_indexes().await
    }

    pub(crate) async fn expire(&self) -> anyhow::Result<()> {
        self.storage.check_owner().await?;
        self.expiry.expire().await
    }

    pub(crate) async fn erase(&self, ingester: &Ingester) -> anyhow::Result<()> {
        self.storage.check_owner().await?;
        self.deleter.erase(ingester).await
    }

    pub(crate) async fn reconcile(&self) -> anyhow::Result<()> {
        self.reconciler.reconcile().await
    }

    pub(crate) async fn rescan_missing(&self) -> anyhow::Result<()> {
        self.reconciler.rescan_missing().await
    }
}
