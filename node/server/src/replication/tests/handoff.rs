//! A push that moves into another node's pack while a query collects the nodes' lists is still found.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use grapevine_cluster::failures::liveness::LivenessHandler;
use grapevine_cluster::rpc::methods::{ALIVE, UNCONFIRMED_TIMED};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_querier::read_repair::{Readers, Unconfirmed, UnconfirmedItem};
use grapevine_storage::index::Day;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::fresh::UnconfirmedSet;
use super::{NOW, SOON, Trio, batch, in_heads, in_packs};
use crate::replication::anti_entropy::StoredAt;
use crate::replication::read_repair::UnconfirmedHandler;

/// Counts requests, and holds them back until it is opened.
struct Gate {
    handler: UnconfirmedHandler,
    requests: AtomicUsize,
    arrived: Notify,
    is_open: watch::Sender<bool>,
}

impl Handler for Gate {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            self.requests.fetch_add(1, Ordering::Relaxed);
            self.arrived.notify_one();
            let mut is_open = self.is_open.subscribe();
            while !*is_open.borrow_and_update() {
                is_open.changed().await.unwrap();
            }
            self.handler.serve(request, reply).await
        })
    }
}

impl Trio {
    /// Puts a gate in front of a node's list handler.
    fn gate(&self, n: usize) -> Arc<Gate> {
        let cluster = self.bed(n).node.cluster.clone().unwrap();
        let gate = Arc::new(Gate {
            handler: UnconfirmedHandler(self.fresh(n).0.unconfirmed_collector.clone()),
            requests: AtomicUsize::new(0),
            arrived: Notify::new(),
            is_open: watch::Sender::new(false),
        });
        cluster.methods().clear();
        cluster.methods().register(&[ALIVE], Arc::new(LivenessHandler(cluster.liveness().clone())));
        cluster.methods().register(&[UNCONFIRMED_TIMED], gate.clone());
        gate
    }

    /// The primary of the stream `s1`, and the two other nodes.
    fn roles(&self) -> [usize; 3] {
        let stream = batch(&self.bed(0).node, 0, "s1", "any").streams()[0].id();
        let primary = (0..3).find(|n| self.fresh(*n).0.placement().is_primary(stream)).unwrap();
        [primary, (primary + 1) % 3, (primary + 2) % 3]
    }

    /// The data that `reader` may be missing, as collected by node `n`.
    async fn list_for(&self, reader: usize, n: usize) -> UnconfirmedSet {
        let reader = Readers::One(format!("n{reader}").parse().unwrap(), TokenRangeSet::all());
        self.fresh(n).list(reader, Instant::now() + SOON).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pack_that_is_written_after_its_writer_responded_and_before_the_holder_does_is_listed() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    let [writer, holder, reader] = trio.roles();
    trio.push_line(holder, 0, "s1", "moves").await;
    let gate = trio.gate(holder);
    let handoff = async {
        gate.arrived.notified().await;
        // Lets the writer take its own list first.
        sleep(Duration::from_millis(100)).await;
        trio.push_line(writer, 0, "s1", "moves").await;
        trio.bed(writer).flush().await;
        let replication = trio.fresh(holder).0;
        let placement = replication.placement();
        let peer = placement.view().peer(&format!("n{writer}").parse().unwrap()).unwrap();
        replication.pack_sync.sync_packs(peer, Day::of(NOW)).await.unwrap();
        assert_eq!(in_heads(&trio.bed(holder).node), 0);
        gate.is_open.send_replace(true);
    };
    let (found, ()) = tokio::join!(trio.list_for(reader, writer), handoff);
    let pack = Unconfirmed {
        item: UnconfirmedItem::Packs(Day::of(NOW)),
        holder: format!("n{writer}").parse().unwrap(),
    };
    assert!(found.unconfirmed.contains(&pack), "{found:?}");
    assert_eq!(found.warnings, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_handoff_each_node_is_asked_once() {
    let trio = Trio::new(true).await;
    trio.pause_repair();
    trio.push_to_one(1, 0).await;
    let gate = trio.gate(1);
    gate.is_open.send_replace(true);
    assert_eq!(trio.list_for(2, 0).await.warnings, [""; 0]);
    assert_eq!(gate.requests.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_a_fallback_replica_released_after_listing_it_is_found_in_the_pack_of_another_node() {
    let trio = Trio::new(true).await;
    let [writer, holder, reader] = trio.roles();
    // From here on the reader has no reason of its own to ask for packs.
    trio.fresh(reader).0.pack_sync.sync_with_new_peers().await.unwrap();
    trio.pause_repair();
    trio.push_line(holder, 0, "s1", "moves").await;
    let found = trio.list_for(reader, reader).await;
    trio.push_line(writer, 0, "s1", "moves").await;
    trio.bed(writer).flush().await;
    let (key, head) = trio.bed(holder).node.ingester.heads().all().remove(0);
    let pushes = [(key, head.pushes().into_iter().collect())].into();
    trio.fresh(holder).0.anti_entropy.release(pushes, StoredAt::InPacks).await;
    let warnings =
        trio.fresh(reader).catch_up(&TokenRangeSet::all(), &found.unconfirmed, Instant::now() + SOON).await;
    assert_eq!((warnings, in_packs(&trio.bed(reader).node)), (vec![], 1));
}
