//! The stores of a node, and whether it may delete in them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::BoxFuture;
use grapevine_base::telemetry::problems::Problem;
use grapevine_ingest::ingester::packs::upload::MountGuard;
use grapevine_storage::chunk_store::{ChunkStore, StoreError, Tier, TierRole};
use tokio::time::{Instant, sleep};

use super::Storage;
use crate::packs::claims::{Claims, NotOwned, OwnerUnknown};
use crate::packs::listing;

/// The kinds of problem.
const NOT_OWNED: &str = "store_not_owned";
const EMPTY: &str = "store_empty";
/// How long a new node waits to hear which stores its cluster has marked. It can delay the start.
const RECORDS_WAIT: Duration = Duration::from_secs(5);
/// How many such waits an upload makes before it fails and is retried. A flush fails with it.
const UPLOAD_WAITS_MAX: usize = 3;
const RECORDS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One of a node's stores.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Place<'a> {
    Primary,
    Behind(&'a Tier),
}

impl MountGuard for Storage {
    /// A node that has never seen the marker of its store cannot tell a new store from a mount point, but the other nodes can.
    fn before_upload(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let unmarked = self.shared_name.as_ref().filter(|name| !self.marked_stores().contains(*name));
            let Some(name) = unmarked.filter(|_| !injected::is("uploads-before-records")) else {
                return Ok(());
            };

            let is_unknown = self.ownership.is_marked_for_others(name).is_none();
            if is_unknown && !listing::days(&self.store.primary()).await?.is_empty() {
                return Ok(());
            }

            for _ in 0..UPLOAD_WAITS_MAX {
                if self.guard_when_known(Place::Primary, &self.store).await {
                    return Ok(());
                }
            }
            Err(OwnerUnknown(name.clone()).into())
        })
    }
}

impl Storage {
    /// Makes deletions depend on the owners of the stores. `cluster` is `None` on a single node, and `shared_name` is
    /// `None` if the chunk store is in the data directory.
    pub(crate) async fn with_claims(
        mut self,
        cluster: Option<&str>,
        shared_name: Option<String>,
    ) -> Result<Self> {
        self.shared_name = shared_name;
        let names: Vec<&str> =
            self.places().into_iter().filter_map(|place| self.shared_name(place)).collect();
        if names.is_empty() {
            return Ok(self);
        }

        let is_empty = self.days().await?.is_empty();
        let claims =
            Claims::open(&self.env, self.spool.clone(), self.scans.clone(), cluster, &names, is_empty)
                .await?;
        if let Some(name) = &self.shared_name {
            claims.guard(name, &self.store, false);
        }
        Ok(Storage { claims: Some(claims), ..self })
    }

