//! Tests that a node deletes only in the stores that it owns, and notices those that are not mounted.

use std::time::Duration;

use grapevine_cluster::doctor::causes::Observation;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{DAY, NOW, Share, assert_complete, filled, packs, problems, query, restart_with, run_move};
use crate::testbed::Testbed;

async fn claim(bed: &Testbed) {
    let (status, body) = bed.call("POST", "/stores/claim", None).await;
    assert!(status.is_success(), "{body}");
}

/// The kind of each finding of `doctor`, with the number of its consequences.
async fn findings(bed: &Testbed) -> Vec<(String, usize)> {
    let found: Vec<Observation> = serde_json::from_str(&bed.call("POST", "/doctor", None).await.1).unwrap();
    let consequences = |position: usize| found.iter().filter(|one| one.cause == Some(position)).count();
    let is_listed = |one: &Observation| {
        one.cause.is_none() && !["unsuitable_disk", "few_open_files"].contains(&one.kind.as_str())
    };

    let causes = found.iter().enumerate().filter(|(_, one)| is_listed(one));
    causes.map(|(position, one)| (one.kind.clone(), consequences(position))).collect()
}

/// Starts the workers, and waits until those that delete have failed.
async fn run_until_workers_fail(bed: &Testbed) -> JoinSet<()> {
    let node = bed.node.clone();
    let mut running = JoinSet::new();
    running.spawn(async move { Box::pin(node.compactor.run(&node.ingester)).await });

    for name in ["retention", "delete", "merge"] {
        let worker = bed.node.workers.get(name).unwrap();
        while worker.report().rounds == 0 {
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(worker.report().errors, 1, "{name}");
    }
    running
}

#[tokio::test]
async fn the_errors_of_workers_end_with_a_claim() {
    let share = Share::new();
    let first = filled(&[("chunk_store", share.name())]).await;
    first.node.compactor.expire().await.unwrap();

    let second = Testbed::new(NOW, &[("chunk_store", share.name())]).await;
    let _running = run_until_workers_fail(&second).await;
    assert_eq!(findings(&second).await, [("store_not_owned".to_owned(), 3)]);

    claim(&second).await;
    assert_eq!(findings(&second).await, []);
}

#[tokio::test]
async fn the_errors_of_workers_end_when_the_store_is_mounted() {
    let share = Share::new();
    let bed = filled(&[("chunk_store", share.name())]).await;
    bed.node.compactor.expire().await.unwrap();
    share.unmount();

    let bed = Box::pin(bed.restart()).await;
    let _running = run_until_workers_fail(&bed).await;
    let found = findings(&bed).await;
    assert!(matches!(&found[..], [(kind, 3..)] if kind == "store_empty"), "{found:?}");

    share.mount();
    assert_eq!(findings(&bed).await, []);
}

#[tokio::test]
async fn a_second_node_deletes_nothing_until_it_claims_the_store_from_the_first() {
    let share = Share::new();
    let first = filled(&[("chunk_store", share.name())]).await;
    first.node.compactor.expire().await.unwrap();

    let second = Testbed::new(NOW, &[("chunk_store", share.name()), ("limits.retention_period", "8d")]).await;
    second.node.compactor.reconcile().await.unwrap();
    second.node.compactor.expire().await.unwrap_err();
    assert_eq!(problems(&second), ["store_not_owned"]);
    assert_complete(&first).await;

    claim(&second).await;
    let second = second.restart().await;
    second.node.compactor.expire().await.unwrap();
    assert_eq!(packs(&share.path).len(), 2);

    first.set_clock(NOW + DAY);
    first.node.compactor.expire().await.unwrap_err();
}

#[tokio::test]
async fn a_disk_image_of_a_node_deletes_nothing_once_the_original_has_run_again() {
    for restarts in [false, true] {
        let share = Share::new();
        let flags = [("chunk_store", share.name())];
        let mut original = filled(&flags).await;
        original.node.compactor.expire().await.unwrap();

        // Nothing in the data directory says that it is a copy.
        let image = Testbed::new(NOW, &flags).await;
        std::fs::copy(original.dir.path().join("stores.claims"), image.dir.path().join("stores.claims"))
            .unwrap();
        if restarts {
            original = Box::pin(original.restart()).await;
        } else {
            original.set_clock(NOW + DAY / 24);
        }
        original.node.compactor.expire().await.unwrap();

        let image = restart_with(image, &[]).await;
        let error = run_move(&image).await.unwrap_err().to_string();
        assert!(error.contains("another copy of this node"), "{error}");
        assert_eq!(packs(&share.path).len(), 3);

        claim(&image).await;
        run_move(&image).await.unwrap();
        assert_eq!(packs(&share.path).len(), 0);
    }
}

#[tokio::test]
async fn a_node_that_takes_its_store_back_does_not_erase_the_lines_that_were_imported_meanwhile() {
    let share = Share::new();
    let flags = [("chunk_store", share.name())];
    let first = filled(&flags).await;
    first.node.deletes.create("fake", r#"{app="a"} |= "secret""#, NOW - 1, NOW).await.unwrap();
    for days in 2..5 {
        first.set_clock(NOW + days * DAY);
        Box::pin(first.node.compactor.expire()).await.unwrap();
        Box::pin(first.node.compactor.erase(&first.node.ingester)).await.unwrap();
    }
    assert_eq!(query(&first, NOW - 1).await, (1, String::new()));

    let second = Testbed::new(NOW, &flags).await;
    claim(&second).await;
    second.push(&[(&[("app", "a")], NOW, "secret again".to_owned(), Vec::new())]).await;
    second.flush().await;
    let first = Box::pin(first.restart()).await;
    first.node.compactor.reconcile().await.unwrap();
    claim(&first).await;

    let (lines, warnings) = query(&first, NOW - 1).await;
    assert!(lines == 2 && warnings.contains("is held"), "{lines} {warnings}");
}

#[tokio::test]
async fn a_restored_node_does_not_take_a_store_that_an_older_release_left_unclaimed() {
    let share = Share::new();
    let backup = Share::new();
    let original = filled(&[("chunk_store", share.name())]).await;
    backup.back_up(&original).await.unwrap();
    assert!(!share.path.join("@owner").exists());

    let spare = Testbed::new(NOW, &[("chunk_store", share.name()), ("limits.retention_period", "8d")]).await;
    for name in ["stores.origin", "stores.json"] {
        std::fs::remove_file(spare.dir.path().join(name)).unwrap();
    }
    let (spare, report) = backup.restore(spare).await;

    assert!(report.warnings.concat().contains("grapevine store claim"), "{report:?}");
    spare.node.compactor.expire().await.unwrap_err();
    original.node.compactor.expire().await.unwrap();
    assert_complete(&original).await;
}

#[tokio::test]
async fn packs_wait_in_the_spool_until_the_chunk_store_is_mounted_or_given_up() {
    for is_lost in [false, true] {
        let share = Share::new();
        let flags = [("chunk_store", share.name())];
        let bed = filled(&flags).await;
        bed.node.compactor.expire().await.unwrap();
        share.unmount();

        let bed = restart_with(bed, &flags).await;
        bed.push(&[(&[("app", "a")], NOW, "new".to_owned(), Vec::new())]).await;
        bed.node.ingester.flush_all().await.unwrap_err();
        bed.node.compactor.expire().await.unwrap_err();
        assert_eq!(problems(&bed), ["store_empty"]);

        if is_lost {
            claim(&bed).await
        } else {
            share.mount()
        }
        bed.flush().await;
        assert_eq!(packs(&share.path).len(), if is_lost { 1 } else { 4 });
        assert_eq!(query(&bed, NOW - 20 * DAY).await.1.is_empty(), !is_lost);
    }
}

#[tokio::test]
async fn a_reinstalled_node_finds_the_days_of_a_cold_store_that_is_mounted_late() {
    let cold = Share::new();
    let flags = [("cold.store", cold.name())];
    run_move(&filled(&flags).await).await.unwrap();
    // All test nodes have the same seed, and would draw the same ID.
    std::fs::write(cold.path.join("@cold"), "0123456789abcdef").unwrap();
    cold.unmount();

    let bed = Testbed::new(NOW, &flags).await;
    run_move(&bed).await.unwrap();
    std::fs::remove_dir_all(&cold.path).unwrap();
    cold.mount();
    run_move(&bed).await.unwrap();
    bed.node.compactor.expiry().rebuilder.rebuild_indexes().await.unwrap();

    assert_eq!(query(&bed, NOW - 20 * DAY).await, (2, String::new()));
}

#[tokio::test]
async fn a_folder_that_cannot_be_listed_among_the_days_stops_neither_scans_nor_backups() {
    let bed = filled(&[]).await;
    for parent in ["fake", "fake/2026-11-25"] {
        let folder = super::own(&bed).join(parent).join("lost+found");
        std::fs::create_dir(&folder).unwrap();
        // Unlike a missing permission, this name also fails the listing of root.
        std::fs::write(folder.join("line\nbreak"), "").unwrap();
    }
    assert!(bed.node.store.list("fake").await.is_err());

    assert_eq!(crate::packs::listing::sizes(&bed.node.store).await.unwrap().len(), 3);
    bed.node.compactor.reconcile_day("2026-11-25".parse().unwrap()).await.unwrap();
    Share::new().back_up(&bed).await.unwrap();
}

#[tokio::test]
async fn doctor_reports_a_chunk_store_that_cannot_be_written() {
    let share = Share::new();
    let bed = filled(&[("chunk_store", share.name())]).await;
    let is_reported = async || bed.call("POST", "/doctor", None).await.1.contains("` cannot be used: ");
    assert!(!is_reported().await);

    std::fs::remove_dir_all(&share.path).unwrap();
    std::fs::write(&share.path, "").unwrap();
    assert!(is_reported().await);
}
