//! Tests of the cold tier, and of the maintenance that must cover it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use grapevine_cluster::reporting::status::Holds;
use tokio::time::{sleep, timeout};

use super::{
    DAY, NOW, Share, assert_complete, damage, filled, own, packs, problems, query, restart_with, run_move,
    text,
};
use crate::node::open_store;
use crate::testbed::Testbed;

/// A node that has moved its old days.
async fn tiered(flags: &[(&str, &str)]) -> (Testbed, Share) {
    let cold = Share::new();
    let bed = filled(&[&[("cold.store", cold.name())], flags].concat()).await;
    run_move(&bed).await.unwrap();
    (bed, cold)
}

fn counts(bed: &Testbed, cold: &Share) -> (usize, usize) {
    (packs(&own(bed)).len(), packs(&cold.path).len())
}

#[tokio::test]
async fn old_days_move_and_return_when_the_setting_is_removed() {
    let (bed, cold) = tiered(&[]).await;
    assert_eq!(counts(&bed, &cold), (2, 1));
    assert_complete(&bed).await;
    let bed = restart_with(bed, &[]).await;
    run_move(&bed).await.unwrap();
    assert_eq!(counts(&bed, &cold), (3, 0));
    assert_complete(&bed).await;
}

#[tokio::test]
async fn a_full_disk_moves_days_early_and_evicts_none() {
    let (bed, cold) = tiered(&[("disk.size_max", "1B")]).await;
    bed.node.compactor.evict_if_full().await.unwrap();
    assert_eq!(counts(&bed, &cold), (1, 2));
    let bed = bed.restart().await;
    bed.node.mover.prepare(&bed.node.config).await;
    assert_complete(&bed).await;
}

#[tokio::test]
async fn only_queries_of_cold_days_warn_while_the_store_is_away() {
    let (bed, cold) = tiered(&[]).await;
    cold.unmount();
    run_move(&bed).await.unwrap_err();
    bed.push(&[(&[("app", "a")], NOW, "new".to_owned(), Vec::new())]).await;
    bed.flush().await;
    assert_eq!(query(&bed, NOW - 2 * DAY).await, (5, String::new()));
    let (lines, warnings) = query(&bed, NOW - 20 * DAY).await;
    assert!(lines == 5 && warnings.contains("2026-11-16"), "{lines} {warnings}");
    assert_eq!(problems(&bed), ["store_unavailable"]);
    Share::new().back_up(&bed).await.unwrap_err();
    // Commands open the store in their own process.
    open_store(&bed.node.config, 1, |_| None).unwrap().list("").await.unwrap_err();
    cold.mount();
    run_move(&bed).await.unwrap();
    assert_eq!(query(&bed, NOW - 20 * DAY).await, (7, String::new()));
}

#[tokio::test]
async fn retention_deletes_cold_days() {
    let (bed, cold) = tiered(&[]).await;
    let bed = restart_with(bed, &[("cold.store", cold.name()), ("limits.retention_period", "8d")]).await;
    bed.node.compactor.expire().await.unwrap();
    assert_eq!(counts(&bed, &cold), (2, 0));
}

#[tokio::test]
async fn retention_leaves_the_files_of_other_programs() {
    let (bed, cold) = tiered(&[]).await;
    let bed = restart_with(bed, &[("cold.store", cold.name()), ("limits.retention_period", "8d")]).await;
    let pack = packs(&cold.path).remove(0);
    let day = pack.iter().nth_back(2).unwrap().display();

    let names = [
        format!("db-dumps/{day}/shop.sql"),
        format!("db-dumps/{day}/pg/{:032x}.gz", 1),
        format!("db-dumps/{day}/10-30/{:032x}.gz", 1),
        format!("fake/{day}/notes.txt"),
    ];
    let files = Vec::from_iter(names.iter().flat_map(|name| [cold.path.join(name), own(&bed).join(name)]));
    for file in &files {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "not a pack").unwrap();
    }
    bed.node.compactor.expire().await.unwrap();

    assert!(!pack.exists());
    for file in &files {
        assert!(file.exists(), "{} is gone", file.display());
    }
}

