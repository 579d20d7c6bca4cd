//! Tests that a delete request removes the matching text from every file and keeps all other entries.

use std::collections::BTreeSet;
use std::io::Read;

use flate2::read::MultiGzDecoder;
use grapevine_base::disk::Watermark;
use grapevine_base::runtime::env::WallClock;
use grapevine_ingest::deletes::Status;

use super::{Bed, DAY, Day, at, pairs};

const SECRETS: &str = r#"{app="a"} | logfmt | secret="1""#;

impl Bed {
    /// What `zcat` of every pack in the chunk store and the spool prints.
    fn text(&self) -> String {
        let mut text = String::new();
        let spool = std::fs::read_dir(self.dir.path().join("spool")).unwrap();
        let spooled = spool.map(|entry| entry.unwrap().path());
        for path in self.objects().into_iter().chain(spooled) {
            MultiGzDecoder::new(std::fs::File::open(path).unwrap()).read_to_string(&mut text).unwrap();
        }
        text
    }

    async fn request(&self, query: &str) {
        self.node.deletes.create("fake", query, 0, self.clock.now()).await.unwrap();
    }

    fn statuses(&self) -> Vec<Status> {
        let requests = self.node.deletes.list("fake");
        requests.iter().map(|request| self.node.deletes.status(request)).collect()
    }

    /// Runs one round of the deletion workers at an hour of a day.
    async fn run_delete_round(&self, day: Day, hour: i64) {
        self.set_time(day, hour);
        self.compactor().expire().await.unwrap();
        self.compactor().erase(&self.node.ingester).await.unwrap();
        self.node.ingester.flush_all().await.unwrap();
    }

    /// Lines of two apps in two packs and in heads, half of them secret.
    async fn with_secrets() -> Self {
        let bed = Bed::new(&[]).await;
        for hour in 1..3 {
            bed.set_time(DAY, hour);
            bed.push(&["a", "b"], &format!("hour={hour} secret=0")).await;
            bed.set_time(DAY, hour + 3);
            bed.push(&["a", "b"], &format!("hour={hour} secret=1")).await;
        }
        bed.set_time(DAY, 8);
        bed.append(&["a", "b"], "hour=8 secret=1").await;
        bed
    }
}

fn tomorrow() -> Day {
    Day(DAY.0 + 1)
}

#[tokio::test]
async fn only_deleted_lines_are_removed_from_every_pack() {
    let bed = Bed::with_secrets().await;
    bed.request(SECRETS).await;
    bed.run_delete_round(DAY, 20).await;
    assert_eq!(bed.text().matches("secret=1 of a").count(), 3, "it can still be taken back");
    bed.run_delete_round(tomorrow(), 9).await;
    assert_eq!(bed.statuses(), [Status::Received], "the old objects are there for queries that began before");
    bed.run_delete_round(tomorrow(), 10).await;
    assert_eq!(bed.statuses(), [Status::Processed]);
    let text = bed.text();
    let count = |part: &str| text.matches(part).count();
    assert_eq!((count("secret=1 of a"), count("secret=0 of a"), count("of b")), (0, 2, 5), "{text}");
    assert_eq!(bed.found(), pairs(&[("a", 2), ("b", 5)]));
    assert!(bed.node.metrics.text().contains("loki_compactor_delete_requests_processed_total 1\n"));
}

#[tokio::test]
async fn an_interrupted_deletion_resumes_after_a_restart_even_without_an_index() {
    let bed = Bed::with_secrets().await;
    bed.request(SECRETS).await;
    let bed = bed.restart().await;
    bed.run_delete_round(tomorrow(), 9).await;
    let bed = bed.restart().await;
    assert_eq!(bed.statuses(), [Status::Received]);
    // Without the index and its copy the tombstones are lost, so the old packs are indexed again.
    std::fs::remove_file(bed.dir.path().join(format!("index/{DAY}/tombstones"))).unwrap();
    bed.node.index.set_aside(DAY, "a test".into()).unwrap();
    bed.run_delete_round(tomorrow(), 9).await;
    assert_eq!(
        bed.statuses(),
        [Status::Received],
        "a day that is not whole may lack packs that hold some of it"
    );
    bed.compactor().rebuild_indexes().await.unwrap();
    assert!(bed.text().contains("secret=1 of a"));
    bed.run_delete_round(tomorrow(), 9).await;
    let bed = bed.restart().await;
    bed.run_delete_round(tomorrow(), 10).await;
    bed.run_delete_round(tomorrow(), 11).await;
    assert_eq!(bed.statuses(), [Status::Processed]);
    let text = bed.text();
    let lines: BTreeSet<&str> = text.lines().collect();
    let count = |part: &str| lines.iter().filter(|line| line.contains(part)).count();
    assert_eq!((count("secret=1 of a"), count("secret=0 of a"), count("of b")), (0, 2, 5), "{text}");
}

