//! Nodes that are reverted to a disk image, and nodes that only look like it.

use std::path::Path;
use std::process::Command;

use grapevine_base::runtime::env::WallClock;
use tempfile::TempDir;

use super::{
    At, BackupOptions, BackupTarget, DAY, KEEP, NOW, SECOND, Status, Testbed, files, fill, lines, list, node,
    number, problems, process_delete_request, warnings,
};
use crate::backup::destinations::Destination;

/// A copy of a data directory.
pub(super) struct Image(TempDir);

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
}

impl Image {
    pub(super) async fn take(bed: Testbed) -> (Testbed, Image) {
        let now = bed.clock.now();
        let image = Image(tempfile::tempdir().unwrap());
        let (dir, flags) = bed.stop().await;

        copy(dir.path(), image.0.path());
        (Box::pin(Testbed::open(dir, now + SECOND, flags)).await, image)
    }

    pub(super) async fn put_back(&self, bed: Testbed) -> Testbed {
        let now = bed.clock.now();
        let (dir, flags) = bed.stop().await;
        for path in std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()) {
            std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path)).unwrap();
        }

        copy(self.0.path(), dir.path());
        Box::pin(Testbed::open(dir, now + SECOND, flags)).await
    }
}

/// Stores each line in a pack of its own, this many seconds before [`NOW`].
async fn fill_at(bed: &Testbed, lines: &[(i64, &str)]) {
    for (age, line) in lines {
        bed.push(&[(&[("app", "a")], NOW - age * SECOND, (*line).to_owned(), Vec::new())]).await;
        bed.flush().await;
    }
}

/// Compacts the packs of the first day, and deletes their files.
async fn compact(bed: &Testbed) {
    bed.set_clock(bed.clock.now() + DAY);
    bed.node.compactor.compact().await.unwrap();
    bed.flush().await;

    for _ in 0..2 {
        bed.set_clock(bed.clock.now() + 3600 * SECOND);
        Box::pin(bed.node.compactor.expire()).await.unwrap();
    }
}

/// A node that has lost the line `lost`, which the latest snapshot has. The image is of after this many backups.
pub(super) async fn reverted(backups: usize) -> (Testbed, BackupTarget) {
    let bed = node().await;
    let place = BackupTarget::new();
    fill_at(&bed, &[(9, "a"), (8, "b")]).await;
    for _ in 0..backups {
        place.take(&bed).await;
    }

    let (bed, image) = Image::take(bed).await;
    fill_at(&bed, &[(5, "lost")]).await;
    place.take(&bed).await;

    (image.put_back(bed).await, place)
}

#[tokio::test]
async fn the_snapshot_with_the_lines_of_a_reverted_node_stays_until_they_are_back() {
    for backups in [0, 1] {
        let (bed, place) = Box::pin(reverted(backups)).await;
        let held = format!("n1/{}", backups + 1);
        // The node has more lines than the snapshot, in one chunk that spans the time of the lost one.
        fill_at(&bed, &[(2, "c"), (1, "d")]).await;
        compact(&bed).await;

        for day in 2..9 {
            bed.set_clock(NOW + day * DAY);
            let report = place.take(&bed).await;
            assert!(report.warnings.concat().contains(&format!("restore --at {held}")), "{report:?}");
        }
        let oldest = list(&place.store).await.unwrap().remove(0);
        assert_eq!((&oldest.id, oldest.held, problems(&bed)), (&held, true, vec!["failed_backup"]));

        let (bed, report) = Box::pin(place.restore_into(bed, At::Latest)).await;
        assert!(report.warnings.concat().contains(&format!("--at {held}")), "{report:?}");
        assert_eq!(place.take(&bed).await.warnings.len(), 1, "the latest snapshot lacks the line too");

        let (bed, _) = Box::pin(place.restore_into(bed, number(backups as u64 + 1))).await;
        assert_eq!(lines(&bed).await, ["a", "b", "c", "d", "lost"]);
        assert_eq!(place.take(&bed).await.warnings, [""; 0]);
        assert!(!place.ids().await.contains(&held));
    }
}

