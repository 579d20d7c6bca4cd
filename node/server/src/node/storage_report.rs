//! Serves `STORAGE_REPORT` for this node, and collects the reports of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::workers::Workers;
use grapevine_cluster::Cluster;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_storage::index::{Day, Index, IndexError};
use grapevine_storage::stream::StreamId;

use crate::replication::Replication;
use crate::replication::rebalance::status::Reporter;
use crate::replication::storage_report::{
    LargestStream, StorageReport, StorageReports, WITH_STREAM, of_peers,
};

/// The number of days in which the largest stream is sought. Every chunk record of those days is read.
const RECENT_DAYS: usize = 3;

/// Describes the packs on this node's disk.
pub(crate) struct StorageReporter {
    pub(super) env: Env,
    pub(super) index: Arc<Index>,
    pub(super) workers: Arc<Workers>,
    pub(super) replication: Arc<Replication>,
    pub(super) rebalance: Arc<Reporter>,
}

impl StorageReporter {
    /// The reports of this node and of all nodes that respond.
    pub(crate) async fn collect(&self, cluster: &Cluster, with_stream: bool) -> StorageReports {
        let (mut reports, own) = tokio::join!(of_peers(cluster, with_stream), self.report(with_stream));
        reports.extend(own.ok().map(|own| (cluster.me().to_string(), own)));
        reports
    }

    async fn report(&self, with_stream: bool) -> Result<StorageReport> {
        let sync = self.workers.get("learn").map(|worker| worker.report()).unwrap_or_default();
        let mut report = StorageReport {
            synced: self.replication.synced_ranges().arcs(),
            rebalance: self.rebalance.status(),
            fetched_bytes: sync.bytes,
            largest_stream: None,
            has_whole_share: self.replication.has_whole_share(),
            room: self.replication.room_for_copies().await.ok(),
        };
        if with_stream && self.replication.placement().has_several_replica_sets() {
            let (index, today) = (self.index.clone(), Day::of(self.env.clock.now()));
            report.largest_stream =
                self.env.exec.run(Lane::Disk, move || largest_stream(&index, today)).await?;
        }
        Ok(report)
    }
}

fn largest_stream(index: &Index, today: Day) -> Result<Option<LargestStream>, IndexError> {
    let mut sizes: BTreeMap<(String, StreamId), (u64, Day)> = BTreeMap::new();
    for day in index.days()?.into_iter().rev().filter(|day| *day <= today).take(RECENT_DAYS) {
        let Some(open) = index.day(day)? else { continue };
        open.read(|snapshot| {
            for (id, record) in snapshot.packs()? {
                for (stream, bytes) in snapshot.contents(id)? {
                    sizes.entry((record.tenant.clone(), stream)).or_insert((0, day)).0 += bytes;
                }
            }
            Ok(())
        })?;
    }
    let total: u64 = sizes.values().map(|(bytes, _)| bytes).sum();
    let Some(((tenant, id), (bytes, day))) = sizes.into_iter().max_by_key(|(_, size)| *size) else {
        return Ok(None);
    };
    let Some(open) = index.day(day)? else { return Ok(None) };
    let (stream, percent) = (open.read(|snapshot| snapshot.stream(&tenant, id))?, 100 * bytes / total.max(1));
    Ok(stream.map(|stream| LargestStream { tenant, labels: stream.labels.to_string(), bytes, percent }))
}

impl Handler for StorageReporter {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let report = self.report(request.body == WITH_STREAM).await;
            let json = report.and_then(|report| Ok(serde_json::to_vec(&report)?));
            let json = json.map_err(|error| Refusal::new(RefusalCode::Failed, format!("{error:#}")))?;
            Ok(reply.send(Bytes::from(json)).await?)
        })
    }
}