#[tokio::test]
async fn a_delete_request_is_done_only_when_the_cold_store_has_lost_the_lines() {
    let (bed, cold) = tiered(&[]).await;
    let (node, mut now) = (&bed.node, NOW);
    node.deletes.create("fake", r#"{app="a"} |= "secret 10""#, 0, NOW).await.unwrap();
    let mut round = async || {
        now += 2 * DAY;
        bed.set_clock(now);
        node.compactor.expire().await.unwrap();
        Box::pin(node.compactor.erase(&node.ingester)).await.unwrap();
        bed.flush().await;
        node.deletes.is_done_here(&node.deletes.list("fake")[0])
    };
    round().await;
    cold.unmount();
    run_move(&bed).await.unwrap_err();
    assert_eq!([round().await, round().await], [false; 2]);
    cold.mount();
    run_move(&bed).await.unwrap();
    assert!(round().await);
    let stored = text(&cold.path);
    assert!(stored.contains("public 10") && !stored.contains("secret 10"), "{stored}");
    assert_eq!(query(&bed, NOW - 20 * DAY).await, (5, String::new()));
}

#[tokio::test]
async fn the_scrub_finds_a_damaged_cold_pack_and_a_backup_repairs_it() {
    let ((bed, cold), backup) = (tiered(&[("housekeeping.scrub_bucket_passes", "1")]).await, Share::new());
    backup.back_up(&bed).await.unwrap();
    let pack = packs(&cold.path).remove(0);
    let intact = std::fs::read(&pack).unwrap();
    damage(&pack);
    bed.node.compactor.scrub(true).await.unwrap_err();
    await_damage(&bed, true).await;
    let (bed, report) = backup.restore(bed).await;
    assert_eq!((report.copied, report.replaced), (0, 1));
    await_damage(&bed, false).await;
    run_move(&bed).await.unwrap();
    assert_eq!((counts(&bed, &cold), std::fs::read(&pack).unwrap()), ((2, 1), intact));
}

async fn await_damage(bed: &Testbed, is_reported: bool) {
    let waiting = async {
        while problems(bed).contains(&"damaged_pack") != is_reported {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.unwrap();
}

#[tokio::test]
async fn a_lost_index_is_rebuilt_from_both_tiers() {
    let (bed, _cold) = tiered(&[]).await;
    let (dir, flags) = bed.stop().await;
    for folder in ["index", "wal"] {
        std::fs::remove_dir_all(dir.path().join(folder)).unwrap();
    }
    let bed = Testbed::open(dir, NOW, flags).await;
    bed.node.mover.prepare(&bed.node.config).await;
    bed.node.compactor.prepare().await;
    assert_eq!(query(&bed, NOW - 20 * DAY).await.0, 6);
}

#[tokio::test]
async fn capacity_and_load_count_cold_days_separately() {
    let (bed, cold) = tiered(&[]).await;
    let size = |path: &std::path::Path| std::fs::metadata(path).unwrap().len();
    let local: Vec<u64> = packs(&own(&bed)).iter().map(|path| size(path)).collect();
    assert_eq!(bed.node.load().await.unwrap().pack_bytes, local[0] + local[1]);

    // Both directories of this test are on one disk, where a move frees nothing.
    let growth = bed.get("/capacity", &[]).await[0]["growth"].take();
    assert!(growth["days"].as_array().unwrap().len() == 10 && growth["kept"].is_null(), "{growth}");
    bed.node.compactor.expiry().budget.cold.lock().unwrap().as_mut().unwrap().is_same_disk = false;

    let response = bed.get("/capacity", &[]).await;
    let du = std::process::Command::new("du")
        .arg("-sk")
        .arg(bed.dir.path().join("index/2026-11-25"))
        .output()
        .unwrap();
    let index_kib: u64 = String::from_utf8(du.stdout).unwrap().split('\t').next().unwrap().parse().unwrap();
    let [day]: [u64; 1] = serde_json::from_value(response[0]["growth"]["days"].clone()).unwrap();
    // The day and the pack have a folder each, and the pack fills its last block by half.
    assert_eq!((day - local[0]).div_ceil(1024), index_kib + 2 * 4 + 2);
    assert_eq!(response[0]["growth"]["kept"], 8);
    assert_eq!(response[0]["cold_store"]["bytes"], size(&packs(&cold.path)[0]));
}

#[tokio::test]
async fn an_index_that_was_lost_while_the_store_was_away_still_warns_after_a_restart() {
    let (bed, cold) = tiered(&[]).await;
    let (dir, flags) = bed.stop().await;
    cold.unmount();
    std::fs::remove_dir_all(dir.path().join("index")).unwrap();
    let mut bed = Box::pin(Testbed::open(dir, NOW, flags)).await;
    for round in 0..2 {
        bed.node.compactor.prepare().await;
        assert_ne!(query(&bed, NOW - 20 * DAY).await.1, "");
        bed.push(&[(&[("app", "a")], NOW, round.to_string(), Vec::new())]).await;
        bed.flush().await;
        bed = Box::pin(bed.restart()).await;
    }
}

#[tokio::test]
async fn a_copied_data_directory_does_not_empty_the_store_of_the_original() {
    let ((bed, cold), copy) = (tiered(&[]).await, tempfile::tempdir().unwrap());
    for name in ["stores.json", "stores.origin"] {
        std::fs::copy(bed.dir.path().join(name), copy.path().join(name)).unwrap();
    }
    let mut config = grapevine_base::config::Config::default();
    config.server.data_dir = copy.path().to_owned();
    let error = crate::stores::open::record_stores(&config, &|_| None).unwrap_err().to_string();
    assert!(error.contains("was copied") && error.contains(cold.name()), "{error}");
}

#[tokio::test]
async fn a_delete_request_waits_for_a_cold_store_whose_index_is_lost() {
    let (bed, cold) = tiered(&[]).await;
    bed.node.deletes.create("fake", r#"{app="a"} |= "secret 10""#, 0, NOW).await.unwrap();
    let (dir, flags) = bed.stop().await;
    cold.unmount();
    std::fs::remove_dir_all(dir.path().join("index")).unwrap();
    let bed = Box::pin(Testbed::open(dir, NOW, flags)).await;
    bed.node.compactor.prepare().await;
    for days in 2..5 {
        bed.set_clock(NOW + days * DAY);
        Box::pin(bed.node.compactor.erase(&bed.node.ingester)).await.unwrap();
    }
    assert!(!bed.node.deletes.is_done_here(&bed.node.deletes.list("fake")[0]));
}

#[tokio::test]
async fn neither_retention_nor_a_move_deletes_in_the_cold_store_of_another_cluster() {
    let (bed, cold) = tiered(&[]).await;
    std::fs::write(cold.path.join("@cluster"), "other").unwrap();
    let bed = restart_with(bed, &[]).await;
    let error = run_move(&bed).await.unwrap_err().to_string();
    assert!(error.contains("belongs to the cluster"), "{error}");
    let bed = restart_with(bed, &[("cold.store", cold.name()), ("limits.retention_period", "8d")]).await;
    bed.node.compactor.expire().await.unwrap();
    assert_eq!(counts(&bed, &cold), (2, 1));
}

#[tokio::test]
async fn the_folders_of_other_programs_are_neither_searched_nor_indexed() {
    let (bed, cold) = tiered(&[]).await;
    let dumps = cold.path.join("dumps/2020-01-01");
    std::fs::create_dir_all(dumps.join("line\nbreak")).unwrap();
    std::fs::write(cold.path.join(OsStr::from_bytes(b"caf\xe9")), "text").unwrap();
    std::os::unix::fs::symlink(&cold.path, dumps.join("loop")).unwrap();

    let bed = bed.restart().await;
    run_move(&bed).await.unwrap();
    bed.node.compactor.reconcile().await.unwrap();
    Share::new().back_up(&bed).await.unwrap();

    assert_eq!(bed.node.compactor.stored_days().await.unwrap().len(), 3);
    assert_complete(&bed).await;
}

#[tokio::test]
async fn each_deleted_file_is_counted_once_with_its_reason() {
    let deleted = |bed: &Testbed| {
        let text = bed.node.metrics.text();
        Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("grapevine_packs_deleted_total")))
            .concat()
    };
    let (bed, cold) = tiered(&[]).await;
    assert_eq!(deleted(&bed), r#"{reason="copied"} 1"#);

    let bed = restart_with(bed, &[("cold.store", cold.name()), ("limits.retention_period", "8d")]).await;
    bed.node.compactor.expire().await.unwrap();
    assert_eq!(deleted(&bed), r#"{reason="expired"} 1"#);
}

#[tokio::test]
async fn nothing_moves_to_a_mount_point_that_a_new_node_has_marked() {
    let (bed, cold) = tiered(&[]).await;
    bed.push(&[(&[("app", "a")], NOW - 12 * DAY, "late".to_owned(), Vec::new())]).await;
    bed.flush().await;
    cold.unmount();

    for (marker, moved) in [("0123456789abcdef", 0), ("accepted", 1)] {
        std::fs::write(cold.path.join("@cold"), marker).unwrap();

        assert_eq!(run_move(&bed).await.is_ok(), moved > 0);
        assert_eq!(counts(&bed, &cold).1, moved);
    }
}
