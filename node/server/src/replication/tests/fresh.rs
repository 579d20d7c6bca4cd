//! Tests that read repair fetches a missing push, even if the push has moved since it was listed.

use std::net::SocketAddr;
use std::sync::Arc;

use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods::{ALIVE, UNCONFIRMED_TIMED};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::push::batch::PushBatch;
use grapevine_querier::frontend::standby::Standby;
use grapevine_querier::read_repair::{
    FETCHED_MAX, Moment, ReadRepair, Readers, Unconfirmed, UnconfirmedItem,
};
use grapevine_querier::shard_assignment::ShardAssigner;
use grapevine_storage::index::TimeRange;
use grapevine_storage::push_id::PushId;
use tokio::time::Instant;

use super::{NOW, SOON, STREAMS, Trio, in_heads, in_packs};
use crate::replication::anti_entropy::StoredAt;
use crate::replication::read_repair::{ClusterReadRepair, UnconfirmedHandler};
use crate::replication::write::replica::IncomingPush;
use crate::testbed::SECOND;

/// What a node has collected for a query, with the texts of the warnings.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedSet {
    pub(super) unconfirmed: Vec<Unconfirmed>,
    pub(super) warnings: Vec<String>,
}

/// Shorthands for queries of all times.
impl ClusterReadRepair {
    pub(super) async fn list(&self, readers: Readers<'_>, deadline: Instant) -> Option<UnconfirmedSet> {
        let (unconfirmed, warnings) =
            self.collect_unconfirmed(&["fake".into()], TimeRange::ALL, readers, deadline).await?;

        Some(UnconfirmedSet { unconfirmed, warnings: warnings.into_texts() })
    }

    pub(super) async fn catch_up(
        &self,
        shard: &TokenRangeSet,
        items: &[Unconfirmed],
        deadline: Instant,
    ) -> Vec<String> {
        self.catch_up_within(shard, TimeRange::ALL, items, deadline).await
    }
}

impl Trio {
    /// The read repair interface that queries on node `n` use.
    pub(super) fn fresh(&self, n: usize) -> ClusterReadRepair {
        ClusterReadRepair(self.bed(n).node.replication.clone().unwrap())
    }

    /// The data that the reading replicas may be missing when node `passed` is skipped, as collected by node `n`.
    async fn unconfirmed_without(&self, passed: usize, n: usize) -> UnconfirmedSet {
        let cluster = self.bed(n).node.cluster.clone().unwrap();
        let mut spread = ShardAssigner::new(cluster.me().clone(), &cluster.view(), 3);
        let passed = self.bed(passed).node.cluster.as_ref().unwrap().me();
        spread.handle_failure(passed, &TokenRangeSet::all(), "");
        self.fresh(n).list(Readers::All(&spread), Instant::now() + SOON).await.unwrap_or_default()
    }

