//! Tests of compaction, retention, deletion and index rebuilds on a whole node with real files.

#![expect(clippy::disallowed_methods, reason = "the tests damage the index on purpose")]

mod erase;
mod index;
mod others;
mod restored;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;

use grapevine_base::disk::Watermark;
use grapevine_base::runtime::env::WallClock;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::push::request::Endpoint;
use grapevine_querier::subquery::completeness::incomplete_days;
use grapevine_storage::index::{Day, Snapshot, TimeRange};
use grapevine_storage::pack::PackReader;
use grapevine_storage::stream::Labels;

use super::Compactor;
use crate::distributor::PushHeaders;
use crate::testbed::Testbed;

const DAY: Day = Day(20_000);
const HOUR_NS: i64 = 3_600_000_000_000;

struct Bed(Testbed);

impl Deref for Bed {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.0
    }
}

impl Bed {
    async fn new(flags: &[(&str, &str)]) -> Self {
        Bed(Testbed::new(at(DAY, 12), flags).await)
    }

    /// Stops the node as a power failure would, and restarts it in the same directory.
    async fn restart(self) -> Self {
        Bed(self.0.restart().await)
    }

    fn compactor(&self) -> &Compactor {
        &self.node.compactor
    }

    fn set_time(&self, day: Day, hour: i64) {
        self.set_clock(at(day, hour));
    }

    /// Pushes one line for each app at the current hour, and flushes them.
    async fn push(&self, apps: &[&str], line: &str) {
        self.append(apps, line).await;
        self.node.ingester.flush_all().await.unwrap();
    }

    /// Pushes one line for each app at the current hour.
    async fn append(&self, apps: &[&str], line: &str) {
        let now = self.clock.now();
        let stream =
            |app: &&str| format!(r#"{{"stream":{{"app":"{app}"}},"values":[["{now}","{line} of {app}"]]}}"#);
        let streams: Vec<String> = apps.iter().map(stream).collect();
        let body = format!(r#"{{"streams":[{}]}}"#, streams.join(","));
        let headers = PushHeaders { content_type: Some("application/json".into()), ..PushHeaders::default() };
        self.node.distributor.push(Endpoint::Loki, "fake".into(), headers, body.into()).await.unwrap();
    }

    /// The apps whose streams a query finds, and how many chunks they have.
    fn found(&self) -> Vec<(String, usize)> {
        let app = |labels: &Labels| labels.get("app").unwrap_or("").to_owned();
        let heads = self.node.ingester.heads().of_tenant("fake", Day::of(i64::MIN), Day::of(i64::MAX));
        let in_heads = heads.iter().filter(|head| !head.extents().concat().is_empty());
        let mut found: BTreeMap<String, usize> = in_heads.map(|head| (app(&head.labels), 0)).collect();

        for day in self.node.index.days().unwrap() {
            let count = |snapshot: &Snapshot<'_>| {
                for stream in snapshot.select("fake", &[], TimeRange::ALL, usize::MAX)? {
                    let chunks = snapshot.chunks_of("fake", stream.id, TimeRange::ALL)?;
                    *found.entry(app(&stream.labels)).or_default() += chunks.len();
                }
                Ok(())
            };
            self.node.index.day(day).unwrap().unwrap().read(count).unwrap();
        }
        found.into_iter().collect()
    }

    fn objects(&self) -> Vec<PathBuf> {
        let mut folders = vec![self.dir.path().join("packs")];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() { folders.push(path) } else { files.push(path) }
            }
        }
        files.sort();
        files
    }
}

fn at(day: Day, hour: i64) -> i64 {
    day.timestamps().start() + hour * HOUR_NS
}

fn pairs(pairs: &[(&str, usize)]) -> Vec<(String, usize)> {
    pairs.iter().map(|(app, chunks)| ((*app).to_owned(), *chunks)).collect()
}

