//! Tests that a delete request applies on all nodes, and that a returning node does not bring deleted entries
//! back.

#![expect(clippy::disallowed_methods, reason = "the tests damage the index on purpose")]

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use axum::http::StatusCode;
use flate2::read::MultiGzDecoder;
use grapevine_ingest::deletes::Status;
use grapevine_storage::index::Day;
use tokio::time::timeout;

use super::{NOW, SOON, STREAMS, Trio, in_heads, in_packs, stored};
use crate::node::Node;
use crate::testbed::{SECOND, Testbed, with_params};

const HOUR: i64 = 3600 * SECOND;
const PATH: &str = "/loki/api/v1/delete";
const REQUEST: [(&str, &str); 2] = [("query", r#"{app=~".+"} |= "line 1 of""#), ("start", "0000000000")];

impl Trio {
    /// Runs the delete workers on all running nodes, advancing the clock by some minutes each round, until a condition
    /// is true on all of them.
    async fn run_deletes_until(&self, now: &mut i64, what: &str, holds: impl Fn(&Node) -> bool) {
        let tidying = async {
            while !self.nodes.iter().flatten().all(|bed| holds(&bed.node)) {
                *now += 10 * 60 * SECOND;
                self.nodes.iter().flatten().for_each(|bed| bed.set_clock(*now));
                for bed in self.nodes.iter().flatten() {
                    let node = &bed.node;
                    node.compactor.expire().await.unwrap();
                    node.compactor.erase(&node.ingester).await.unwrap();
                    bed.flush().await;
                }
                // Like the periodic pack sync, but only for the queued days.
                self.sync_all(0).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(SOON, tidying).await.unwrap_or_else(|_| panic!("not in time: {what}"));
    }

    /// Sends one node a request to delete the entries of the first push.
    async fn request(&self) {
        self.nodes.iter().flatten().for_each(|bed| bed.set_clock(NOW + SECOND));
        let answer = self.bed(1).call("POST", &with_params(PATH, &REQUEST), None).await;
        assert_eq!(answer.0, StatusCode::NO_CONTENT, "{}", answer.1);
    }

    /// Makes all nodes sync their delete requests, and the packs of recent and queued days.
    pub(super) async fn sync_all(&self, days: usize) {
        for bed in self.nodes.iter().flatten() {
            let replication = bed.node.replication.as_ref().unwrap();
            // Pack sync fails until all nodes agree on the membership.
            let learning = async {
                while replication.pack_sync.sync_with_all(&replication.placement(), days).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            timeout(SOON, learning).await.unwrap();
        }
    }

    /// For each running node, how many lines of the first and of the second push a query returns.
    async fn found(&self) -> Vec<(usize, usize)> {
        let mut found = Vec::new();
        for bed in self.nodes.iter().flatten() {
            let lines = bed.lines(r#"{app=~".+"}"#, NOW - SECOND, NOW + SECOND).await;
            let count = |part: &str| lines.iter().filter(|line| line.starts_with(part)).count();
            found.push((count("line 1 of"), count("line 2 of")));
        }
        found
    }

    /// Whether the shared chunk store contains a text.
    fn stores(&self, text: &str) -> bool {
        text_of(self.store.path()).contains(text)
    }
}

/// What `zcat` of every pack in a directory prints.
fn text_of(dir: &Path) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.extension() {
            _ if path.is_dir() => text += &text_of(&path),
            Some(ending) if ending == "gz" => {
                let file = std::fs::File::open(path).unwrap();
                MultiGzDecoder::new(file).read_to_string(&mut text).unwrap();
            }
            _ => {}
        }
    }
    text
}

fn statuses(node: &Node) -> Vec<Status> {
    node.deletes.list("fake").iter().map(|request| node.deletes.status(request)).collect()
}

fn is_done_here(node: &Node) -> bool {
    node.deletes.list("fake").iter().all(|request| node.deletes.is_done_here(request))
}

async fn id_of(bed: &Testbed) -> String {
    bed.get(PATH, &[]).await[0]["request_id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_missed_a_request_returns_no_deleted_line_while_it_starts() {
    let mut trio = Trio::new(false).await;
    trio.push(0, 1).await;
    trio.push(0, 2).await;
    trio.until("each node holds all lines", |node| in_heads(node) == 2 * STREAMS as u64).await;

    let left = trio.stop(2).await;
    trio.request().await;
    trio.start_at(NOW + SECOND, 2, left).await;

    let uri = with_params("/loki/api/v1/query_range", &[("query", r#"{app=~".+"}"#)]);
    let polling = async {
        loop {
            let (_, body) = trio.bed(2).call("GET", &uri, None).await;
            assert!(!body.contains("line 1 of"), "{body}");
            if body.contains("line 2 of") {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, polling).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creating_or_cancelling_a_delete_request_reaches_all_nodes() {
    let mut trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.push(0, 2).await;
    trio.until("each node holds all lines", |node| in_heads(node) == 2 * STREAMS as u64).await;
    trio.request().await;
    assert_eq!(trio.found().await, [(0, STREAMS); 3], "as soon as the request is answered");
    let left = trio.stop(2).await;
    let id = id_of(trio.bed(0)).await;
    let uri = with_params(PATH, &[("request_id", &id)]);
    assert_eq!(trio.bed(0).call("DELETE", &uri, None).await.0, StatusCode::NO_CONTENT);
    trio.start(2, left).await;
    trio.until("who was away hears that it was taken back", |node| statuses(node).is_empty()).await;
    trio.sync_all(0).await;
    assert_eq!(trio.found().await, [(STREAMS, STREAMS); 3], "and nobody brings the request up again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_lines_are_in_no_pack_and_a_long_absent_node_does_not_restore_them() {
    let mut trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.push(0, 2).await;
    trio.until("each node holds all lines", |node| in_heads(node) == 2 * STREAMS as u64).await;
    // This node's WAL has all lines.
    let left = trio.stop(2).await;
    trio.request().await;
    assert_eq!(trio.found().await, [(0, STREAMS); 2]);
    let mut now = NOW + 25 * HOUR;
    trio.run_deletes_until(&mut now, "both that live have carried it out", is_done_here).await;
    assert!(!trio.stores("line 1 of") && trio.stores("line 2 of"));
    trio.sync_all(0).await;
    trio.until("it waits for who is away", |node| statuses(node) == [Status::Received]).await;
    // Advance past the time for which covered pushes and delete requests are kept. The other nodes no longer count the
    // stopped node, and could have dropped both.
    now += 40 * 24 * HOUR;
    for bed in trio.nodes.iter().flatten() {
        bed.set_clock(now);
        // A concurrent pack sync restores the members of the ring.
        let ending = async {
            while !statuses(&bed.node).is_empty() {
                bed.node.deletes.set_members(["n0", "n1"].map(str::to_owned).into()).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        timeout(SOON, ending).await.expect("it is past");
        bed.node.deletes.create("another", r#"{app="a"}"#, 0, 1).await.unwrap();
    }
    trio.start_at(now, 2, left).await;
    trio.until("who was away hears of it", |node| statuses(node).len() == 1).await;
    assert_eq!(trio.found().await, [(0, STREAMS); 3]);
    let is_settled = |node: &Node| statuses(node) == [Status::Processed] && in_heads(node) == 0;
    trio.run_deletes_until(&mut now, "all have carried it out", is_settled).await;
    assert!(!trio.stores("line 1 of") && trio.stores("line 2 of"));
    let is_over = |trio: &Trio| trio.nodes.iter().flatten().all(|bed| bed.node.deletes.due().is_empty());
    assert!(is_over(&trio));
    assert_eq!(trio.found().await, [(0, STREAMS); 3], "nothing hides them any more: they are gone");
    // A node that joins empty has nothing to scan, and causes no scan on the others.
    let joiner = trio.join_at(now).await;
    assert_eq!(statuses(&trio.bed(joiner).node), [Status::Processed]);
    trio.sync_all(0).await;
    assert!(is_over(&trio));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_that_are_pushed_after_a_request_was_processed_stay() {
    for is_shared in [false, true] {
        let mut trio = Trio::new(is_shared).await;
        let is_processed = |node: &Node| statuses(node) == [Status::Processed];
        let mut now = NOW + 25 * HOUR;
        trio.push(0, 1).await;
        trio.request().await;
        trio.run_deletes_until(&mut now, "the request", is_processed).await;

        trio.push(0, 1).await;
        trio.join_at(now).await;
        let end = now + HOUR;
        trio.run_deletes_until(&mut now, "an hour", |node| node.env.clock.now() >= end && is_processed(node))
            .await;

        assert_eq!(trio.found().await, [(STREAMS, 0); 4]);
        assert!(trio.nodes.iter().flatten().all(|bed| bed.node.deletes.list("fake")[0].has_new_lines()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_ends_although_a_returning_replica_has_lines_whose_pack_was_erased() {
    let mut trio = Trio::new(false).await;
    let mut now = NOW + 25 * HOUR;
    trio.push(0, 1).await;
    trio.until("the entries", |node| in_heads(node) > 0).await;
    let stopped = trio.stop(2).await;

    trio.request().await;
    trio.run_deletes_until(&mut now, "the others have finished", is_done_here).await;
    trio.start_at(now, 2, stopped).await;

    let is_settled = |node: &Node| statuses(node) == [Status::Processed] && in_heads(node) == 0;
    trio.run_deletes_until(&mut now, "the request", is_settled).await;
    assert!(!trio.stores("line 1 of"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_pack_is_rewritten_once_and_announced_despite_departures_and_its_age() {
    let mut trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("each index knows all lines", |node| in_packs(node) == STREAMS as u64).await;
    let packs = stored(trio.store.path()) as u64;
    trio.request().await;
    // The leaving node was responsible for rewriting some of the packs.
    let leaver = trio.bed(2).node.replication.clone().unwrap();
    leaver.hand_over(SOON, |_| {}).await.unwrap();
    drop(leaver);
    trio.stop(2).await;
    let mut now = NOW + 25 * HOUR;
    let is_done = |node: &Node| statuses(node) == [Status::Processed] && in_packs(node) == 0;
    trio.run_deletes_until(&mut now, "no index knows a pack", is_done).await;
    assert_eq!(text_of(trio.store.path()), "");
    let erased = trio.nodes.iter().flatten().map(|bed| bed.node.metrics.packs_erased.get());
    assert_eq!(erased.sum::<u64>(), packs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_pack_that_reappears_is_marked_for_deletion_by_a_node_that_never_knew_it() {
    let trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("each index knows all lines", |node| in_packs(node) == STREAMS as u64).await;
    let day = |n: usize| trio.bed(n).node.index.day(Day::of(NOW)).unwrap().unwrap();
    let (id, _) = day(0).read(|snapshot| snapshot.packs()).unwrap().remove(0);
    for n in 0..2 {
        day(n).remove_packs(&[id], NOW).unwrap();
    }
    // Simulate a node that joined later, with a chunk store that was rolled back.
    trio.bed(2).node.index.drop_day(Day::of(NOW)).unwrap();
    trio.bed(2).node.compactor.reconcile().await.unwrap();
    assert_eq!(in_packs(&trio.bed(2).node), STREAMS as u64);
    // Like the periodic pack sync, but only for the queued days.
    trio.sync_all(0).await;
    assert!(in_packs(&trio.bed(2).node) < STREAMS as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_is_processed_although_nodes_still_index_packs_of_ranges_that_they_gave_up() {
    let mut trio =
        Trio::with(true, &[("cluster.replication_factor", "1"), ("cluster.write_acks", "1")]).await;
    // Each pack has one stream, so that the new node takes over whole packs.
    for n in 0..30 {
        let name = format!("s{n}");
        for round in [1, 2] {
            trio.bed(0)
                .push(&[(&[("app", &name)], NOW + round, format!("line {round} of {n}"), Vec::new())])
                .await;
        }
        for bed in trio.nodes.iter().flatten() {
            bed.flush().await;
        }
    }
    trio.join().await;
    trio.request().await;
    trio.run_deletes_until(&mut (NOW + 25 * HOUR), "the request is processed", is_done_here).await;
    assert!(!trio.stores("line 1 of"));
    assert_eq!(trio.found().await, [(0, 30); 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_learns_that_a_shared_pack_has_lost_all_its_streams() {
    let trio = Trio::with(true, &[("cluster.replication_factor", "2")]).await;
    let node = &trio.bed(0).node;
    let placement = node.replication.as_ref().unwrap().placement();
    for n in 0..60 {
        trio.bed(0).push(&[(&[("app", &format!("s{n}"))], NOW, format!("line 1 of {n}"), Vec::new())]).await;
    }
    let heads = node.ingester.heads().all().into_iter().map(|(_, head)| head);
    let own = heads.filter(|head| placement.owns(placement.me(), head.id));
    let apps: Vec<String> = own.map(|head| head.labels.get("app").unwrap().to_owned()).collect();
    node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();

    node.deletes.create("fake", &format!(r#"{{app=~"{}"}}"#, apps.join("|")), 0, NOW + 1).await.unwrap();
    trio.sync_all(1).await;
    trio.run_deletes_until(&mut (NOW + 25 * HOUR), "the deletion", |node| {
        node.deletes.status(&node.deletes.list("fake")[0]) == Status::Processed
    })
    .await;

    assert_eq!(trio.found().await, [(60 - apps.len(), 0); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_rewrites_its_own_copy_if_the_primary_does_not() {
    let trio = Trio::new(false).await;
    let bed = trio.bed(0);
    trio.push(0, 1).await;
    trio.push(0, 2).await;
    bed.node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("all copies", |node| in_packs(node) == 2 * STREAMS as u64 && in_heads(node) == 0).await;
    trio.request().await;

    for (hours, is_done) in [(25, false), (26, true)] {
        bed.node.ingester.flush_all().await.unwrap();
        bed.set_clock(NOW + hours * HOUR);
        bed.node.compactor.erase(&bed.node.ingester).await.unwrap();
        assert_eq!(in_packs(&bed.node) == STREAMS as u64, is_done);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_neither_deletes_lines_nor_confirms_a_cancellation() {
    let mut trio = Trio::new(false).await;
    trio.push(0, 1).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("each index knows all lines", |node| in_packs(node) == STREAMS as u64).await;
    trio.request().await;

    let id = id_of(trio.bed(0)).await;
    let _stopped = [trio.stop(0).await, trio.stop(1).await];

    let node = trio.bed(2).node.clone();
    trio.bed(2).set_clock(NOW + 25 * HOUR);
    assert_eq!(node.deletes.due().len(), 1);
    node.compactor.erase(&node.ingester).await.unwrap();
    assert_eq!(in_packs(&node), STREAMS as u64);

    let uri = with_params(PATH, &[("request_id", &id), ("force", "true")]);
    let (status, body) = trio.bed(2).call("DELETE", &uri, None).await;
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && body.contains("fewer than half"), "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_continues_a_request_that_another_node_has_processed() {
    let mut trio = Trio::new(false).await;
    trio.push(0, 1).await;
    trio.push(0, 2).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("each index knows all lines", |node| in_packs(node) == 2 * STREAMS as u64).await;
    trio.request().await;
    let _stopped = [trio.stop(0).await, trio.stop(1).await];

    let deletes = trio.bed(2).node.deletes.clone();
    let mut known = deletes.known();
    known.values_mut().for_each(|request| request.processed.extend([("n0".to_owned(), NOW + 25 * HOUR)]));
    deletes.learn(known).await.unwrap();
    deletes.create("fake", r#"{app=~".+"}"#, 0, NOW + SECOND).await.unwrap();

    let mut now = NOW + 25 * HOUR;
    trio.run_deletes_until(&mut now, "only the first request is applied", |node| {
        in_packs(node) == STREAMS as u64
    })
    .await;
    assert_eq!(deletes.due().len(), 2);
}
