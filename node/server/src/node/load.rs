//! Measures how much data this node holds, for its status report to other nodes.

use std::time::Duration;

use futures_util::future::BoxFuture;
use grapevine_base::disk::Usage;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::{ColdStore, Grows, Growth};
use grapevine_cluster::reporting::status::{Holds, Load, Transfer};
use grapevine_storage::index::{Day, Index, IndexError};
use tokio::time::timeout;

use super::Node;
use crate::packs::footprint::{self, Footprint};
use crate::packs::listing;

/// How long `grapevine capacity` waits for the listing of the cold store.
const LISTING_TIMEOUT: Duration = Duration::from_secs(15);

impl Holds for Node {
    fn load(&self) -> BoxFuture<'_, anyhow::Result<Load>> {
        Box::pin(async {
            let (index, dir, exec) = (self.index.clone(), self.env.data_dir.clone(), self.env.exec.clone());
            let moved_until = self.mover.moved_until();
            let kept = self.env.exec.run(Lane::Disk, move || {
                let load = packs(&index, moved_until)?;
                let usage = Usage::of(&exec, &dir, 0)?;
                anyhow::Ok(Load { disk_used: usage.used, disk_total: usage.total, ..load })
            });
            let mut load = Load { transfer: self.transfer(), ..kept.await? };
            for (_, head) in self.ingester.heads().all() {
                let size = head.size();
                load.head_streams += 1;
                load.head_bytes += size.open_bytes + size.sealed_bytes;
            }
            Ok(load)
        })
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }
}

impl Grows for Node {
    fn growth(&self) -> BoxFuture<'_, anyhow::Result<Growth>> {
        Box::pin(async {
            let exec = self.env.exec.clone();
            let limit = self.in_effect().disk.refuse_percent;
            let free = self.store.examine(move |root| Footprint::free(&exec, root, limit)).await?;

            // A simulated disk counts only packs.
            let has_index = self.config.server.chunk_store.is_empty() && !self.env.exec.is_inline();
            let index_dir = has_index.then(|| self.env.data_dir.join("index"));
            let index = self.index.clone();
            let mut days = self
                .env
                .exec
                .run(Lane::Disk, move || footprint::of_days(&index, index_dir.as_deref()))
                .await?;
            let cold = self.store.cold().filter(|_| !self.mover.moves_within_disk());
            let moved_until = self.mover.moved_until().filter(|_| cold.is_some());
            days.retain(|(day, _)| Some(*day) > moved_until);

            let room = free.map(|free| free.room_for(&days));
            let sizes: Vec<(Day, u64)> =
                days.iter().map(|(day, footprint)| (*day, footprint.bytes)).collect();
            let today = Day::of(self.env.clock.now());
            let growth = Growth::new(room, &sizes, today, self.limits.everyone());
            let days = self.in_effect().cold.after.0.as_secs() / 86_400 + 1;
            let local_days = cold.and(u32::try_from(days).ok());
            // Days move earlier if the disk fills.
            let unmoved_days =
                moved_until.and_then(|day| u32::try_from(today.0.saturating_sub(day.0) - 1).ok());
            let moves_early: bool =
                unmoved_days.zip(local_days).is_some_and(|(unmoved, local)| unmoved + 1 < local);

            let kept = [
                growth.kept,
                local_days,
                unmoved_days.filter(|_| moves_early),
                self.compactor.days_kept_by_eviction(),
            ];
            Ok(Growth { kept: kept.into_iter().flatten().min(), ..growth })
        })
    }

    fn cold_store(&self) -> BoxFuture<'_, Option<ColdStore>> {
        Box::pin(async {
            let tier = self.store.cold()?;
            let sizes = async { listing::sizes(&tier.available().await?).await };
            let sizes = timeout(LISTING_TIMEOUT, sizes).await.ok().and_then(Result::ok);
            let bytes = sizes.map(|sizes| sizes.values().sum::<u64>());
            Some(ColdStore { name: tier.name().to_owned(), bytes })
        })
    }
}

impl Node {
    fn transfer(&self) -> Transfer {
        let [learn, repair] = ["learn", "repair"]
            .map(|name| self.workers.get(name).map(|worker| worker.report()).unwrap_or_default());
        // A round can end without the packs that other nodes are still splitting.
        let is_waiting = self.rebalancer.as_ref().is_some_and(|own| !own.reporter.status().is_synced);
        Transfer {
            learnt: learn.done,
            to_learn: learn.total.max(learn.done + u64::from(is_waiting)),
            lacking: u64::try_from(self.metrics.replica_deficit.get()).unwrap_or_default(),
            bytes: learn.bytes + repair.bytes,
        }
    }
}

/// Counts the packs of the days that have not moved to the cold store.
fn packs(index: &Index, moved_until: Option<Day>) -> Result<Load, IndexError> {
    let mut load = Load::default();
    for day in index.days()?.into_iter().filter(|day| Some(*day) > moved_until) {
        let Some(open) = index.day(day)? else { continue };
        let overview = open.overview()?;
        load.packs += overview.packs;
        load.pack_lines += overview.entries;
        load.pack_bytes += overview.pack_bytes;
    }
    Ok(load)
}