#[tokio::test]
async fn small_packs_of_a_past_day_are_compacted_and_deleted_after_the_grace_period() {
    let bed = Bed::new(&[]).await;
    for hour in 1..5 {
        bed.set_time(DAY, hour);
        bed.push(&["a", "b"], &format!("line {hour}")).await;
    }
    assert_eq!((bed.objects().len(), bed.found()), (4, pairs(&[("a", 4), ("b", 4)])));
    bed.set_time(Day(DAY.0 + 1), 12);
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();
    assert_eq!((bed.objects().len(), bed.found()), (5, pairs(&[("a", 1), ("b", 1)])));
    bed.compactor().expire().await.unwrap();
    assert_eq!(bed.objects().len(), 5, "queries that began before may still read them");
    let successors = crate::packs::catalog::replaced::successors(&bed.node.index).unwrap();
    assert!(
        successors.len() == 4 && successors.values().all(|new| !successors.contains_key(new)),
        "{successors:?}"
    );
    bed.set_time(Day(DAY.0 + 1), 13);
    bed.compactor().expire().await.unwrap();
    assert_eq!((bed.objects().len(), bed.found()), (1, pairs(&[("a", 1), ("b", 1)])));
    bed.compactor().compact().await.unwrap();
    assert_eq!(
        bed.compactor().reconcile_day(DAY).await.unwrap(),
        crate::packs::catalog::rebuild::ReconcileReport::default()
    );
}

#[tokio::test]
async fn compaction_of_a_past_day_copies_large_blocks_unchanged() {
    let bed = Bed::new(&[]).await;
    let line = Vec::from_iter((0..10_000_u64).map(|n| (n * n).to_string())).join(" ");
    for hour in 1..3 {
        bed.set_time(DAY, hour);
        bed.push(&["a"], &line).await;
    }
    let blocks = || {
        let mut blocks = Vec::new();
        for path in bed.objects() {
            let pack = PackReader::open(std::fs::File::open(path).unwrap()).unwrap();
            for chunk in pack.directory().unwrap().chunks() {
                blocks.extend(pack.chunk(chunk).unwrap().blocks.iter().map(|block| block.member().to_vec()));
            }
        }
        blocks
    };
    let before = blocks();

    bed.set_time(Day(DAY.0 + 1), 12);
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();

    assert_eq!(blocks().len(), 2 * before.len());
    assert!(blocks().iter().all(|block| before.contains(block)));
}

#[tokio::test]
async fn a_compaction_that_fails_on_a_disk_error_succeeds_once_the_disk_recovers() {
    let bed = Bed::new(&[]).await;
    for line in ["one", "two"] {
        bed.push(&["a"], line).await;
    }
    bed.set_time(Day(DAY.0 + 1), 12);
    let [spool, elsewhere] = ["spool", "elsewhere"].map(|name| bed.dir.path().join(name));
    std::fs::rename(&spool, &elsewhere).unwrap();
    bed.compactor().compact().await.unwrap_err();
    std::fs::rename(&elsewhere, &spool).unwrap();
    bed.compactor().compact().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 1)]));
}

#[tokio::test]
async fn a_day_that_has_only_a_missing_pack_expires() {
    let bed = Bed::new(&[("limits.retention_period", "4d")]).await;
    let key = format!("fake/{DAY}/0000-ffff/{:032x}.gz", 7);
    bed.node.index.day_or_create(DAY).unwrap().note_lost(grapevine_storage::index::PackId(7), &key).unwrap();
    bed.compactor().expire().await.unwrap();

    bed.set_time(Day(DAY.0 + 5), 1);
    bed.compactor().expire().await.unwrap();

    assert_eq!(bed.node.index.days().unwrap(), []);
}