    /// Pauses background repair on all nodes.
    pub(super) fn pause_repair(&self) {
        for bed in self.nodes.iter().flatten() {
            for worker in ["repair", "announce", "learn"] {
                bed.node.workers.get(worker).unwrap().pause();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unconfirmed_push_that_was_flushed_meanwhile_is_found_in_the_pack() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(0, 0).await;
    let (key, _) = trio.bed(0).node.ingester.heads().all().remove(0);
    let duty = |n: &usize| trio.bed(*n).node.replication.as_ref().unwrap().placement().is_primary(key.id);
    let primary = (0..3).find(duty).unwrap();
    let reader = (primary + 1) % 3;
    trio.push_to_one(primary, 1).await;
    // Simulate a change of the stream's primary.
    let UnconfirmedSet { unconfirmed, warnings } = trio.unconfirmed_without(primary, reader).await;
    assert_eq!(warnings, [""; 0]);
    trio.bed(primary).flush().await;
    assert_eq!((in_heads(&trio.bed(primary).node), in_packs(&trio.bed(reader).node)), (0, 0));
    let warnings =
        trio.fresh(reader).catch_up(&TokenRangeSet::all(), &unconfirmed, Instant::now() + SOON).await;
    assert_eq!((warnings, in_packs(&trio.bed(reader).node)), (vec![], in_packs(&trio.bed(primary).node)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_of_an_earlier_incarnation_are_reported_as_missing() {
    let trio = Trio::new(true).await;
    let holder = trio.bed(1).node.cluster.as_ref().unwrap();
    let item = |item| Unconfirmed { item, holder: holder.me().clone() };
    let push = item(UnconfirmedItem::Push(PushId { origin: 7, sequence: 7 }));
    let told = |life| item(UnconfirmedItem::Before(Moment { life, turn: 0 }));
    let warnings = async |items: &[Unconfirmed]| {
        trio.fresh(0).catch_up(&TokenRangeSet::all(), items, Instant::now() + SOON).await
    };
    let missing = "results may be missing recent entries that node `n1` holds";
    assert_eq!(warnings(&[told(holder.life() - 1), push.clone()]).await, [missing]);
    assert_eq!(warnings(std::slice::from_ref(&push)).await, [missing], "nobody knows when it was said");
    assert_eq!(warnings(&[told(holder.life()), push]).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_whose_wal_record_is_damaged_is_reported_as_missing() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(1, 0).await;

    for file in std::fs::read_dir(trio.bed(1).dir.path().join("wal")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(4).position(|text| text == b"fake") {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }

    let UnconfirmedSet { unconfirmed, .. } = trio.unconfirmed_without(1, 0).await;
    let warnings = trio.fresh(0).catch_up(&TokenRangeSet::all(), &unconfirmed, Instant::now() + SOON).await;
    assert_eq!(in_heads(&trio.bed(0).node), 0);
    assert_eq!(warnings, ["results may be missing recent entries that node `n1` holds"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_repair_fetches_hundreds_of_pushes() {
    let trio = Trio::new(true).await;
    let holder = trio.bed(1).node.cluster.as_ref().unwrap();
    let pushes =
        (0..=FETCHED_MAX as u64).map(|sequence| UnconfirmedItem::Push(PushId { origin: 7, sequence }));
    let items = [UnconfirmedItem::Before(Moment { life: holder.life(), turn: 0 })].into_iter().chain(pushes);
    let items: Vec<_> = items.map(|item| Unconfirmed { item, holder: holder.me().clone() }).collect();
    let warnings = trio.fresh(0).catch_up(&TokenRangeSet::all(), &items, Instant::now() + SOON).await;
    assert_eq!(warnings, [""; 0]);
}

/// Announces that one node is stopping while another node's response is outstanding.
struct AnnounceStopHandler {
    member: Arc<Cluster>,
    from: SocketAddr,
}

impl Handler for AnnounceStopHandler {
    fn serve<'a>(&'a self, _: Request, _: &'a mut Reply) -> Served<'a> {
        Box::pin(async {
            self.member.liveness().take_leave([self.from]).await;
            Err(Refusal::new(RefusalCode::Unavailable, "gone"))
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_repair_avoids_a_holder_that_became_unresponsive_after_responding() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(1, 0).await;
    let [here, holder, other] = [0, 1, 2].map(|n| trio.bed(n).node.cluster.clone().unwrap());
    let names_holder =
        |found: &UnconfirmedSet| found.unconfirmed.iter().any(|one| one.holder == *holder.me());
    assert!(names_holder(&trio.unconfirmed_without(1, 0).await));
    let leaves = Arc::new(AnnounceStopHandler { member: holder.clone(), from: here.address() });
    holder.methods().clear();
    holder.methods().register(
        &[UNCONFIRMED_TIMED],
        Arc::new(UnconfirmedHandler(trio.fresh(1).0.unconfirmed_collector.clone())),
    );
    holder.methods().register(&[ALIVE], leaves.clone());
    other.methods().clear();
    other.methods().register(&[UNCONFIRMED_TIMED], leaves);
    let found = trio.unconfirmed_without(1, 0).await;
    assert!(!names_holder(&found));
    assert!(
        found.warnings.iter().any(|text| text.starts_with("node `n1` is unreachable")),
        "{:?}",
        found.warnings
    );
}

/// Never responds.
struct StallingHandler;

impl Handler for StallingHandler {
    fn serve<'a>(&'a self, _: Request, _: &'a mut Reply) -> Served<'a> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_probe_is_overdue_at_the_deadline_is_not_awaited() {
    let trio = Trio::new(true).await;
    let [here, mute] = [0, 1].map(|n| trio.bed(n).node.cluster.clone().unwrap());
    let (unconfirmed_collector, view) = (trio.fresh(0).0.unconfirmed_collector.clone(), here.view());
    let peer = &view.peers()[mute.me()];
    assert!(!unconfirmed_collector.has_become_unreachable(peer, Instant::now()).await);
    mute.methods().clear();
    mute.methods().register(&[ALIVE], Arc::new(StallingHandler));
    let overdue = async {
        while !here.liveness().is_overdue(peer.address) {
            tokio::task::yield_now().await;
        }
        // The node counts as alive during the wait, because its packets still arrive.
        assert!(unconfirmed_collector.has_become_unreachable(peer, Instant::now()).await);
    };
    tokio::select! {
        silence = here.liveness().while_alive(peer.address, std::future::pending::<()>()) => panic!("{silence:?}"),
        () = overdue => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_released_a_push_fetches_it_again_for_a_read() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(1, 0).await;
    let holder = trio.bed(1).node.cluster.as_ref().unwrap();
    let item = |item| Unconfirmed { item, holder: holder.me().clone() };
    let push = PushId { origin: 7, sequence: 0 };
    let moment = Moment { life: holder.life(), turn: 0 };
    let items = [item(UnconfirmedItem::Before(moment)), item(UnconfirmedItem::Beyond(push))];
    let catch_up = async || {
        let warnings = trio.fresh(0).catch_up(&TokenRangeSet::all(), &items, Instant::now() + SOON).await;
        (warnings, in_heads(&trio.bed(0).node))
    };
    assert_eq!(catch_up().await, (vec![], 1));
    let (key, head) = trio.bed(0).node.ingester.heads().all().remove(0);
    // Simulate a node that is not a replica of the stream.
    let pushes = [(key, head.pushes().into_iter().collect())].into();
    trio.bed(0).node.replication.as_ref().unwrap().anti_entropy.release(pushes, StoredAt::InHeads).await;
    assert_eq!(in_heads(&trio.bed(0).node), 0);
    assert_eq!(catch_up().await, (vec![], 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_leaves_the_query_to_an_up_to_date_one() {
    const MANY: i64 = 280;
    let trio = Trio::new(true).await;
    trio.pause_repair();
    for number in 0..MANY {
        trio.push_to_one(0, number).await;
    }
    let (start, end) = (NOW.to_string(), (NOW + SECOND).to_string());
    let asked = [("query", r#"{app="s1"}"#), ("start", &start), ("end", &end), ("limit", "5000")];
    for n in 0..3 {
        let answer = trio.bed(n).get("/loki/api/v1/query_range", &asked).await;
        let found = answer["data"]["result"][0]["values"].as_array().unwrap().len();
        assert_eq!((found as i64, &answer["warnings"]), (MANY, &serde_json::Value::Null), "asked of {n}");
    }
    let held: Vec<u64> = trio.nodes.iter().flatten().map(|bed| in_heads(&bed.node)).collect();
    assert_eq!(held, [MANY as u64, 0, 0], "no query fetched them");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_many_partly_repaired_pushes_reports_that_it_is_behind() {
    let trio = Trio::new(true).await;
    let catch_up = &trio.bed(0).node.replication.as_ref().unwrap().catch_up;
    for (origin, is_news) in [(1, true), (2, false)] {
        let mut items = Vec::new();
        for push in (0..300).map(|sequence| PushId { origin, sequence }) {
            let brought = IncomingPush { tenant: "fake".into(), push, whole_by: None, is_news };
            catch_up.replica_writer.hold(brought, PushBatch::default()).await.unwrap();
            items.push(Unconfirmed { item: UnconfirmedItem::Push(push), holder: "n1".parse().unwrap() });
        }
        assert_eq!(catch_up.behind(&items).is_none(), is_news);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_sent_only_the_unconfirmed_push_ids_that_it_is_missing() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    for (number, n) in (0..100).flat_map(|number| [(number, 0), (number, 1)]) {
        trio.push_line(n, number, "s1", "with both").await;
    }
    trio.push_line(0, 5, "s2", "a part that one lacks").await;
    let (fresh, until) = (trio.fresh(0), Instant::now() + SOON);
    loop {
        let reader = Readers::One("n1".parse().unwrap(), TokenRangeSet::all());
        let found = fresh.list(reader, until).await.unwrap();
        let mut items: Vec<UnconfirmedItem> = found.unconfirmed.iter().map(|one| one.item).collect();
        items.retain(|item| matches!(item, UnconfirmedItem::Push(_)));
        // On a busy machine the first query does not wait for the check.
        if items.len() < 100 || Instant::now() > until {
            break assert_eq!(items, [UnconfirmedItem::Push(PushId { origin: 7, sequence: 5 })]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_does_not_fetch_pushes_that_only_another_is_missing() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(0, 0).await;
    let (key, _) = trio.bed(0).node.ingester.heads().all().remove(0);
    let duty = |n: &usize| trio.bed(*n).node.replication.as_ref().unwrap().placement().is_primary(key.id);
    let reader = (0..3).find(duty).unwrap();
    let (holder, other) = ((reader + 1) % 3, (reader + 2) % 3);
    for number in 1..100 {
        trio.push_to_one(holder, number).await;
    }
    let before = in_heads(&trio.bed(other).node);
    let (start, end) = (NOW.to_string(), (NOW + SECOND).to_string());
    let asked = [("query", r#"{app="s1"}"#), ("start", &start), ("end", &end)];
    let answer = trio.bed(other).get("/loki/api/v1/query_range", &asked).await;
    assert_eq!(answer["data"]["result"][0]["values"].as_array().unwrap().len(), 100);
    assert_eq!(in_heads(&trio.bed(other).node), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_replica_decodes_only_the_shard_that_it_may_have_to_read() {
    let trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    let parked = |n: usize| -> Vec<u64> {
        let heads = trio.bed(n).node.ingester.heads().all().into_iter();
        heads.filter(|(_, head)| head.has_parked()).map(|(key, _)| key.id.token()).collect()
    };
    let (before, node) = ([parked(0), parked(1)], &trio.bed(0).node);
    let readers =
        [0, 1].map(|n| (format!("n{n}").parse().unwrap(), TokenRangeSet::of_arcs(&[(0, before[n][0])])));
    let standby = Standby { exec: node.env.exec.clone(), ingester: node.ingester.clone() };
    standby.alert(node.cluster.as_deref().unwrap(), readers.into(), &["fake".into()], TimeRange::ALL).await;
    assert_eq!([parked(0), parked(1)], [&before[0][1..], &before[1][1..]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_is_fetched_again_after_its_holder_has_received_more_of_its_streams() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    let (holder, push) = (&trio.bed(1).node, PushId { origin: 7, sequence: 7 });
    for (lines, app) in [(1, "first"), (2, "second")] {
        let incoming = IncomingPush { tenant: "fake".into(), push, whole_by: None, is_news: true };
        let writer = &holder.replication.as_ref().unwrap().catch_up.replica_writer;
        writer.hold(incoming, super::batch(holder, 0, app, "line")).await.unwrap();
        let unconfirmed = trio.unconfirmed_without(1, 0).await.unconfirmed;
        let warnings =
            trio.fresh(0).catch_up(&TokenRangeSet::all(), &unconfirmed, Instant::now() + SOON).await;
        assert_eq!((warnings, in_heads(&trio.bed(0).node)), (vec![], lines));
    }
}
