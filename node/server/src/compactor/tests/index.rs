//! Rebuilding a damaged index, and leaving old days closed.

use super::{Bed, DAY, Day, Testbed, TokenRangeSet, at, pairs};
use crate::backup::source::Inventory;

/// A day whose two packs were compacted into one. All three are still stored.
async fn compacted() -> (Bed, Vec<std::path::PathBuf>) {
    let bed = Bed::new(&[]).await;
    for hour in 1..3 {
        bed.set_time(DAY, hour);
        bed.push(&["a"], &format!("line {hour}")).await;
    }
    let old = bed.objects();
    bed.set_time(Day(DAY.0 + 1), 12);
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();
    assert_eq!((bed.objects().len(), bed.found()), (3, pairs(&[("a", 1)])));
    (bed, old)
}

#[tokio::test]
async fn a_rebuild_leaves_out_compacted_packs_and_they_are_still_deleted() {
    let (bed, _) = compacted().await;
    std::fs::write(bed.dir.path().join(format!("index/{DAY}/data.mdb")), "damage").unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 1)]));
    assert!(bed.node.metrics.text().contains("grapevine_index_damaged_days_total 1\n"));
    assert_eq!(bed.node.metrics.problems.by_kind(), []);
    bed.set_time(Day(DAY.0 + 1), 13);
    bed.compactor().expire().await.unwrap();
    assert_eq!(bed.objects().len(), 1);
}

#[tokio::test]
async fn a_rebuild_indexes_compacted_packs_whose_successor_is_missing() {
    let (bed, old) = compacted().await;
    let merged = bed.objects().into_iter().find(|object| !old.contains(object)).unwrap();
    std::fs::remove_file(merged).unwrap();
    bed.node.index.clear_day(DAY).unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    bed.set_time(Day(DAY.0 + 1), 13);
    bed.compactor().expire().await.unwrap();
    assert_eq!((bed.objects(), bed.found()), (old, pairs(&[("a", 2)])));
}

#[tokio::test]
async fn the_loss_of_both_copies_of_the_tombstones_is_reported_until_the_day_is_dropped() {
    let (bed, _) = compacted().await;
    for file in ["data.mdb", "tombstones"] {
        std::fs::write(bed.dir.path().join(format!("index/{DAY}/{file}")), "damage").unwrap();
    }
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.node.metrics.problems.by_kind()[0].0, "index_state_lost");
    bed.node.index.drop_day(DAY).unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.node.metrics.problems.by_kind(), []);
}

#[tokio::test]
async fn idle_workers_open_no_day_and_still_notice_time_and_missing_packs() {
    let rules = r#"[{ selector = '{app="short"}', priority = 1, period = "2d" }]"#;
    let bed = Bed::new(&[("limits.retention_stream", rules)]).await;
    for day in 0..3 {
        bed.set_time(Day(DAY.0 + day), 12);
        bed.push(&["long", "longer", "longest", "short"], "line").await;
    }
    let round = async || {
        let compactor = bed.compactor();
        compactor.rebuild_indexes().await.unwrap();
        compactor.expire().await.unwrap();
        compactor.compact().await.unwrap();
        compactor.slice(0).await.unwrap();
        compactor.reconcile().await.unwrap();
        compactor.rescan_missing().await.unwrap();
        bed.node.ingester.flush_all().await.unwrap();
    };
    let short = || bed.found().into_iter().find(|(app, _)| app == "short").unwrap().1;
    for (day, kept) in [(2, 3), (3, 2)] {
        bed.set_time(Day(DAY.0 + day), 13);
        round().await;
        // The source of a rewritten pack is deleted after its grace period.
        bed.set_time(Day(DAY.0 + day), 14);
        round().await;
        round().await;
        assert_eq!(short(), kept);
        (0..20).for_each(|_| bed.node.index.tick());
        let opens = bed.node.index.opens();
        round().await;
        assert_eq!(bed.node.index.opens(), opens);
    }
    std::fs::remove_file(bed.objects().pop().unwrap()).unwrap();
    assert_eq!(bed.compactor().reconcile_day(Day(DAY.0 + 2)).await.unwrap().missing.len(), 1);
}

/// Runs the workers and the inventory of a backup, and lets the index close its days.
async fn work(bed: &Bed) {
    let compactor = bed.compactor();
    compactor.expire().await.unwrap();
    compactor.compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();
    compactor.slice(0).await.unwrap();
    compactor.reconcile().await.unwrap();
    compactor.rescan_missing().await.unwrap();
    assert!(!Inventory::of(&bed.node.index, &TokenRangeSet::all()).unwrap().packs.is_empty());

    (0..20).for_each(|_| bed.node.index.tick());
}

#[tokio::test]
async fn a_restart_opens_no_finished_day_and_still_notices_new_rules_and_missing_packs() {
    let rules = r#"[{ selector = '{app="other"}', priority = 1, period = "2d" }]"#;
    let bed = Bed::new(&[("limits.retention_stream", rules)]).await;
    for day in 0..3 {
        bed.set_time(Day(DAY.0 + day), 12);
        bed.push(&["long", "short"], "line").await;
    }
    bed.set_time(Day(DAY.0 + 3), 12);
    work(&bed).await;

    let bed = bed.restart().await;
    work(&bed).await;
    assert_eq!(bed.node.index.opens(), 0);

    std::fs::remove_file(bed.objects().pop().unwrap()).unwrap();
    let (dir, mut flags) = bed.0.stop().await;
    flags.iter_mut().for_each(|(_, value)| *value = value.replace("other", "short"));
    let bed = Bed(Testbed::open(dir, at(Day(DAY.0 + 3), 12), flags).await);
    work(&bed).await;
    assert_eq!(bed.found(), pairs(&[("long", 3), ("short", 2)]));
    assert_eq!(bed.node.metrics.missing_packs.get(), 1);
}