#[tokio::test]
async fn expired_streams_are_hidden_then_rewritten_and_whole_days_dropped() {
    let rules = r#"[{ selector = '{app=~"short.*"}', priority = 1, period = "1d" }]"#;
    let bed = Bed::new(&[("limits.retention_period", "4d"), ("limits.retention_stream", rules)]).await;
    bed.push(&["long", "short1", "short2", "short3"], "text").await;
    bed.set_time(Day(DAY.0 + 2), 1);
    bed.compactor().expire().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("long", 1)]));
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();
    bed.set_time(Day(DAY.0 + 2), 2);
    bed.compactor().expire().await.unwrap();
    let objects = bed.objects();
    assert_eq!((objects.len(), bed.found()), (1, pairs(&[("long", 1)])));
    let pack = PackReader::open(std::fs::File::open(&objects[0]).unwrap()).unwrap();
    assert_eq!(pack.directory().unwrap().streams.len(), 1, "the rewritten pack holds what has not expired");

    bed.set_time(Day(DAY.0 + 5), 1);
    bed.compactor().expire().await.unwrap();
    assert_eq!((bed.objects(), bed.found()), (vec![], vec![]));
    assert_eq!(bed.node.index.days().unwrap(), []);
}

#[tokio::test]
async fn a_lost_index_is_rebuilt_from_packs_and_keeps_concurrent_flushes() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a", "b"], "one").await;
    bed.node.index.set_aside(DAY, "a test".into()).unwrap();
    assert_eq!(bed.found(), []);
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap().len(), 1);
    bed.set_time(DAY, 13);
    bed.push(&["a"], "two").await;
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 2), ("b", 1)]));
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap(), [""; 0]);

    bed.node.index.drop_day(DAY).unwrap();
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 2), ("b", 1)]));
    let rebuilt = bed.compactor().rebuild_day(DAY).await.unwrap();
    assert_eq!((rebuilt.added.len(), bed.found()), (2, pairs(&[("a", 2), ("b", 1)])));
}

#[tokio::test]
async fn a_spooled_pack_without_its_day_is_indexed_and_one_that_was_never_indexed_is_removed() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    let object = bed.objects().pop().unwrap();
    let key = object.strip_prefix(bed.dir.path().join("packs")).unwrap().display().to_string();
    let dir = tempfile::tempdir().unwrap();
    let spooled = dir.path().join("spool").join(key.replace('/', "@"));
    std::fs::create_dir_all(spooled.parent().unwrap()).unwrap();
    std::fs::copy(&object, &spooled).unwrap();
    let second = Bed(Testbed::open(dir, at(DAY, 12), Vec::new()).await);
    second.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(second.found(), pairs(&[("a", 1)]));
    second.node.ingester.flush_all().await.unwrap();
    assert!(!spooled.exists() && second.objects().len() == 1, "a spooled pack is shipped as any other");

    let other = spooled.with_file_name(format!("fake@{DAY}@0000-0000@{:032x}.gz", 5));
    std::fs::copy(&object, &other).unwrap();
    crate::packs::catalog::rebuild::settle_spool(
        &second.node.index,
        &grapevine_ingest::ingester::packs::spool::Spool::open(other.parent().unwrap()).unwrap(),
    )
    .unwrap();
    assert!(!other.exists());
}

#[tokio::test]
async fn a_flush_that_cannot_create_the_index_leaves_nothing_in_the_spool() {
    let bed = Bed::new(&[]).await;
    bed.append(&["a"], "one").await;
    let in_the_way = bed.dir.path().join("index").join(DAY.to_string());
    std::fs::write(&in_the_way, "no folder").unwrap();
    bed.node.ingester.flush_all().await.unwrap_err();
    assert_eq!(std::fs::read_dir(bed.dir.path().join("spool")).unwrap().count(), 0);
    std::fs::remove_file(in_the_way).unwrap();
    let bed = bed.restart().await;
    assert_eq!(bed.found(), pairs(&[("a", 0)]), "the log still has it");
    bed.node.ingester.flush_all().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 1)]));
}

