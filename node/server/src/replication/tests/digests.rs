//! Tests that the work of pack sync follows the days that have changed.

use std::collections::BTreeSet;

use grapevine_storage::index::Day;

use super::{NOW, Trio};
use crate::testbed::SECOND;

const DAYS: i32 = 6;

fn day(age: i32) -> Day {
    Day(Day::of(NOW).0 - age)
}

async fn with_old_days() -> Trio {
    let trio = Trio::with(false, &[("cluster.replication_factor", "2")]).await;
    for age in 0..DAYS {
        trio.push(0, -i64::from(age) * 86_400 * SECOND).await;
    }
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("the announcements", |node| {
        node.replication.as_ref().unwrap().pack_sync.announcing.is_empty() && super::in_heads(node) == 0
    })
    .await;

    let worker = trio.bed(0).node.workers.get("learn").unwrap();
    worker.run_now().await.unwrap();
    trio.bed(0).call("POST", "/workers/learn/pause", None).await;
    trio.sync_all(usize::MAX).await;
    trio
}

/// The days on which the first node differs from any other.
async fn differing(trio: &Trio) -> BTreeSet<Day> {
    let replication = trio.bed(0).node.replication.as_ref().unwrap();
    let mut days = BTreeSet::new();
    for peer in replication.placement().live_peers() {
        let equal = replication.pack_sync.digests.equal_days(peer, day(DAYS)..=day(0)).await.unwrap();
        days.extend((0..DAYS).map(day).filter(|day| !equal.contains(day)));
    }
    days
}

#[expect(clippy::disallowed_methods, reason = "the test damages the index on purpose")]
fn forget_a_pack(trio: &Trio, age: i32) {
    let index = trio.bed(0).node.index.day(day(age)).unwrap().unwrap();
    index.forget_pack(index.read(|snapshot| snapshot.packs()).unwrap()[0].0).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_differ_exactly_on_the_day_of_a_missing_pack() {
    let trio = with_old_days().await;

    assert_eq!(differing(&trio).await, [].into());

    forget_a_pack(&trio, 4);
    assert_eq!(differing(&trio).await, [day(4)].into());

    trio.sync_all(usize::MAX).await;
    assert_eq!(differing(&trio).await, [].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_syncs_only_its_own_days_with_a_node_that_has_returned() {
    let trio = with_old_days().await;
    let sync = &trio.bed(0).node.replication.as_ref().unwrap().pack_sync;
    forget_a_pack(&trio, 3);
    forget_a_pack(&trio, 5);
    sync.owners.placements.synced.lock().unwrap().peers.clear();

    sync.sync_for_query(&[], day(3)..=day(0)).await.unwrap();
    assert_eq!(differing(&trio).await, [day(5)].into());

    sync.sync_for_query(&[], day(5)..=day(3)).await.unwrap();
    assert_eq!(differing(&trio).await, [].into());
}

/// Runs the workers of all nodes that are up.
async fn work(trio: &Trio) {
    for bed in trio.nodes.iter().flatten() {
        bed.node.compactor.expire().await.unwrap();
        bed.node.compactor.compact().await.unwrap();
        bed.node.compactor.slice(0).await.unwrap();
        bed.node.compactor.reconcile().await.unwrap();
        bed.node.replication.as_ref().unwrap().pack_sync.digests.precompute().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_opens_only_the_latest_days_on_any_node() {
    let mut trio = Trio::new(false).await;
    for age in 0..DAYS {
        trio.push(0, -i64::from(age) * 86_400 * SECOND).await;
    }
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("the announcements", |node| {
        node.replication.as_ref().unwrap().pack_sync.announcing.is_empty() && super::in_heads(node) == 0
    })
    .await;
    trio.sync_all(usize::MAX).await;
    for n in 0..3 {
        trio.bed(n).flush().await;
    }
    // The second restart has no pushes to replay.
    let mut opens = [0; 3];
    for _ in 0..2 {
        work(&trio).await;
        (0..60).for_each(|tick| trio.bed(tick % 3).node.index.tick());
        let before = [trio.bed(0).node.index.opens(), trio.bed(1).node.index.opens(), 0];

        let stopped = trio.stop(2).await;
        trio.start(2, stopped).await;
        trio.until_active(3).await;
        trio.until("pack sync", |node| node.compactor.expiry().storage.ownership.is_informed()).await;
        work(&trio).await;
        opens = [0, 1, 2].map(|n| trio.bed(n).node.index.opens() - before[n]);
        trio.bed(2).flush().await;
    }

    assert!(opens.iter().all(|opens| *opens <= 3), "{opens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_between_retention_and_compaction_still_removes_expired_streams() {
    let trio = super::mostly_expired().await;
    let later = NOW + 3 * 86_400 * SECOND;
    trio.nodes.iter().flatten().for_each(|bed| bed.set_clock(later));

    for n in 0..3 {
        // The first round changes the day, so only the second leaves a memo.
        trio.bed(n).node.compactor.expire().await.unwrap();
        trio.bed(n).node.compactor.expire().await.unwrap();
        // A restart loses these results, and keeps the memos.
        trio.bed(n).node.compactor.expiry().judged.forget();
    }

    super::run_compactor(&trio, 0..3).await;
}
