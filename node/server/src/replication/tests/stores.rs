//! Tests of moves between stores that several nodes share.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{NOW, SOON, STREAMS, Trio, in_packs};
use crate::stores::tests::{DAY, Share, own, packs, query, run_move, text};

async fn fill(trio: &Trio) {
    trio.push(0, 0).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("the announcements", |node| in_packs(node) == STREAMS as u64).await;
    for bed in trio.nodes.iter().flatten() {
        bed.flush().await;
    }
}

/// Moves on all nodes at once, because they wait for each other.
async fn move_everywhere(trio: &Trio) {
    let deadline = Instant::now() + SOON;
    let moves = trio.nodes.iter().flatten().map(|bed| async move {
        while let Err(error) = run_move(bed).await {
            assert!(Instant::now() < deadline, "{error:#}");
            sleep(Duration::from_millis(100)).await;
        }
    });
    futures_util::future::join_all(moves).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cold_day_has_one_copy_that_a_join_leaves_alone_and_that_expires_after_an_outage() {
    let cold = Share::new();
    let mut trio =
        Trio::with(false, &[("cold.store", cold.name()), ("limits.retention_period", "20d")]).await;
    fill(&trio).await;
    trio.nodes.iter().flatten().for_each(|bed| bed.set_clock(NOW + 10 * DAY));
    move_everywhere(&trio).await;
    let before = packs(&cold.path);
    trio.join_at(NOW + 10 * DAY).await;
    move_everywhere(&trio).await;
    assert_eq!((packs(&cold.path), text(&cold.path).lines().count()), (before, STREAMS));
    assert_eq!(trio.bed(3).node.metrics.fetched_bytes.get(), 0);
    for bed in trio.nodes.iter().flatten() {
        assert!(packs(&own(bed)).is_empty());
        assert_eq!(query(bed, NOW).await, (STREAMS, String::new()));
    }

    cold.unmount();
    for bed in trio.nodes.iter().flatten() {
        run_move(bed).await.unwrap_err();
        bed.set_clock(NOW + 30 * DAY);
        bed.node.compactor.expire().await.unwrap();
    }
    cold.mount();
    move_everywhere(&trio).await;
    trio.bed(0).node.compactor.reconcile().await.unwrap();
    trio.bed(0).node.compactor.expire().await.unwrap();
    assert_eq!(text(&cold.path), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_store_is_emptied_only_after_the_last_node_has_left_it() {
    let mut trio = Trio::new(true).await;
    fill(&trio).await;
    let before = packs(trio.store.path());
    for n in 0..3 {
        let (dir, mut flags) = trio.stop(n).await;
        flags.retain(|(key, _)| key != "chunk_store");
        trio.start(n, (dir, flags)).await;
        trio.until_active(3).await;
        if n == 0 {
            trio.until("pack sync", |node| node.compactor.expiry().storage.ownership.is_informed()).await;
            let error = run_move(trio.bed(0)).await.unwrap_err().to_string();
            assert!(error.contains("still needs"), "{error}");
            assert_eq!(packs(trio.store.path()), before);
        }
    }
    move_everywhere(&trio).await;
    assert_eq!(text(trio.store.path()), "");
    for bed in trio.nodes.iter().flatten() {
        assert_eq!(text(&own(bed)).lines().count(), STREAMS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cold_days_are_complete_while_one_node_reaches_the_cold_store() {
    let cold = Share::new();
    let trio = Trio::with(false, &[("cold.store", cold.name())]).await;
    fill(&trio).await;
    trio.nodes.iter().flatten().for_each(|bed| bed.set_clock(NOW + 10 * DAY));
    move_everywhere(&trio).await;

    for n in 0..2 {
        trio.bed(n).node.store.cold().unwrap().suspend(Some("it is not mounted".to_owned()));
    }
    assert_eq!(query(trio.bed(0), NOW).await, (STREAMS, String::new()));
}

/// Makes the next node that joins see a store at this path.
fn mount_for_next_node(trio: &mut Trio, setting: &str, share: &Share) {
    trio.joining.retain(|(key, _)| key != setting);
    trio.joining.push((setting.to_owned(), share.name().to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_writes_nothing_to_the_mount_point_of_the_cold_store_at_any_path() {
    for is_same_path in [true, false] {
        let cold = Share::new();
        let elsewhere = Share::new();
        let mut trio = Trio::with(false, &[("cold.store", cold.name())]).await;
        move_everywhere(&trio).await;
        trio.until("the records of the cold store", |node| {
            let members = node.records.as_ref().unwrap().placements().members();
            members
                .running()
                .filter(|(_, record)| record.stores.cold.is_some() && !record.stores.marked.is_empty())
                .count()
                == 3
        })
        .await;

        let seen = if is_same_path { &cold } else { &elsewhere };
        if is_same_path {
            cold.unmount();
        }
        mount_for_next_node(&mut trio, "cold.store", seen);
        let new = trio.begin_join(NOW).await;
        let node = &trio.bed(new).node;
        node.mover.prepare(&node.config).await;

        trio.until_active(4).await;
        trio.push(new, 0).await;
        let error = run_move(trio.bed(new)).await.unwrap_err().to_string();
        assert!(node.metrics.problems.find("store_unavailable", seen.name()).is_some(), "{error}");
        assert_eq!(std::fs::read_dir(&seen.path).unwrap().count(), 0);

        if is_same_path {
            cold.mount();
            move_everywhere(&trio).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_writes_nothing_to_the_mount_point_of_the_chunk_store_at_another_path() {
    let mut trio = Trio::new(true).await;
    let storage = trio.bed(0).node.compactor.expiry().storage.clone();
    storage.claim_stores().await.unwrap();
    trio.until("the claim", |node| {
        let members = node.records.as_ref().unwrap().placements().members();
        members.running().any(|(_, record)| !record.stores.marked.is_empty())
    })
    .await;

    let mount_point = Share::new();
    mount_for_next_node(&mut trio, "chunk_store", &mount_point);
    let new = trio.join().await;
    trio.push(new, 0).await;

    let node = &trio.bed(new).node;
    node.compactor.expire().await.unwrap_err();
    node.ingester.flush_all().await.unwrap_err();
    assert!(node.metrics.problems.find("store_empty", mount_point.name()).is_some());
    assert_eq!(std::fs::read_dir(&mount_point.path).unwrap().count(), 0);
}
