//! Tests that a compacted pack is rebuilt from its source packs after the chunk store was rolled back.

use std::path::{Path, PathBuf};

use grapevine_base::runtime::env::WallClock;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_querier::subquery::completeness::lacks;
use grapevine_storage::index::TimeRange;

use super::{Bed, DAY, Day, pairs};

/// The paths and contents of objects.
type SavedObjects = Vec<(PathBuf, Vec<u8>)>;

fn tomorrow() -> Day {
    Day(DAY.0 + 1)
}

fn restore(saved: &[(PathBuf, Vec<u8>)]) {
    saved.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
}

impl Bed {
    fn saved(&self) -> SavedObjects {
        self.objects().into_iter().map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect()
    }

    async fn merged() -> (Self, SavedObjects) {
        Bed::merged_with(&[]).await
    }

    /// Compacts four packs into one and deletes them. Also returns a copy of the original objects.
    async fn merged_with(flags: &[(&str, &str)]) -> (Self, SavedObjects) {
        let bed = Bed::new(flags).await;
        for hour in 1..5 {
            bed.set_time(DAY, hour);
            bed.push(&["a", "b"], &format!("line {hour}")).await;
        }
        let saved = bed.saved();
        bed.set_time(tomorrow(), 12);
        bed.compactor().compact().await.unwrap();
        bed.upload_and_delete(13).await;
        assert_eq!((saved.len(), bed.objects().len()), (4, 1));
        (bed, saved)
    }

    /// Uploads pending packs and deletes those that are marked for deletion, at a given hour of the next day.
    async fn upload_and_delete(&self, hour: i64) {
        self.node.ingester.flush_all().await.unwrap();
        self.compactor().expire().await.unwrap();
        self.set_time(tomorrow(), hour);
        self.compactor().expire().await.unwrap();
    }

    fn has(&self, path: &Path) -> bool {
        self.objects().iter().any(|object| object == path)
    }
}

#[tokio::test]
async fn a_lost_pack_is_rebuilt_from_its_source_packs() {
    let (bed, saved) = Bed::merged().await;
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    restore(&saved);
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
    bed.upload_and_delete(14).await;
    assert_eq!((bed.objects().len(), bed.found()), (1, pairs(&[("a", 1), ("b", 1)])));
    assert!(saved.iter().all(|(path, _)| !bed.has(path)), "what was restored is given up again");
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0, "it is stored");
}

#[tokio::test]
async fn partly_restored_sources_are_queryable_and_the_lost_pack_stays_missing() {
    let (bed, saved) = Bed::merged().await;
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    restore(&saved[..3]);
    for _ in 0..2 {
        bed.compactor().reconcile().await.unwrap();
        assert_eq!(bed.node.metrics.missing_packs.get(), 1);
        assert_eq!(bed.found(), pairs(&[("a", 2), ("b", 2)]), "chunks of the lost pack and of one more");
        bed.upload_and_delete(14).await;
        assert_eq!(
            bed.objects().len(),
            4,
            "the one more, and those it was made of for when the rest is back"
        );
    }
}

#[tokio::test]
async fn a_pack_stays_missing_until_all_its_sources_are_restored() {
    let (bed, saved) = Bed::merged().await;
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    bed.compactor().reconcile().await.unwrap();
    for (back, hour) in (0..4).zip(14..) {
        assert_eq!(bed.node.metrics.missing_packs.get(), 1, "{back} of four are back");
        restore(&saved[back..=back]);
        bed.compactor().rescan_missing().await.unwrap();
        bed.upload_and_delete(hour).await;
    }
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
    bed.upload_and_delete(20).await;
    assert_eq!(
        (bed.objects().len(), bed.found()),
        (1, pairs(&[("a", 1), ("b", 1)])),
        "no line is there twice"
    );
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0, "it is stored");
}

#[tokio::test]
async fn a_partly_recovered_pack_that_is_lost_is_rebuilt_again() {
    let (bed, saved) = Bed::merged().await;
    let clear = || bed.objects().into_iter().for_each(|object| std::fs::remove_file(object).unwrap());
    for _ in 0..2 {
        clear();
        restore(&saved[..3]);
        bed.compactor().reconcile().await.unwrap();
        bed.upload_and_delete(14).await;
        bed.compactor().rescan_missing().await.unwrap();
        assert_eq!((bed.node.metrics.missing_packs.get(), bed.objects().len()), (1, 4));
    }
}