    /// The chunk store and its tiers.
    pub(crate) fn places(&self) -> Vec<Place<'_>> {
        [Place::Primary].into_iter().chain(self.store.tiers().into_iter().map(Place::Behind)).collect()
    }

    /// The name of a store, unless it is in the data directory.
    pub(crate) fn shared_name<'a>(&'a self, place: Place<'a>) -> Option<&'a str> {
        match place {
            Place::Primary => self.shared_name.as_deref(),
            Place::Behind(tier) => (tier.role() != TierRole::PreviousOwn).then(|| tier.name()),
        }
    }

    pub(crate) async fn readable(&self, place: Place<'_>) -> Result<ChunkStore> {
        match place {
            Place::Primary => Ok(self.store.primary()),
            Place::Behind(tier) => Ok(tier.available().await?),
        }
    }

    /// A store, if this node may delete in it.
    pub(crate) async fn owned(&self, place: Place<'_>) -> Result<ChunkStore> {
        let store = self.readable(place).await?;
        let Some((claims, name)) = self.claims.as_ref().zip(self.shared_name(place)) else {
            return Ok(store);
        };

        let checked = claims.check(name, &store, &|name| self.ownership.is_marked_for_others(name)).await;
        self.report(name, checked.as_ref().err());
        checked.map(|()| store)
    }

    /// Fails unless this node may delete in the chunk store.
    pub(crate) async fn check_owner(&self) -> Result<()> {
        self.owned(Place::Primary).await.map(drop)
    }

    /// Keeps this node from using the mount point of a store in which any node has seen a marker.
    pub(crate) fn guard(&self, place: Place<'_>, store: &ChunkStore) {
        if let Some((claims, name)) = self.claims.as_ref().zip(self.shared_name(place)) {
            claims.guard(name, store, self.ownership.is_marked_for_others(name) == Some(true));
        }
    }

    /// Like [`Self::guard`], after a short wait for the records of the other nodes, which can arrive later than the ring.
    /// Returns whether they have arrived.
    pub(crate) async fn guard_when_known(&self, place: Place<'_>, store: &ChunkStore) -> bool {
        let deadline = Instant::now() + RECORDS_WAIT;
        let is_known =
            || self.shared_name(place).is_none_or(|name| self.ownership.is_marked_for_others(name).is_some());
        while !is_known() && Instant::now() < deadline {
            sleep(RECORDS_POLL_INTERVAL).await;
        }

        self.guard(place, store);
        is_known()
    }

    /// Makes the chunk store unavailable while it is empty, unless it is in the data directory.
    pub(crate) fn expect_marker(&self) {
        if let Some((claims, name)) = self.claims.as_ref().zip(self.shared_name.as_deref()) {
            claims.guard(name, &self.store, true);
        }
    }

    /// Makes this node or its cluster the owner of all its stores, and returns their names.
    pub(crate) async fn claim_stores(&self) -> Result<Vec<&str>> {
        let Some(claims) = &self.claims else { return Ok(Vec::new()) };
        let mut stores = Vec::new();
        for place in self.places() {
            let Some(name) = self.shared_name(place) else { continue };
            let store = match place {
                Place::Primary => self.store.primary(),
                Place::Behind(tier) => tier.open().await?,
            };
            stores.push((name, store));
        }

        claims.take_over(&stores).await?;
        stores.iter().for_each(|(name, _)| self.report(name, None));
        Ok(stores.into_iter().map(|(name, _)| name).collect())
    }

    /// The names of the stores in which this node has seen a marker, and the stamps of its cluster.
    pub(crate) fn marked_stores(&self) -> BTreeSet<String> {
        self.claims.as_ref().map(Claims::marked).unwrap_or_default()
    }

    /// Keeps the cluster's stamps when their nodes are gone. `published` has the [`Self::marked_stores`] of all nodes.
    pub(crate) async fn adopt_stamps(&self, published: BTreeSet<String>) {
        if let Some(claims) = &self.claims
            && let Err(error) = claims.adopt_stamps(published).await
        {
            tracing::debug!(
                error = format!("{error:#}"),
                "failed to record the stamps of another node; retrying"
            );
        }
    }

    /// Updates the problems of a store from the result of its check.
    pub(crate) fn report(&self, name: &str, error: Option<&anyhow::Error>) {
        let problems = &self.metrics.problems;
        let Some(error) = error else {
            problems.clear(NOT_OWNED, name);
            if problems.clear(EMPTY, name) {
                self.scans.on_changed(name);
            }
            return;
        };

        let (kind, description, fix) = if error.is::<NotOwned>() {
            (
                NOT_OWNED,
                error.to_string(),
                "grapevine config | grep store # a copy needs its own stores; only if the owner is gone",
            )
        } else if error.downcast_ref().is_some_and(StoreError::is_empty_store) {
            (
                EMPTY,
                format!("the store `{name}` is empty, so it seems not to be mounted"),
                "sudo mount -a # only if the data of the store is lost",
            )
        } else {
            return;
        };
        problems.report(kind, name, Problem { description, fix: format!("{fix}: grapevine store claim") });
    }
}
