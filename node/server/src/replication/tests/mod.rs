//! Tests of replication, with three nodes in one process that use real sockets and share a chunk store.

mod batches;
mod dashboards;
mod deletes;
mod digests;
mod flush;
mod fresh;
mod handoff;
mod heard;
mod lost;
mod old_nodes;
mod overhead;
mod overload;
mod policy;
mod rates;
mod rebalance;
mod restricted;
mod resumed;
mod rules;
mod searches;
mod sessions;
mod stores;
mod strict;
mod tails;
mod warnings;

use std::time::Duration;

use grapevine_cluster::node_state;
use grapevine_gossip::membership::State;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_ingest::push::request::{Context, Endpoint, Headers, accept};
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::push_id::PushId;
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use crate::node::Node;
use crate::testbed::{SECOND, Testbed};

/// 2026-11-26, noon.
pub(crate) const NOW: i64 = 1_795_694_400 * SECOND;
/// The timeout of every wait.
const SOON: Duration = Duration::from_secs(60);
const STREAMS: usize = 12;

pub(crate) struct Trio {
    nodes: Vec<Option<Testbed>>,
    store: TempDir,
    /// The settings with which another node joins this cluster.
    joining: Vec<(String, String)>,
}

impl Trio {
    /// Starts a cluster of three nodes, with a shared chunk store or one for each node.
    pub(crate) async fn new(shared: bool) -> Self {
        Self::with(shared, &[]).await
    }