#[tokio::test]
async fn a_pack_that_is_being_written_is_left_to_its_writer() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    let spool = bed.dir.path().join("spool");
    let object = bed.objects().pop().unwrap();
    let unindexed = spool.join(format!("fake@{DAY}@0000-0000@{:032x}.gz", 5));
    std::fs::copy(&object, &unindexed).unwrap();
    assert_eq!(
        bed.compactor().reconcile_day(DAY).await.unwrap(),
        crate::packs::catalog::rebuild::ReconcileReport::default()
    );
    assert!(unindexed.exists());
    // If the day's index was lost, this pack may be the only copy.
    bed.node.index.day(DAY).unwrap().unwrap().set_incomplete(true).unwrap();
    assert_eq!(bed.compactor().reconcile_day(DAY).await.unwrap().added.len(), 1);
}

#[tokio::test]
async fn damaged_objects_are_reported_and_the_rest_are_indexed() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    bed.set_time(DAY, 13);
    bed.push(&["b"], "two").await;
    let damaged = bed.objects().remove(0);
    std::fs::write(&damaged, "no pack at all").unwrap();
    let found = bed.compactor().rebuild_day(DAY).await.unwrap();
    assert_eq!((found.added.len(), found.unreadable.len(), bed.found().len()), (1, 1, 1));
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap().len(), 1, "answers say so");
    assert!(damaged.ends_with(found.unreadable[0].0.rsplit('/').next().unwrap()));
    bed.compactor().reconcile().await.unwrap();
    assert!(damaged.exists(), "what may be salvaged is not deleted before its time");
    assert!(bed.node.metrics.text().contains("grapevine_chunk_store_orphans 1"));
}

#[tokio::test]
async fn exceeding_the_size_limit_evicts_the_oldest_day_but_not_today() {
    let bed = Bed::new(&[("disk.size_max", "1B")]).await;
    bed.push(&["a"], "old").await;
    bed.set_time(Day(DAY.0 + 1), 1);
    bed.push(&["b"], "new").await;
    for _ in 0..3 {
        bed.compactor().evict_if_full().await.unwrap();
    }
    assert_eq!((bed.found(), bed.objects().len()), (pairs(&[("b", 1)]), 1));
}

#[tokio::test]
async fn compaction_and_uploads_do_not_write_to_a_nearly_full_disk() {
    let bed = Bed::new(&[]).await;
    for hour in 1..4 {
        bed.set_time(DAY, hour);
        bed.push(&["a"], "text").await;
    }
    bed.set_time(Day(DAY.0 + 1), 12);
    bed.node.disk.set(Watermark::ReadOnly, "full".into());
    bed.compactor().compact().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 3)]), "no merge began");
    bed.node.disk.set(Watermark::Free, String::new());
    bed.compactor().compact().await.unwrap();
    bed.node.disk.set(Watermark::ReadOnly, "the disk was unmounted".into());
    let refused = bed.node.ingester.flush_all().await.unwrap_err();
    assert!(format!("{refused:#}").contains("in the spool, because the disk was unmounted"), "{refused:#}");
    assert_eq!(
        (bed.objects().len(), bed.found()),
        (3, pairs(&[("a", 1)])),
        "the merged pack waits in the spool"
    );
    bed.node.disk.set(Watermark::Free, String::new());
    bed.node.ingester.flush_all().await.unwrap();
    assert_eq!(bed.objects().len(), 4);
}

#[tokio::test]
async fn an_unavailable_store_is_not_treated_as_empty() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    bed.node.index.drop_day(DAY).unwrap();
    let [packs, aside] = ["packs", "aside"].map(|name| bed.dir.path().join(name));
    std::fs::rename(&packs, &aside).unwrap();
    // A symbolic link to itself cannot be listed.
    std::os::unix::fs::symlink(&packs, &packs).unwrap();
    bed.compactor().prepare().await;
    let warnings = incomplete_days(&bed.node.index, TimeRange::ALL).unwrap();
    assert!(warnings[0].contains("has not been able to scan the chunk store"), "{warnings:?}");
    std::fs::remove_file(&packs).unwrap();
    std::fs::rename(&aside, &packs).unwrap();
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 1)]));
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap(), [""; 0]);
}

