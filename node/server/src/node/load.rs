//! Measures how much data this node holds, for its status report to other nodes.

use futures_util::future::BoxFuture;
use grapevine_base::config::sections::server::ChunkStore;
use grapevine_base::disk::Usage;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::{Grows, Growth};
use grapevine_cluster::reporting::status::{Holds, Load, Transfer};
use grapevine_storage::index::{Day, Index, IndexError};

use super::Node;
use crate::compactor::disk_eviction::sizes;

impl Holds for Node {
    fn load(&self) -> BoxFuture<'_, anyhow::Result<Load>> {
        Box::pin(async {
            let (index, dir, exec) = (self.index.clone(), self.env.data_dir.clone(), self.env.exec.clone());
            let kept = self.env.exec.run(Lane::Disk, move || {
                let load = packs(&index)?;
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
            let (config, index, exec) = (self.in_effect(), self.index.clone(), self.env.exec.clone());
            let found = self.env.exec.run(Lane::Disk, move || {
                let room = match config.chunk_store()? {
                    ChunkStore::S3 { .. } => None,
                    ChunkStore::Directory(folder) => {
                        let usage = Usage::of(&exec, &folder, 0)?;
                        let full = usage.total / 100 * u64::from(config.disk.refuse_percent);
                        Some(full.saturating_sub(usage.used))
                    }
                };
                anyhow::Ok((room, sizes(&index)?))
            });
            let (room, sizes) = found.await?;
            let today = Day::of(self.env.clock.now());
            Ok(Growth::new(room, &sizes, today, self.limits.everyone()))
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

fn packs(index: &Index) -> Result<Load, IndexError> {
    let mut load = Load::default();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        let overview = open.overview()?;
        load.packs += overview.packs;
        load.pack_lines += overview.entries;
        load.pack_bytes += overview.pack_bytes;
    }
    Ok(load)
}