#[tokio::test]
async fn recovering_a_lost_pack_does_not_require_its_expired_data() {
    let rules = r#"[{ selector = '{app="b"}', priority = 1, period = "1d" }]"#;
    let (bed, saved) = Bed::merged_with(&[("limits.retention_stream", rules)]).await;
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    bed.set_time(Day(DAY.0 + 2), 12);
    bed.compactor().expire().await.unwrap();
    restore(&saved);
    bed.compactor().reconcile().await.unwrap();
    assert_eq!((bed.node.metrics.missing_packs.get(), bed.found()), (0, pairs(&[("a", 1)])));
}

#[tokio::test]
async fn a_restored_pack_is_detected_within_a_minute_and_no_longer_reported() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let day = bed.node.index.day(DAY).unwrap().unwrap();
    let (object, saved) = (bed.objects().remove(0), bed.saved());
    // Another node announced the pack, but it was missing. No query would notice that it has reappeared.
    let packs = day.read(|snapshot| snapshot.packs()).unwrap();
    let (id, key) = packs.into_iter().map(|(id, record)| (id, record.object_key)).next().unwrap();
    bed.node.index.drop_day(DAY).unwrap();
    std::fs::remove_file(&object).unwrap();
    bed.node.index.day_or_create(DAY).unwrap().note_lost(id, &key).unwrap();
    let named =
        || lacks(&bed.node.index, &["fake".into()], TimeRange::ALL, &TokenRangeSet::all()).unwrap().len();
    bed.compactor().rescan_missing().await.unwrap();
    assert_eq!((named(), bed.node.metrics.missing_packs.get()), (1, 1));
    restore(&saved);
    bed.compactor().rescan_missing().await.unwrap();
    assert_eq!((named(), bed.node.metrics.missing_packs.get(), bed.found()), (0, 0, pairs(&[("a", 1)])));
}

#[tokio::test]
async fn days_without_missing_packs_are_not_listed_again() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    bed.compactor().reconcile().await.unwrap();
    // If it were still listed, it would be reported as missing.
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    bed.compactor().rescan_missing().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
}

#[tokio::test]
async fn restoring_older_packs_does_not_restore_deleted_lines() {
    let bed = Bed::new(&[]).await;
    bed.append(&["a"], "secret=0").await;
    for (hour, secret) in [(13, 1), (14, 0)] {
        bed.set_time(DAY, hour);
        bed.push(&["a"], &format!("secret={secret}")).await;
    }
    let saved = bed.saved();
    bed.node.deletes.create("fake", r#"{app="a"} |= "secret=1""#, 0, bed.clock.now()).await.unwrap();
    for hour in [15, 16, 17] {
        bed.set_time(tomorrow(), hour);
        bed.compactor().erase(&bed.node.ingester).await.unwrap();
        bed.compactor().compact().await.unwrap();
        bed.upload_and_delete(hour).await;
    }
    let known = bed.found();
    assert_eq!((bed.objects().len(), &known), (1, &pairs(&[("a", 1)])), "one pack without the deleted line");
    bed.objects().iter().for_each(|path| std::fs::remove_file(path).unwrap());
    restore(&saved);
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.found(), known, "nothing was taken in");
    assert_eq!(bed.node.metrics.missing_packs.get(), 1);
}

#[tokio::test]
async fn recovery_omits_deleted_lines_when_only_the_delete_request_records_them() {
    let (bed, saved) = Bed::merged().await;
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    // This simulates a node that joined after the deletion and learned of it from the others.
    bed.set_time(DAY, 20);
    let id = bed.node.deletes.create("fake", r#"{app="c"}"#, 0, bed.clock.now()).await.unwrap();
    bed.node.deletes.mark_processed("fake", &id).await.unwrap();
    bed.set_time(tomorrow(), 14);
    restore(&saved[..3]);
    bed.compactor().reconcile().await.unwrap();
    bed.upload_and_delete(15).await;
    assert_eq!((bed.node.metrics.missing_packs.get(), bed.found()), (1, pairs(&[("a", 1), ("b", 1)])));
    restore(&saved);
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0, "as much as was lost is the lost one");
}