#[tokio::test]
async fn a_revert_is_noticed_if_the_clock_stands_still_or_goes_back() {
    for later in [NOW, NOW - DAY] {
        let place = BackupTarget::new();
        let take = async |bed: &Testbed, time: i64| {
            bed.set_clock(time);
            let destination = Destination::load(bed.dir.path(), "s3://logs").unwrap();
            let last_snapshot = destination.last_snapshot().cloned();
            let options = BackupOptions { last_snapshot, ..BackupOptions::new("n1", KEEP) };

            let report = Box::pin(bed.node.back_up(&place.store, &options)).await.unwrap();
            destination.record(&report).unwrap();
            report.loss.map(|(number, _)| number)
        };

        let bed = node().await;
        fill(&bed, &["a", "b"]).await;
        take(&bed, NOW).await;
        let (bed, image) = Image::take(bed).await;
        fill(&bed, &["lost"]).await;

        assert_eq!(take(&bed, later).await, None);
        assert_eq!(take(&image.put_back(bed).await, NOW).await, Some(2));
    }
}

#[tokio::test]
async fn a_forgotten_snapshot_is_no_loss_if_its_lines_were_compacted_or_deleted() {
    let bed = node().await;
    let place = BackupTarget::new();
    fill_at(&bed, &[(9, "a"), (8, "card"), (8, "b")]).await;
    place.take(&bed).await;

    // The run was killed before it recorded its snapshot.
    Status::default().write(bed.dir.path()).unwrap();
    fill_at(&bed, &[(1, "c")]).await;
    compact(&bed).await;
    bed.node.deletes.create("fake", r#"{app="a"} |= "card""#, NOW - DAY, NOW).await.unwrap();
    bed.set_clock(NOW + 3 * DAY);
    process_delete_request(&bed).await;

    let report = place.take(&bed).await;
    assert_eq!((report.packs, report.lines, report.warnings, problems(&bed)), (1, 3, vec![], vec![]));
}

#[tokio::test]
async fn the_restore_of_an_earlier_snapshot_is_no_revert() {
    // Release 0.5.0 records a restore only in the status, and not even there for a cluster.
    for unwritten in ["backup.restored", "backup.status"] {
        let (_, place) = Box::pin(reverted(1)).await;
        let (bed, _) = place.restore_new(number(1)).await;
        std::fs::remove_file(bed.dir.path().join(unwritten)).unwrap();

        let report = place.take(&bed).await;
        assert_eq!((report.lines, report.warnings), (2, vec![]));
    }
}

#[tokio::test]
async fn a_reverted_node_reports_only_the_packs_whose_lines_its_store_lacks() {
    for is_one_lost in [false, true] {
        let store = tempfile::tempdir().unwrap();
        let bed = Box::pin(Testbed::new(NOW, &[("chunk_store", store.path().to_str().unwrap())])).await;
        let packs = || files(&store.path().join("fake"));

        // Two packs are interleaved, and the last one shares its timestamp with later lines.
        for age in [9, 8] {
            let entry = |age: i64| (&[("app", "a")][..], NOW - age * SECOND, age.to_string(), Vec::new());
            bed.push(&[entry(age), entry(age - 2)]).await;
            bed.flush().await;
        }
        let others = packs();
        fill_at(&bed, &[(3, "last")]).await;
        let last = packs().into_iter().find(|path| !others.contains(path)).unwrap();

        let (bed, image) = Image::take(bed).await;
        if is_one_lost {
            std::fs::remove_file(&last).unwrap();
            bed.node.compactor.rebuild_day(super::Day::of(NOW)).await.unwrap();
        }
        fill_at(&bed, &[(3, "later"), (1, "latest")]).await;
        compact(&bed).await;
        assert_eq!(packs().len(), 1);

        let bed = image.put_back(bed).await;
        Box::pin(bed.node.compactor.reconcile()).await.unwrap();
        let name = last.file_name().unwrap().to_str().unwrap();

        assert_eq!(bed.node.metrics.missing_packs.get(), i64::from(is_one_lost));
        assert_eq!(lines(&bed).await.len(), 7 - usize::from(is_one_lost));
        let warnings = warnings(&bed).await;
        assert!(if is_one_lost { warnings.contains(name) } else { warnings.is_empty() }, "{warnings}");
    }
}
