//! Acknowledged records that the WAL loses are reported until replicas resend them or an operator acknowledges the loss.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::repair::{HOUR, assert_complete, damage_command, flip, lines, problems, push, with_own_store};
use crate::harness::cluster::{Site, agreed, grapevine};
use crate::harness::files::files;
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::until;

const STREAMS: usize = 10;
const LINES: usize = 20;

/// The newest segment and its length.
fn segment(dir: &Path) -> (PathBuf, u64) {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let path = files(&dir.join("wal")).into_iter().filter(is_segment).max().unwrap();
    (path.clone(), fs::metadata(path).unwrap().len())
}

fn cut(path: &Path, length: u64) {
    fs::File::options().write(true).open(path).unwrap().set_len(length).unwrap();
}

#[test]
fn lost_records_are_reported_to_affected_queries_across_restarts_until_they_are_acknowledged() {
    let damages: [fn(&Path, u64); 5] = [
        |path, length| flip(path, length as usize / 2),
        |path, length| flip(path, length as usize - 1),
        |path, length| cut(path, length / 2),
        |path, _| cut(path, 0),
        |path, _| fs::remove_file(path).unwrap(),
    ];
    for damage in damages {
        let dir = TempDir::new().unwrap();
        let serve = Serve::on(dir.path()).listing("WAL segment").listing("write-ahead log").listing("backup");
        let node = serve.start();
        let time = node.now_ns() - 5 * HOUR;
        (0..STREAMS).for_each(|stream| push(&node, stream, LINES, time));
        node.kill();
        let (path, length) = segment(dir.path());
        let fsck = || grapevine(&["fsck", "--data-dir", dir.path().to_str().unwrap()]).status.code();
        assert_eq!(fsck(), Some(0));
        damage(&path, length);
        assert_eq!(fsck(), Some(5));
        // The clean stop flushes the rest and deletes the segment.
        for _ in 0..2 {
            let node = serve.start();
            let found = lines(&node, time);
            assert!(found.len() < STREAMS * LINES && found.warnings.concat().contains("write-ahead log"));
            [-2, 2].into_iter().for_each(|hours| assert_complete(&node, time + hours * HOUR, 0));
            assert_eq!(node.metric("loki_ingester_wal_corruptions_total"), 1.0);
            assert_eq!((problems(&node, "damaged_wal"), damage_command(&node, "list").0), (1, 5));
            assert!(node.stop().success());
        }
        let node = serve.start();
        let copy = TempDir::new().unwrap();
        let back_up = || {
            let paths = [dir.path(), copy.path()].map(|path| path.to_str().unwrap());
            grapevine(&["backup", "--data-dir", paths[0], paths[1]]).status.code()
        };
        assert_eq!(back_up(), Some(5));
        assert_eq!(damage_command(&node, "acknowledge").0, 0);
        assert_eq!(back_up(), Some(0));
        node.kill();
        let node = serve.start();
        assert_eq!((problems(&node, "damaged_wal"), lines(&node, time).warnings), (0, Vec::new()));
    }
}

#[test]
fn a_loss_clears_when_replicas_have_resent_the_records_unless_there_was_no_other_copy() {
    let site = Site::new();
    let start = |number| with_own_store(&site, number).start_listening();
    // The first node acknowledges these pushes alone, and loses some before the others join.
    let first = with_own_store(&site, 1).start();
    let time = first.now_ns();
    (0..STREAMS).for_each(|stream| push(&first, stream, LINES, time - 5 * HOUR));
    first.kill();
    let (path, length) = segment(&site.data_dir(1));
    cut(&path, length / 2);

    let nodes = [1, 2, 3].map(start);
    agreed(&nodes);
    (0..STREAMS).for_each(|stream| push(&nodes[0], stream, LINES, time));
    let [first, second, third] = nodes;
    first.kill();
    let (path, length) = segment(&site.data_dir(1));
    cut(&path, length / 2);
    let nodes = [start(1), second, third];
    agreed(&nodes);
    assert_eq!(nodes[0].metric("loki_ingester_wal_corruptions_total"), 2.0);
    until("the replicated loss clears", || (problems(&nodes[0], "damaged_wal") < 2).then_some(()));
    assert_complete(&nodes[1], time, STREAMS * LINES);
    assert_eq!(problems(&nodes[0], "damaged_wal"), 1);
    assert!(lines(&nodes[1], time - 5 * HOUR).warnings.concat().contains("write-ahead log"));
}

#[test]
fn a_node_rejects_pushes_and_is_not_ready_while_its_wal_directory_is_missing_or_replaced() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).listing("was unmounted, moved or deleted").start();
    let (wal, moved) = (dir.path().join("wal"), dir.path().join("moved"));
    let check_disk = || node.send(Request::post("/workers/disk/run", "")).unwrap().status;
    let status_of_push = || {
        let body =
            format!(r#"{{"streams":[{{"stream":{{"app":"a"}},"values":[["{}","x"]]}}]}}"#, node.now_ns());
        let request = Request::post("/loki/api/v1/push", body).header("Content-Type", "application/json");
        node.send(request).unwrap().status
    };
    let statuses = || (check_disk(), node.get("/ready").status, status_of_push());
    assert_eq!(statuses(), (200, 200, 204));
    fs::rename(&wal, &moved).unwrap();
    assert_eq!(statuses(), (500, 503, 429));
    fs::create_dir(&wal).unwrap();
    assert_eq!((statuses(), problems(&node, "data_dir_lost")), ((500, 503, 429), 1));
    fs::rename(&moved, &wal).unwrap();
    assert_eq!((statuses(), problems(&node, "data_dir_lost")), ((200, 200, 204), 0));
}
