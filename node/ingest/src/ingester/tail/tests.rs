//! Tests that a tail gets the pushes after its cursor from a real WAL, or learns that it cannot.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_storage::wal::{self, WalError, WalId, Writer};
use tokio::time::Instant;

use super::cursor::Cursor;
use super::window::{KEPT_FOR, TailWindow};
use crate::push::batch::BatchBuilder;
use crate::push::labeling::stream_cache::Naming;

/// A WAL whose records are all flushed at once.
struct Run {
    writer: Writer,
    window: TailWindow,
}

impl Run {
    fn start(dir: &Path, id: u128, bytes_max: u64) -> Self {
        let replayed = wal::replay(dir, |_| Ok::<(), WalError>(())).unwrap();
        let window = TailWindow::load(dir, WalId(id), &replayed, bytes_max);

        Run { writer: Writer::open(dir, WalId(id), wal::Options::default(), replayed).unwrap(), window }
    }

    fn append(&mut self, tenant: &str, timestamp: i64, is_news: bool) -> Cursor {
        let mut builder = BatchBuilder::new(Bytes::new());
        let (line, mark) = (builder.add_text(b"line").unwrap(), builder.metadata_mark());
        builder.entry(timestamp, line, mark).unwrap();
        let naming = Naming { tenant, service_name_sources: &[] };
        builder.stream(Arc::new(naming.stream(vec![("app".into(), "a".into())]))).unwrap();

        let payload = builder.finish().unwrap().to_wal().to_vec();
        let appended = self.writer.append(1, &[&[1, 0], tenant.as_bytes(), &payload]).unwrap();
        self.writer.sync().unwrap();
        self.window.on_record(&appended, 100, is_news);
        self.window.latest()
    }

    fn push(&mut self, timestamp: i64) -> Cursor {
        let cursor = self.append("t", timestamp, true);
        self.flush();
        cursor
    }

    fn flush(&mut self) {
        self.writer.seal();
        self.window.expire(Instant::now());
        self.writer.reclaim().unwrap();
    }

    /// The timestamps after a cursor, or `None` for a gap.
    fn resume(&mut self, from: Cursor) -> Option<Vec<i64>> {
        let (mut backlog, mut found) = (self.window.start_tail(Some(from)).backlog?, Vec::new());
        while !backlog.is_done() {
            for (_, push) in backlog.read("t") {
                push.for_each_entry(&push.streams()[0], |entry| found.push(entry.timestamp));
            }
        }
        (!backlog.has_gap()).then_some(found)
    }
}

#[test]
fn flushed_pushes_are_read_in_their_order_of_arrival_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = Run::start(dir.path(), 9, u64::MAX);
    run.push(1);
    let begun = run.window.start_tail(None).latest;
    let seen = run.push(50);
    run.append("t", 30, true);
    run.append("u", 31, true);
    let last = run.push(20);

    drop(run);
    Run::start(dir.path(), 8, u64::MAX).flush();
    let mut run = Run::start(dir.path(), 7, u64::MAX);
    assert_eq!(run.resume(last), Some(Vec::new()));
    run.append("t", 11, false);
    let latest = run.push(10);

    assert_eq!(run.resume(begun), Some(vec![50, 30, 20, 10]));
    assert_eq!(run.resume(seen), Some(vec![30, 20, 10]));
    assert_eq!(run.resume(latest), Some(Vec::new()));
    for outside in
        [Cursor { sequence: 0, ..begun }, Cursor { sequence: 9, ..latest }, Cursor { run: 1, ..seen }]
    {
        assert_eq!(run.resume(outside), None, "{outside:?}");
    }
}

#[test]
fn an_idle_tail_resumes_after_a_restart_with_an_empty_wal() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = Run::start(dir.path(), 1, u64::MAX);
    run.push(1);
    let begun = run.window.start_tail(None).latest;
    assert_eq!(run.writer.bytes(), 0);

    let mut run = Run::start(dir.path(), 2, u64::MAX);
    run.push(2);
    assert_eq!(run.resume(begun), Some(vec![2]));
}

#[test]
fn the_window_is_limited_in_size_and_time_and_yields_to_a_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = Run::start(dir.path(), 1, 250);
    let tail = run.window.start_tail(None);
    let [first, second, third] = [1, 2, 3].map(|timestamp| run.push(timestamp));
    assert_eq!([run.resume(tail.latest), run.resume(first)], [None, Some(vec![2, 3])]);

    assert!(run.window.release_up_to(2));
    assert_eq!([run.resume(first), run.resume(second)], [None, Some(vec![3])]);

    let later = || Instant::now() + KEPT_FOR + Duration::from_secs(1);
    run.window.expire(later());
    assert_eq!([run.resume(second), run.resume(third)], [None, Some(Vec::new())]);

    drop(tail);
    run.window.expire(later());
    run.push(4);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_missing_segment_is_a_gap() {
    for number in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let mut run = Run::start(dir.path(), 1, u64::MAX);
        let begun = run.window.start_tail(None).latest;
        for timestamp in 1..=3 {
            run.push(timestamp);
        }
        std::fs::remove_file(dir.path().join(format!("{number:020}.wal"))).unwrap();

        assert_eq!(run.resume(begun), None);
        assert_eq!(Run::start(dir.path(), 2, u64::MAX).resume(begun), None);
    }
}