#[tokio::test]
async fn a_rebuild_does_not_index_old_packs_with_deleted_lines_even_if_their_successor_is_missing() {
    let bed = Bed::with_secrets().await;
    bed.node.ingester.flush_all().await.unwrap();
    let old = bed.objects();
    bed.request(SECRETS).await;
    bed.run_delete_round(tomorrow(), 9).await;
    let after = pairs(&[("a", 2), ("b", 5)]);
    assert_eq!((bed.found(), bed.text().matches("secret=1 of a").count()), (after.clone(), 3));
    bed.node.index.set_aside(DAY, "a test".into()).unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!((bed.found(), bed.node.metrics.problems.by_kind()), (after.clone(), vec![]));
    bed.node.index.clear_day(DAY).unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.found(), after);

    let new = bed.objects().into_iter().filter(|object| !old.contains(object));
    new.for_each(|object| std::fs::remove_file(object).unwrap());
    bed.node.index.clear_day(DAY).unwrap();
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 2), ("b", 2)]));
    assert!(bed.node.metrics.text().contains("grapevine_problems{kind=\"index_state_lost\"} 1\n"));
}

#[tokio::test]
async fn a_fully_deleted_stream_leaves_the_index_and_no_empty_pack_remains() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    bed.set_time(DAY, 13);
    bed.push(&["a", "b"], "two").await;
    bed.set_time(DAY, 14);
    bed.request(r#"{app="a"}"#).await;
    bed.run_delete_round(tomorrow(), 15).await;
    bed.run_delete_round(tomorrow(), 16).await;
    assert_eq!((bed.found(), bed.objects().len()), (pairs(&[("b", 1)]), 1));
    assert_eq!((bed.text().as_str(), bed.statuses()), ("two of b\n", vec![Status::Processed]));
}

#[tokio::test]
async fn a_day_without_delete_requests_is_unchanged() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    let before = bed.objects();
    let (start, end) = (at(Day(DAY.0 - 5), 0), at(Day(DAY.0 - 4), 0));
    bed.node.deletes.create("fake", r#"{app="a"}"#, start, end).await.unwrap();
    bed.request(r#"{app="a"} |= "two""#).await;
    bed.run_delete_round(tomorrow(), 13).await;
    assert_eq!((bed.objects(), bed.statuses()), (before, vec![Status::Processed; 2]));
}

#[tokio::test]
async fn a_processed_request_leaves_no_text_of_an_expired_stream() {
    let bed =
        Bed::new(&[("limits.retention_stream", r#"[{ selector = '{app="a"}', period = "1d" }]"#)]).await;
    bed.push(&["a", "b"], "secret=1").await;
    bed.request(SECRETS).await;
    for hour in 1..3 {
        bed.run_delete_round(Day(DAY.0 + 3), hour).await;
    }
    assert_eq!(bed.statuses(), [Status::Processed]);
    assert_eq!(bed.text(), "secret=1 of b\n");
}

#[tokio::test]
async fn a_read_only_disk_does_not_stop_a_request() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "flood secret=1").await;
    bed.push(&["a", "b", "c", "d"], "mixed secret=1").await;
    bed.request(SECRETS).await;
    bed.node.disk.set(Watermark::ReadOnly, String::new());

    for hour in 13..16 {
        bed.set_time(tomorrow(), hour);
        bed.compactor().expire().await.unwrap();
        bed.compactor().erase(&bed.node.ingester).await.unwrap();
    }
    assert_eq!((bed.text().lines().count(), bed.statuses()), (3, vec![Status::Processed]));
}

#[tokio::test]
async fn a_processed_request_applies_to_packs_that_turn_up_but_not_to_later_pushes() {
    let bed = Bed::with_secrets().await;
    let other = Bed::new(&[]).await;
    other.set_time(DAY, 7);
    other.push(&["a", "b"], "hour=7 secret=1").await;
    let saved = [&bed, &other].map(|from| {
        let relative = |path: &std::path::Path| path.strip_prefix(from.dir.path()).unwrap().to_owned();
        Vec::from_iter(from.objects().iter().map(|path| (relative(path), std::fs::read(path).unwrap())))
    });

    bed.request(SECRETS).await;
    for hour in 9..11 {
        bed.run_delete_round(tomorrow(), hour).await;
    }
    assert_eq!(bed.statuses(), [Status::Processed]);
    bed.set_time(DAY, 6);
    bed.push(&["a"], "again secret=1").await;

    bed.set_time(tomorrow(), 11);
    for (path, content) in saved.concat() {
        std::fs::create_dir_all(bed.dir.path().join(&path).parent().unwrap()).unwrap();
        std::fs::write(bed.dir.path().join(path), content).unwrap();
    }
    bed.compactor().reconcile().await.unwrap();
    bed.run_delete_round(tomorrow(), 12).await;

    let text = bed.text();
    assert_eq!(text.matches("secret=1 of a").count(), 1, "{text}");
    assert!(text.contains("again secret=1 of a") && text.contains("hour=7 secret=1 of b"), "{text}");
}

#[tokio::test]
async fn a_rewrite_never_has_the_name_of_a_replaced_pack() {
    let bed = Bed::new(&[]).await;
    bed.push(&["b"], "secret=0").await;
    let source = bed.objects();
    bed.push(&["a"], "secret=1").await;
    bed.set_time(tomorrow(), 4);
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();

    bed.request(SECRETS).await;
    for hour in 9..11 {
        bed.run_delete_round(Day(DAY.0 + 2), hour).await;
    }

    assert_eq!((bed.text().lines().count(), bed.found()), (1, pairs(&[("b", 1)])));
    assert_ne!(bed.objects(), source);
}
