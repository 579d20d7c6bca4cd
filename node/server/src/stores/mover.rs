//! The worker `move`, which empties previous stores and fills the cold store, and the check that those are reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::error_text::NOT_SYNCED;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::Workers;
use grapevine_base::workers::worker::Rhythm;
use grapevine_querier::scan::packs::Packs;
use grapevine_storage::chunk_store::{StoreError, Tier, TierRole};
use grapevine_storage::index::Day;
use tokio::time::{Instant, sleep, timeout};

use super::cold::ColdDays;
use super::known::{Address, KNOWN};
use super::previous::{Drain, Progress};
use super::transfer::Transfers;
use crate::compactor::retention::Expiry;
use crate::metadata::nodes::members::Members;
use crate::metadata::nodes::{NodeRecord, StoreUse};
use crate::packs::claims::OwnerUnknown;
use crate::packs::marker;
use crate::packs::storage::Place;
use crate::replication::Placements;

const INTERVAL: Duration = Duration::from_secs(5);
const ROUNDS: Rhythm = Rhythm { every: INTERVAL, after_failure: Duration::from_secs(30) };
/// A node with one store has nothing to move, but its worker still responds to requests.
const IDLE: Rhythm = Rhythm::every(Duration::from_secs(24 * 3600));
/// How often a store that works is checked. Requests to a bucket cost money.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The kinds of problem.
const UNAVAILABLE: &str = "store_unavailable";
const BLOCKED: &str = "move_blocked";

/// Moves packs between the stores of a node.
#[derive(Debug)]
pub(crate) struct Mover {
    expiry: Arc<Expiry>,
    transfers: Transfers,
    /// The names of the configured stores.
    current: BTreeSet<String>,
    cold: ColdDays,
    /// Whether the cold store is suspended only until the cluster has said whether it is new.
    awaits_cluster: AtomicBool,
    progress: BTreeMap<String, Mutex<Progress>>,
}

impl Mover {
    pub(crate) async fn open(
        expiry: Arc<Expiry>,
        packs: Arc<Packs>,
        placements: Option<Arc<Placements>>,
        workers: &Workers,
    ) -> Result<Self> {
        let (storage, tiers) = (&expiry.storage, expiry.storage.store.tiers());
        // `open_store` has just read this small file.
        let known = KNOWN
            .read_blocking(&storage.env.data_dir)
            .context("failed to read `stores.json`")?
            .unwrap_or_default();
        let shared = known.current.iter().filter(|address| **address != Address::Own);
        let worker = workers
            .add_forgiving("move", "moves packs out of previous stores, and old days to the cold store");
        let transfers = Transfers {
            storage: storage.clone(),
            budget: expiry.budget.clone(),
            packs,
            placements,
            worker,
            recording: tokio::sync::Mutex::default(),
        };
        Ok(Mover {
            current: shared.map(|address| address.name(&storage.env.data_dir)).collect(),
            progress: tiers.iter().map(|tier| (tier.name().to_owned(), Mutex::default())).collect(),
            cold: ColdDays::default(),
            awaits_cluster: AtomicBool::new(false),
            transfers,
            expiry: expiry.clone(),
        })
    }

    /// What the other nodes must know.
    pub(crate) fn describe(&self) -> StoreUse {
        let store = &self.expiry.storage.store;
        let is_needed = |tier: &&Tier| {
            tier.role() == TierRole::PreviousShared && !lock(&self.progress[tier.name()]).is_copied
        };
        let previous = store.tiers().into_iter().filter(is_needed).map(|tier| tier.name().to_owned());
        let draining = self.progress.iter().filter(|(_, progress)| lock(progress).has_begun);

        StoreUse {
            draining: draining.map(|(name, _)| name.clone()).collect(),
            marked: self.expiry.storage.marked_stores(),
            needed: previous.chain(self.current.clone()).collect(),
            cold: store.cold().and_then(|tier| self.cold.describe(tier)),
        }
    }

    /// Keeps this node from using the mount point of the chunk store that the other nodes share, whatever their paths are.
    pub(crate) fn guard_chunk_store(&self, members: &Members) {
        let storage = &self.expiry.storage;
        let has_marked_stores = |record: &NodeRecord| {
            let StoreUse { needed, marked, .. } = &record.stores;

            record.has_shared_store && !needed.is_empty() && needed.is_subset(marked)
        };

        // The first node that changes `chunk_store` really has an empty one.
        let is_change = self.progress.keys().any(|name| !self.current.contains(name));
        if !is_change && members.running().any(|(_, record)| has_marked_stores(record)) {
            storage.expect_marker();
        }
        storage.guard(Place::Primary, &storage.store);
    }