    /// Like `new`, with additional settings.
    async fn with(shared: bool, settings: &[(&str, &str)]) -> Self {
        let store = tempfile::tempdir().unwrap();
        let mut flags = vec![("cluster.peer_listen".to_owned(), "127.0.0.1:0".to_owned())];
        flags.extend(settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        if shared {
            flags.push(("chunk_store".to_owned(), format!("file://{}", store.path().display())));
        }
        let founder = tempfile::tempdir().unwrap();
        let key = node_state::found(founder.path()).unwrap().expose();
        let named = |flags: &[(String, String)], n: usize| {
            [flags, &[("cluster.name".to_owned(), format!("n{n}"))]].concat()
        };
        let first = Testbed::open(founder, NOW, named(&flags, 0)).await;
        let address = first.node.cluster.as_ref().unwrap().address();
        flags.push(("cluster.join".to_owned(), format!("{key}@{address}")));
        let mut nodes = vec![Some(first)];
        for n in 1..3 {
            nodes.push(Some(Testbed::open(tempfile::tempdir().unwrap(), NOW, named(&flags, n)).await));
        }
        let trio = Trio { nodes, store, joining: flags };
        trio.until_active(3).await;
        trio
    }

    async fn until_active(&self, members: usize) {
        self.until("all members are active", |node| {
            let placement = node.replication.as_ref().unwrap().placement();
            let active =
                |peer: &&grapevine_gossip::membership::Peer| peer.live && peer.profile.state == State::Active;
            placement.view().peers().values().filter(active).count() == members
        })
        .await;
    }

    /// Adds a node to the cluster.
    async fn join(&mut self) -> usize {
        self.join_at(NOW).await
    }

    async fn join_at(&mut self, now: i64) -> usize {
        let n = self.begin_join(now).await;
        self.until_active(n + 1).await;
        n
    }

    /// Starts a new node, without waiting until it is active.
    async fn begin_join(&mut self, now: i64) -> usize {
        let n = self.nodes.len();
        let name = ("cluster.name".to_owned(), format!("n{n}"));
        let flags = self.joining.iter().cloned().chain([name]).collect();
        self.nodes.push(Some(Testbed::open(tempfile::tempdir().unwrap(), now, flags).await));
        n
    }

    pub(crate) fn bed(&self, n: usize) -> &Testbed {
        self.nodes[n].as_ref().unwrap()
    }

    /// Waits until a condition is true on every running node.
    async fn until(&self, what: &str, holds: impl Fn(&Node) -> bool) {
        let waiting = async {
            for bed in self.nodes.iter().flatten() {
                while !holds(&bed.node) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        };
        if timeout(SOON, waiting).await.is_err() {
            let held: Vec<_> =
                self.nodes.iter().flatten().map(|bed| (in_heads(&bed.node), in_packs(&bed.node))).collect();
            panic!("not in time: {what}; entries in heads and packs: {held:?}");
        }
    }

    /// Pushes one line to each stream through a node.
    pub(crate) async fn push(&self, n: usize, round: i64) {
        for stream in 0..STREAMS {
            let name = format!("s{stream}");
            let line = format!("line {round} of {stream}");
            self.bed(n).push(&[(&[("app", &name)], NOW + round, line, Vec::new())]).await;
        }
    }

    /// Pushes a line to one node as if all others had failed, so that only its WAL and heads have it.
    async fn push_to_one(&self, n: usize, number: i64) {
        self.push_line(n, number, "s1", &format!("only {n}")).await;
    }

    /// Like `push_to_one`, with a given line and stream.
    async fn push_line(&self, n: usize, number: i64, app: &str, line: &str) {
        let node = &self.bed(n).node;
        let batch = batch(node, number, app, line);
        let push = PushId { origin: 7, sequence: number as u64 };
        node.ingester.push("fake".into(), Some(push), batch).await.unwrap();
    }

    pub(crate) async fn stop(&mut self, n: usize) -> (TempDir, Vec<(String, String)>) {
        self.nodes[n].take().unwrap().stop().await
    }

    async fn start(&mut self, n: usize, left: (TempDir, Vec<(String, String)>)) {
        self.start_at(NOW, n, left).await;
    }

    async fn start_at(&mut self, now: i64, n: usize, (dir, flags): (TempDir, Vec<(String, String)>)) {
        self.nodes[n] = Some(Testbed::open(dir, now, flags).await);
    }
}

/// A decoded push of one line.
fn batch(node: &Node, number: i64, app: &str, line: &str) -> PushBatch {
    let values = serde_json::json!([[(NOW + 10 + number).to_string(), line]]);
    let body = serde_json::json!({"streams": [{"stream": {"app": app}, "values": values}]});
    let (limits, cache) = (node.limits.of("fake"), StreamCache::default());
    let context = Context { tenant: "fake", limits, cache: &cache, now: NOW };
    let headers =
        Headers { content_type: Some("application/json"), content_encoding: None, backfill_shard: None };
    let (batch, _) = accept(Endpoint::Loki, headers, &body.to_string().into(), &context).unwrap();
    batch
}

fn in_heads(node: &Node) -> u64 {
    let extents = node.ingester.heads().all().into_iter().flat_map(|(_, head)| head.extents());
    extents.flatten().map(|block| block.entries).sum()
}

/// The number of entries in the node's indexed packs.
fn in_packs(node: &Node) -> u64 {
    let Some(day) = node.index.day(Day::of(NOW)).unwrap() else { return 0 };
    day.read(|snapshot| {
        let mut entries = 0;
        for stream in snapshot.select("fake", &[], TimeRange::ALL, 1000)? {
            let chunks = snapshot.chunks_of("fake", stream.id, TimeRange::ALL)?;
            entries += chunks
                .iter()
                .flat_map(|chunk| &chunk.blocks)
                .map(|block| u64::from(block.entries))
                .sum::<u64>();
        }
        Ok(entries)
    })
    .unwrap()
}

/// The number of packs in a chunk store directory.
fn stored(dir: &std::path::Path) -> usize {
    let mut count = 0;
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => count += stored(&path),
            path => count += usize::from(path.extension().is_some_and(|ending| ending == "gz")),
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_replica_stores_a_push_once_and_one_flushes_it_for_all() {
    let trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.push(1, 2).await;
    let all = 2 * STREAMS as u64;
    trio.until("each node holds all lines", |node| in_heads(node) == all).await;
    let mut packed_by = 0;
    for n in 0..3 {
        trio.bed(n).flush().await;
        packed_by += usize::from(trio.bed(n).node.metrics.packs_written.get() > 0);
    }
    assert!(packed_by > 1, "each node packs the streams of which it is the primary");
    trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    trio.until("each index knows all lines, once", |node| in_packs(node) == all).await;
    assert_eq!(stored(trio.store.path()), packed_by, "a pack is stored once, whoever holds its streams");
    trio.until("nothing is owed", |node| node.metrics.replica_deficit.get() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_replica_is_repaired_from_heads_and_packs() {
    let mut trio = Trio::new(true).await;
    trio.push(0, 1).await;
    let left = trio.stop(2).await;
    trio.push(0, 2).await;
    for n in 0..2 {
        trio.bed(n).flush().await;
    }
    trio.push(1, 3).await;

    // A repeated announcement could arrive before the pack sync, and is not limited by its rate.
    for n in 0..2 {
        let pending = &trio.bed(n).node.replication.as_ref().unwrap().pack_sync.announcing;
        for ((day, pack), _) in pending.due(Instant::now() + Duration::from_hours(1)) {
            pending.forget(day, pack);
        }
    }

    trio.start(2, left).await;
    let all = 3 * STREAMS as u64;
    trio.until("each node knows every line", |node| in_heads(node) + in_packs(node) >= all).await;
    let moved = |worker: &str| {
        let report = |n: usize| trio.bed(n).node.workers.get(worker).unwrap().report();
        let reports: Vec<_> = (0..3).map(report).collect();
        assert!(reports.iter().all(|report| report.bytes_per_s == Some(64 << 20)), "{reports:?}");
        reports.iter().map(|report| report.bytes).sum::<u64>()
    };
    trio.until("resent pushes and read packs count for their rates", |_| {
        moved("repair") > 0 && moved("learn") > 0
    })
    .await;
    for n in 0..3 {
        trio.bed(n).flush().await;
    }
    trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    // Entries are stored twice if a replica flushed before it received the other nodes' announcements. Queries
    // deduplicate them, and compaction merges them later.
    trio.until("each index knows all lines", |node| in_packs(node) >= all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_survivor_accepts_pushes_and_repairs_the_others_when_they_return() {
    let mut trio = Trio::new(true).await;
    let left = [trio.stop(1).await, trio.stop(2).await];
    let began = Instant::now();
    trio.push(0, 1).await;
    assert!(began.elapsed() < SOON);
    for (n, left) in (1..).zip(left) {
        trio.start(n, left).await;
    }
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    // The metrics are updated only after the response has arrived.
    let survivor = &trio.bed(0).node.metrics;
    let is_shown = |bytes: u64| {
        bytes > 0 && survivor.text().contains(&format!("grapevine_repaired_bytes_total {bytes}"))
    };
    trio.until("the survivor shows the bytes that it brought", |_| is_shown(survivor.repaired_bytes.get()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_with_separate_stores_each_keep_the_packs() {
    let trio = Trio::new(false).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    for n in 0..3 {
        trio.bed(n).flush().await;
    }
    trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    trio.until("each index knows all lines, once", |node| in_packs(node) == STREAMS as u64).await;
    trio.until("each store has all packs", |node| {
        let packs = node.index.day(Day::of(NOW)).unwrap().unwrap().read(|snapshot| snapshot.packs()).unwrap();
        packs.iter().all(|(_, record)| node.store.local_path(&record.object_key).unwrap().is_file())
    })
    .await;
    for bed in trio.nodes.iter().flatten() {
        let learn = bed.node.workers.get("learn").unwrap().report();
        let fetched = bed.node.metrics.fetched_bytes.get();
        assert!(fetched > 0 && learn.bytes >= fetched, "{fetched} bytes were fetched: {learn:?}");
        assert!(learn.bytes_per_s.is_some(), "as fast as it goes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_on_any_node_finds_data_that_only_one_replica_has() {
    let trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    for n in 0..3 {
        trio.push_to_one(n, n as i64).await;
        let asked = trio.bed((n + 1) % 3);
        let lines = asked.lines(r#"{app="s1"}"#, NOW, NOW + SECOND).await;
        assert!(lines.contains(&format!("only {n}")), "{lines:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_compacts_small_packs_and_the_others_apply_the_result() {
    let trio = Trio::new(true).await;
    for round in 1..=2 {
        trio.push(0, round).await;
        trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
        trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
        trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    }
    let all = 2 * STREAMS as u64;
    trio.until("each index knows all lines, once", |node| in_packs(node) == all).await;
    let before = packs(&trio.bed(0).node);
    for bed in trio.nodes.iter().flatten() {
        bed.set_clock(NOW + 3 * 86_400 * SECOND);
    }
    for n in 0..3 {
        trio.bed(n).node.compactor.compact().await.unwrap();
        trio.bed(n).flush().await;
    }
    let merged: u64 = trio.nodes.iter().flatten().map(|bed| bed.node.metrics.packs_merged.get()).sum();
    assert!((2..=before.len() as u64).contains(&merged), "{merged} of {before:?}: no pack is merged by two");
    trio.until("each node knows the merged packs alone", |node| {
        packs(node).len() < before.len() && packs(node) == packs(&trio.bed(0).node)
    })
    .await;
    trio.until("each index still knows all lines, once", |node| in_packs(node) == all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_node_takes_over_its_part_of_index_and_heads_without_moving_packs() {
    const MANY: usize = 400;
    let mut trio =
        Trio::with(true, &[("cluster.replication_factor", "1"), ("cluster.write_acks", "1")]).await;
    let push = async |trio: &Trio, round: i64| {
        let names: Vec<String> = (0..MANY).map(|stream| format!("s{stream}")).collect();
        let labels: Vec<_> = names.iter().map(|name| [("app", name.as_str())]).collect();
        let entries: Vec<_> =
            labels.iter().map(|labels| (&labels[..], NOW + round, "text".to_owned(), Vec::new())).collect();
        trio.bed(0).push(&entries).await;
    };
    push(&trio, 1).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    push(&trio, 2).await;
    let before = stored(trio.store.path());
    let joiner = trio.join().await;
    // With three nodes before the join, the limit is a third of all entries, plus 10% for an uneven ring.
    let most = (MANY as f64 * 1.1 / 3.0) as u64;
    let part = in_packs(&trio.bed(joiner).node);
    assert!((MANY as u64 / 8..=most).contains(&part), "{part} streams of {MANY} are the joiner's");
    trio.until("others have let go of what became the joiner's", |node| {
        let heads = node.ingester.heads().all();
        let placement = node.replication.as_ref().unwrap().placement();
        heads.iter().all(|(key, head)| head.pushes().is_empty() || placement.owns(placement.me(), key.id))
    })
    .await;
    assert_eq!(in_heads(&trio.bed(joiner).node), part, "of each of its streams a line in a head");
    assert_eq!(stored(trio.store.path()), before);
    let fetched: u64 = trio.nodes.iter().flatten().map(|bed| bed.node.metrics.fetched_bytes.get()).sum();
    assert_eq!(fetched, 0);
}

/// Three nodes with a replication factor of 2, and packs in which all streams but one expire after a day.
async fn mostly_expired() -> Trio {
    let rules = r#"[{ selector = '{app!="s1"}', priority = 1, period = "1d" }]"#;
    let keys = [
        ("limits.retention_stream", rules),
        ("limits.reject_old_samples", "false"),
        ("housekeeping.delete_after", "0"),
        // With more nodes than replicas, no index has all streams of every pack.
        ("cluster.replication_factor", "2"),
    ];
    let trio = Trio::with(true, &keys).await;
    trio.push(0, 1).await;
    trio.until("enough nodes hold all lines", |node| in_heads(node) > 0).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    let before = stored(trio.store.path());
    assert!(before > 1, "{before} packs");
    trio
}

/// Runs the compactor on these nodes three days later. Of the packs whose primary they are, only the one with the
/// unexpired line remains.
async fn run_compactor(trio: &Trio, members: std::ops::Range<usize>) {
    for bed in trio.nodes.iter().flatten() {
        bed.set_clock(NOW + 3 * 86_400 * SECOND);
    }
    for n in members.clone() {
        trio.bed(n).node.compactor.expire().await.unwrap();
        trio.bed(n).node.compactor.compact().await.unwrap();
        trio.bed(n).flush().await;
        trio.bed(n).node.compactor.expire().await.unwrap();
    }
    assert_eq!(stored(trio.store.path()), 1, "one pack holds what has not expired");
    let merged = trio.nodes.iter().flatten().map(|bed| bed.node.metrics.packs_merged.get());
    assert_eq!(merged.sum::<u64>(), 1, "one was written anew, by one member, once");
    for n in members {
        let lines = trio.bed(n).lines(r#"{app=~".+"}"#, NOW, NOW + SECOND).await;
        assert_eq!(lines, ["line 1 of 1"], "asked of node {n}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mostly_expired_pack_is_rewritten_and_a_fully_expired_one_is_marked_for_deletion() {
    run_compactor(&mostly_expired().await, 0..3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_successor_of_a_decommissioned_node_applies_retention_to_its_packs() {
    let mut trio = mostly_expired().await;
    let leaver = trio.bed(2).node.replication.clone().unwrap();
    leaver.hand_over(SOON, |_| {}).await.unwrap();
    drop(leaver);
    trio.stop(2).await;
    run_compactor(&trio, 0..2).await;
}

fn packs(node: &Node) -> Vec<grapevine_storage::index::PackId> {
    let day = node.index.day(Day::of(NOW)).unwrap().unwrap();
    day.read(|snapshot| snapshot.packs()).unwrap().into_iter().map(|(id, _)| id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decommissioning_a_node_loses_no_data() {
    let mut trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    // Only the leaving node has these entries.
    trio.push_to_one(2, 0).await;
    let mut told = Vec::new();
    let leaver = trio.bed(2).node.replication.clone().unwrap();
    leaver.hand_over(SOON, |how_far| told.push(how_far.to_owned())).await.unwrap();
    assert_eq!(told.last().unwrap(), "left the cluster");
    for n in 0..2 {
        let view = trio.bed(n).node.cluster.as_ref().unwrap().view();
        let state = view.peer(leaver.placement().me()).unwrap().profile.state;
        assert_eq!(state, State::Left, "node {n} has heard of it");
    }
    assert_eq!(in_heads(&trio.bed(2).node), 0, "it kept what it was to hand over");
    drop(leaver);
    trio.stop(2).await;
    let all = STREAMS as u64 + 1;
    trio.until("both others have every line", |node| in_heads(node) + in_packs(node) == all).await;
    for n in 0..2 {
        let lines = trio.bed(n).lines(r#"{app=~".+"}"#, NOW, NOW + SECOND).await;
        assert_eq!(lines.len() as u64, all, "{lines:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handoff_that_times_out_reports_and_keeps_the_remaining_data() {
    let trio = Trio::new(true).await;
    // The other nodes stop serving requests, so none can take over.
    (0..2).for_each(|n| trio.bed(n).node.cluster.as_ref().unwrap().methods().clear());
    trio.push_to_one(2, 0).await;
    let leaver = trio.bed(2).node.replication.as_ref().unwrap();
    let error = leaver.hand_over(Duration::from_secs(1), |_| {}).await.unwrap_err().to_string();
    assert!(
        error.contains("decommission did not finish within 1s: ") && error.contains("waiting for"),
        "{error}"
    );
    let node = &trio.bed(2).node;
    assert_eq!(in_heads(node) + in_packs(node), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_gains_ranges_reindexes_partly_indexed_packs() {
    let mut trio = Trio::with(true, &[("cluster.replication_factor", "2")]).await;
    trio.push(0, 1).await;
    trio.until("each push is with its owners", |node| node.metrics.replica_deficit.get() == 0).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("nothing is left in heads", |node| in_heads(node) == 0).await;
    let all = STREAMS as u64;
    let known: u64 = trio.nodes.iter().flatten().map(|bed| in_packs(&bed.node)).sum();
    assert_eq!(known, 2 * all, "each stream is known to its two owners and nobody else");
    let leaver = trio.bed(2).node.replication.clone().unwrap();
    leaver.hand_over(SOON, |_| {}).await.unwrap();
    drop(leaver);
    trio.stop(2).await;
    for n in 0..2 {
        assert_eq!(in_packs(&trio.bed(n).node), all, "node {n} owns all streams now");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_cannot_leave() {
    let mut trio = Trio::new(true).await;
    trio.stop(1).await;
    trio.stop(2).await;
    trio.until("it is alone", |node| {
        node.replication.as_ref().unwrap().placement().live_peers().count() == 0
    })
    .await;
    let error = trio.bed(0).node.replication.as_ref().unwrap().hand_over(SOON, |_| {}).await.unwrap_err();
    assert!(error.to_string().contains("there is no other active node"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_fragments_of_a_push_are_stored_once() {
    let trio = Trio::new(true).await;
    let node = &trio.bed(0).node;
    let part = |streams: [u8; 2]| {
        let stream =
            |n| serde_json::json!({"stream": {"app": format!("s{n}")}, "values": [[NOW.to_string(), "x"]]});
        let body = serde_json::json!({"streams": streams.map(stream)});
        let (limits, cache) = (node.limits.of("fake"), StreamCache::default());
        let context = Context { tenant: "fake", limits, cache: &cache, now: NOW };
        let headers =
            Headers { content_type: Some("application/json"), content_encoding: None, backfill_shard: None };
        let (batch, _) = accept(Endpoint::Loki, headers, &body.to_string().into(), &context).unwrap();
        let push = PushId { origin: 8, sequence: 1 };
        let payload = batch.encode_streams(|_| true).to_vec();
        let part = super::message::Replicate { push, tenant: "fake".to_owned(), whole_by: None };
        part.encode(&[&payload]).unwrap()
    };
    let replication = node.replication.as_ref().unwrap();
    for streams in [[1, 2], [2, 3], [1, 3]] {
        replication.write_coordinator.replica_writer.take(&part(streams)).await.unwrap();
    }
    assert_eq!(in_heads(node), 3);
}
