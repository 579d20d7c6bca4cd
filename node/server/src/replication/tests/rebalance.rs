//! Tests that the packs on the nodes' own disks follow the ring.

use std::collections::BTreeMap;

use grapevine_storage::index::{Day, NewPack, PackRecord};

use super::{NOW, Trio};
use crate::node::Node;
use crate::stores::tests::own;
use crate::testbed::{SECOND, Testbed};

const LINES: u64 = 200;

/// Three nodes with their own stores, and one flushed line in each of many streams.
async fn loaded() -> Trio {
    let trio = Trio::with(false, &[("housekeeping.delete_after", "1s")]).await;
    write(&trio, 0).await;
    trio
}

async fn write(trio: &Trio, round: i64) {
    let names: Vec<String> = (0..LINES).map(|n| format!("s{n}")).collect();
    let labels: Vec<_> = names.iter().map(|name| [("app", name.as_str())]).collect();
    let entries =
        labels.iter().map(|labels| (&labels[..], NOW + round, format!("{labels:?} {round}"), Vec::new()));
    trio.bed(0).push(&entries.collect::<Vec<_>>()).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    balanced(trio, LINES * (round as u64 + 1)).await;
}

fn packs(node: &Node) -> Vec<PackRecord> {
    let packs =
        node.index.day(Day::of(NOW)).unwrap().map(|day| day.read(|snapshot| snapshot.packs()).unwrap());
    packs.into_iter().flatten().map(|(_, record)| record).collect()
}

/// Waits until the cluster has these lines in packs, and each pack is on exactly three nodes.
async fn balanced(trio: &Trio, lines: u64) {
    trio.until("three copies of each pack", |_| {
        let mut copies = BTreeMap::new();
        for pack in trio.nodes.iter().flatten().flat_map(|bed| packs(&bed.node)) {
            *copies.entry((pack.object_key, pack.entries)).or_insert(0) += 1;
        }
        copies.values().all(|copies| *copies == 3)
            && copies.keys().map(|(_, lines)| lines).sum::<u64>() == lines
    })
    .await;
}