    /// The last day whose packs this node has moved to the cold store.
    pub(crate) fn moved_until(&self) -> Option<Day> {
        *lock(&self.cold.moved_until)
    }

    /// Whether the cold store is on the disk of the packs, so that a move frees no space.
    pub(crate) fn moves_within_disk(&self) -> bool {
        lock(&self.transfers.budget.cold).is_some_and(|cold| cold.is_same_disk)
    }

    /// Checks the stores before the first scan, which must not take an unmounted directory for an empty one.
    pub(crate) async fn prepare(&self, config: &Config) {
        if timeout(2 * INTERVAL, self.check(config, true)).await.is_err() {
            self.expiry
                .storage
                .store
                .tiers()
                .iter()
                .for_each(|tier| tier.suspend(Some("it does not respond".to_owned())));
        }
    }

    /// Runs until the future is dropped. `config` returns the current configuration.
    pub(crate) async fn run(&self, config: impl Fn() -> Arc<Config>) {
        let Transfers { worker, storage, .. } = &self.transfers;
        let rhythm = if storage.store.tiers().is_empty() { IDLE } else { ROUNDS };
        let watch = async {
            let mut due = Instant::now();
            let mut suspect_checks: u32 = 0;
            let mut claims = self.published_claims();
            while !storage.store.tiers().is_empty() {
                sleep(INTERVAL).await;
                let has_new_claims = std::mem::replace(&mut claims, self.published_claims()) != claims;
                let is_due =
                    Instant::now() >= due || has_new_claims || self.cold.differs_from_others(&self.transfers);
                due = if is_due { Instant::now() + PROBE_INTERVAL } else { due };
                Box::pin(self.check(&config(), is_due)).await;
                suspect_checks = self.check_mount_point(suspect_checks).await;
            }
        };
        let follow_evictions = async {
            loop {
                self.transfers.budget.cold_freed.notified().await;
                worker.wake();
            }
        };
        tokio::join!(
            watch,
            follow_evictions,
            worker.keep(rhythm, || Box::pin(self.round(config(), worker.is_requested())))
        );
    }

    /// The stores and stamps that the nodes have published. They change when an operator claims the stores on any node.
    fn published_claims(&self) -> BTreeSet<String> {
        let Some(placements) = &self.transfers.placements else { return BTreeSet::new() };

        placements.members().records.values().flat_map(|record| record.stores.marked.clone()).collect()
    }

    /// Makes queries warn while the cold store may be a mount point, and until the share has been scanned. Pack sync does not
    /// find the packs whose replicas all have new disks. Takes and returns the number of such checks in a row.
    async fn check_mount_point(&self, suspect_checks: u32) -> u32 {
        /// New nodes can write their markers at the same time, and need a moment to agree.
        const SUSPECT_CHECKS_MAX: u32 = 2;

        let rebuilder = &self.expiry.rebuilder;
        let is_suspect = self.cold.may_be_mount_point(&self.transfers);
        if suspect_checks >= SUSPECT_CHECKS_MAX {
            if let Err(error) = rebuilder.require_scan().await {
                tracing::info!(
                    error = format!("{error:#}"),
                    "failed to record that the cold store needs a scan"
                );
            }
            if !is_suspect {
                rebuilder.reconciling.retry();
            }
        }

        if is_suspect { suspect_checks.saturating_add(1) } else { 0 }
    }

    /// Probes the stores that are suspended, or all.
    async fn check(&self, config: &Config, probes_all: bool) {
        let (transfers, problems) = (&self.transfers, &self.expiry.metrics.problems);
        for tier in transfers.storage.store.tiers() {
            if !probes_all && tier.available().await.is_ok() {
                continue;
            }
            let probed = Box::pin(self.probe(tier)).await;
            tier.suspend(probed.as_ref().err().map(reason));
            if probed.is_ok() && tier.role() == TierRole::Cold {
                if self.awaits_cluster.swap(false, Ordering::Relaxed) {
                    self.expiry.rebuilder.reconciling.retry();
                }

                // A store of another owner is reported as a problem, and can still be read.
                let _ = transfers.storage.owned(Place::Behind(tier)).await;
            }
            match probed {
                // The store was retired during the probe, so nothing would clear its problem.
                Err(_) if transfers.storage.store.tiers().iter().all(|other| other.name() != tier.name()) => {
                }
                Err(error) if error.is::<OwnerUnknown>() => {
                    self.awaits_cluster.store(true, Ordering::Relaxed)
                }
                Err(error) => self.report(UNAVAILABLE, tier, &error),
                // Retention may have skipped the store.
                Ok(()) if problems.clear(UNAVAILABLE, tier.name()) => {
                    self.expiry.rebuilder.reconciling.retry()
                }
                Ok(()) => {}
            }
        }
        transfers
            .storage
            .store
            .cold()
            .into_iter()
            .for_each(|tier| self.cold.advance(tier, transfers, config));
    }