#[tokio::test]
async fn days_that_lost_their_index_are_reported_as_incomplete_until_scanned() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "one").await;
    bed.set_time(Day(DAY.0 + 1), 12);
    bed.push(&["b"], "two").await;
    for day in [DAY, Day(DAY.0 + 1)] {
        bed.node.index.drop_day(day).unwrap();
    }
    bed.compactor().rebuilder.note_missing_days().await.unwrap();
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap().len(), 2);
    bed.compactor().rebuild_indexes().await.unwrap();
    assert_eq!(bed.found(), pairs(&[("a", 1), ("b", 1)]));
    assert_eq!(incomplete_days(&bed.node.index, TimeRange::ALL).unwrap(), [""; 0]);
}

#[tokio::test]
async fn missing_objects_are_counted_unless_they_are_marked_for_deletion() {
    let bed = Bed::new(&[]).await;
    for hour in 1..4 {
        bed.set_time(DAY, hour);
        bed.push(&["a"], "text").await;
    }
    let count = |number| format!("grapevine_chunk_store_missing_packs {number}\n");
    let missing = async || {
        bed.compactor().reconcile().await.unwrap();
        bed.node.metrics.text()
    };
    assert!(missing().await.contains(&count(0)));
    std::fs::remove_file(bed.objects().remove(0)).unwrap();
    let text = missing().await;
    assert!(text.contains(&count(1)), "{text}");
    assert_eq!(bed.found(), pairs(&[("a", 3)]), "answers go on to say what they lack");
    let packs = bed.node.index.day(DAY).unwrap().unwrap().read(|snapshot| snapshot.packs()).unwrap();
    let ids: Vec<_> = packs.into_iter().map(|(id, _)| id).collect();
    bed.node.index.day(DAY).unwrap().unwrap().remove_packs(&ids, 0).unwrap();
    assert!(missing().await.contains(&count(0)));
}

#[tokio::test]
async fn a_pack_that_the_store_has_lost_is_uploaded_again_from_the_spool() {
    let bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let object = bed.objects().remove(0);
    let key = object.strip_prefix(bed.dir.path().join("packs")).unwrap().display().to_string();
    std::fs::rename(&object, bed.dir.path().join("spool").join(key.replace('/', "@"))).unwrap();
    bed.compactor().reconcile().await.unwrap();
    assert_eq!(bed.node.metrics.missing_packs.get(), 0);
    bed.node.ingester.flush_all().await.unwrap();
    assert!(object.is_file());
}

#[tokio::test]
async fn an_orphan_is_deleted_after_a_week_despite_daily_restarts() {
    let mut bed = Bed::new(&[]).await;
    bed.push(&["a"], "text").await;
    let object = bed.objects().remove(0);
    let orphan = object.with_file_name(format!("{:032x}.gz", 5));
    std::fs::write(&orphan, "no pack at all").unwrap();
    for day in 0..=7 {
        bed.set_time(Day(DAY.0 + day), 12);
        bed.compactor().reconcile().await.unwrap();
        assert_eq!(orphan.exists(), day < 7, "day {day}");
        bed = bed.restart().await;
    }
    assert!(object.is_file());
}

#[tokio::test]
async fn objects_that_were_marked_while_the_clock_was_ahead_are_deleted_after_their_grace_period() {
    let bed = Bed::new(&[("housekeeping.delete_after", "1s")]).await;
    for line in ["one", "two"] {
        bed.push(&["a"], line).await;
    }
    bed.set_time(Day(DAY.0 + 400), 12);
    bed.compactor().compact().await.unwrap();
    bed.node.ingester.flush_all().await.unwrap();
    bed.set_time(DAY, 13);
    for objects in [3, 1] {
        bed.compactor().expire().await.unwrap();
        assert_eq!(bed.objects().len(), objects);
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}