async fn assert_all_lines(trio: &Trio, lines: u64) {
    for bed in trio.nodes.iter().flatten() {
        assert_eq!(bed.lines(r#"{app=~".+"}"#, NOW - SECOND, NOW + SECOND).await.len() as u64, lines);
    }
}

fn fetched(trio: &Trio) -> Vec<u64> {
    trio.nodes.iter().flatten().map(|bed| bed.node.metrics.fetched_bytes.get()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_moves_only_the_share_of_the_new_node_and_a_restart_moves_nothing() {
    let mut trio = loaded().await;
    let mut expected = fetched(&trio);
    trio.join().await;
    balanced(&trio, LINES).await;
    expected.push(packs(&trio.bed(3).node).iter().map(|pack| pack.bytes).sum());
    assert_eq!(fetched(&trio), expected);
    write(&trio, 1).await;
    let mut expected = fetched(&trio);
    let stopped = trio.stop(1).await;
    trio.start(1, stopped).await;
    trio.until_active(4).await;
    trio.until("pack sync", |node| node.rebalancer.as_ref().unwrap().reporter.status().is_synced).await;
    expected[1] = 0;
    assert_eq!(fetched(&trio), expected);
    assert_all_lines(&trio, 2 * LINES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_splits_late_does_not_fetch_the_parts_from_the_new_node() {
    let mut trio = loaded().await;
    let (slow, before) = (trio.bed(1).node.clone(), fetched(&trio)[1]);
    let busy = slow.compactor.expiry().storage.turn.lock().await;
    trio.begin_join(NOW).await;
    let (sync, new) = (&slow.replication.as_ref().unwrap().pack_sync, &trio.bed(3).node);
    let placement = |node: &Node| node.replication.as_ref().unwrap().placement();
    trio.until("the first part", |node| {
        !packs(new).is_empty() && placement(node).hash() == placement(new).hash()
    })
    .await;
    let peer = placement(&slow).view().peer(placement(new).me()).unwrap().clone();
    sync.sync_packs(&peer, Day::of(NOW)).await.unwrap();
    assert_eq!(fetched(&trio)[1], before);
    drop(busy);
    trio.until_active(4).await;
    balanced(&trio, LINES).await;
    assert_all_lines(&trio, LINES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_released_while_a_node_has_another_replication_factor() {
    let mut trio = loaded().await;
    trio.joining.push(("cluster.replication_factor".to_owned(), "2".to_owned()));
    trio.join().await;
    let obstacle = |node: &Node| node.rebalancer.as_ref().unwrap().reporter.status().obstacle;
    trio.until("the obstacle", |node| obstacle(node).is_some_and(|text| text.contains("replication_factor")))
        .await;
    for n in 0..3 {
        assert_eq!(packs(&trio.bed(n).node).iter().map(|pack| pack.entries).sum::<u64>(), LINES);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_pack_is_replaced_with_its_parts_after_the_other_nodes_have_deleted_it() {
    let mut trio = loaded().await;
    let worker = trio.bed(0).node.workers.get("rebalance").unwrap();
    worker.pause();
    let key = packs(&trio.bed(0).node).remove(0).object_key;
    trio.join().await;
    for n in 1..4 {
        trio.until("the split", |_| packs(&trio.bed(n).node).iter().all(|pack| pack.object_key != key)).await;
        trio.bed(n).set_clock(NOW + 5 * SECOND);
        trio.until("the deletion", |_| !trio.bed(n).node.store.local_path(&key).unwrap().exists()).await;
    }
    std::fs::write(trio.bed(0).node.store.local_path(&key).unwrap(), "damaged").unwrap();
    worker.resume();
    balanced(&trio, LINES).await;
    assert_all_lines(&trio, LINES).await;
}

/// A node does not bring back the packs of ranges that it gave up while they were in the cold store.
#[tokio::test(flavor = "multi_thread")]
async fn a_pack_without_a_file_or_an_own_stream_leaves_the_index() {
    let trio = Trio::with(
        false,
        &[
            ("cluster.replication_factor", "1"),
            ("cluster.write_acks", "1"),
            ("housekeeping.delete_after", "1s"),
        ],
    )
    .await;
    let source = Testbed::new(NOW, &[]).await;
    for n in 0..40 {
        source.push(&[(&[("app", &format!("s{n}"))], NOW, "line".to_owned(), Vec::new())]).await;
    }
    source.flush().await;
    let PackRecord { object_key: key, bytes, state, .. } = packs(&source.node).remove(0);
    let reader = source.node.compactor.expiry().storage.footer_reader();
    let summary = reader.summary(&key, Some(bytes)).await.unwrap().unwrap();
    let whole = || NewPack::of_summary("fake", &key, state, &summary, Vec::new());
    let day = |node: &Node| node.index.day_or_create(Day::of(NOW)).unwrap();
    trio.bed(0).node.store.put_file(&key, &own(&source).join(&key)).await.unwrap();
    day(&trio.bed(0).node).put_pack(&[], &whole(), &[], NOW).unwrap();
    let is_gone = |node: &Node| packs(node).iter().all(|pack| pack.object_key != key);
    trio.until("the split", is_gone).await;
    // The pack was never announced.
    trio.sync_all(1).await;
    // With one indexed stream, the pack seems to have one replica set.
    for (node, streams) in [(&trio.bed(1).node, 1), (&trio.bed(2).node, usize::MAX)] {
        let (mut pack, placement) = (whole(), node.replication.as_ref().unwrap().placement());
        pack.streams.retain(|stream| !placement.kept().holds(stream.id));
        pack.streams.truncate(streams);
        day(node).put_pack(&[], &pack, &[], NOW).unwrap();
    }
    trio.until("the end of the pack", |node| is_gone(node) && day(node).lost().unwrap().is_empty()).await;
    assert_all_lines(&trio, 40).await;
}