    async fn probe(&self, tier: &Tier) -> Result<()> {
        let store = tier.open().await?;
        self.transfers.storage.guard(Place::Behind(tier), &store);

        match tier.role() {
            TierRole::Cold => self.cold.probe(tier, &self.transfers).await,
            _ => marker::read(&store, "@probe").await.map(drop),
        }
    }

    /// Does all the work that is possible now. A round that an operator has requested checks the stores first.
    pub(crate) async fn round(&self, config: Arc<Config>, is_requested: bool) -> Result<()> {
        let (transfers, mut outcome) = (&self.transfers, Ok(()));
        if transfers.storage.store.tiers().is_empty() {
            return Ok(());
        }
        if is_requested {
            Box::pin(self.check(&config, true)).await;
        }
        // Until then, the index may have packs that other nodes have deleted.
        if !transfers.storage.ownership.is_informed() {
            anyhow::ensure!(!is_requested, "this node {NOT_SYNCED} with the other nodes");
            return Ok(());
        }
        for tier in transfers.storage.store.tiers() {
            let (progress, rebuilder) = (&self.progress[tier.name()], &*self.expiry.rebuilder);
            let drain = Drain {
                tier,
                progress,
                transfers,
                cold: &self.cold,
                rebuilder,
                config: &config,
                current: &self.current,
            };
            let moved = match (tier.role(), tier.available().await) {
                (TierRole::Cold, Err(error)) => {
                    *lock(&transfers.budget.cold) = None;
                    Err(error.into())
                }
                (TierRole::Cold, Ok(_)) => Box::pin(self.cold.move_days(tier, transfers, &config)).await,
                _ => Box::pin(drain.run()).await,
            };
            let problems = &self.expiry.metrics.problems;
            match &moved {
                Err(_) if problems.find(UNAVAILABLE, tier.name()).is_some() => {}
                Err(error) => self.report(BLOCKED, tier, error),
                Ok(()) => {
                    for kind in [BLOCKED, UNAVAILABLE] {
                        problems.clear(kind, tier.name());
                    }
                }
            }
            outcome = outcome.and(moved);
        }
        outcome.map_err(|error| anyhow::Error::msg(summary(&error)))
    }

    fn report(&self, kind: &'static str, tier: &Tier, error: &anyhow::Error) {
        // A blocked move may be due to either store, so its error keeps the request.
        let (name, error) = (tier.name(), if kind == UNAVAILABLE { reason(error) } else { summary(error) });
        let advice = match kind {
            UNAVAILABLE => grapevine_cluster::doctor::store_advice(name),
            _ => "grapevine workers run move # after fixing the cause".to_owned(),
        };
        let (description, fix) = match tier.role() {
            TierRole::Cold => (format!("the cold store `{name}` cannot be used: {error}"), advice),
            _ => (
                format!("packs are still in the previous store `{name}`: {error}"),
                format!(
                    "{advice}; a bucket needs `[previous_s3]`; you can also copy its files to the chunk store; only if \
                     it is permanently lost, delete `stores.json` in the data directory and restart"
                ),
            ),
        };
        let problem = Problem { description: description.clone(), fix };
        if self.expiry.metrics.problems.report(kind, name, problem) {
            tracing::warn!(reason = description, "failed to move packs between stores; retrying");
        }
    }
}

/// Why a probe failed, without the layers of the HTTP client.
fn reason(error: &anyhow::Error) -> String {
    error.downcast_ref::<StoreError>().map_or_else(|| format!("{error:#}"), StoreError::reason)
}

fn summary(error: &anyhow::Error) -> String {
    match error.downcast_ref::<StoreError>() {
        Some(failed) => format!("cannot {} `{}`: {}", failed.action, failed.key, failed.reason()),
        None => format!("{error:#}"),
    }
}
