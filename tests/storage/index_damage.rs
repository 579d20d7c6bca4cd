//! A deleted or damaged index is rebuilt from packs without losing a line. Old days need no file descriptors and no
//! writes.

use std::os::unix::fs::FileExt;
use std::path::Path;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, grapevine};
use crate::harness::files::files;
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::workload::{END, START, Workload};
use crate::harness::{Random, until};

const WORKLOAD: Workload = Workload { seed: 51 };
const STREAMS: usize = 3;
const LINES: u64 = 500;

fn push(client: &Client, batch: u64) {
    let numbers = batch * LINES..(batch + 1) * LINES;
    client.push(Form::Protobuf, &[0, 1, 2].map(|stream| WORKLOAD.push(stream, numbers.clone())));
}

fn check(client: &Client, batches: u64, when: &str) {
    for stream in 0..STREAMS {
        let lines = client.lines(&forward(&format!(r#"{{stream="{stream}"}}"#), START, END));
        assert_eq!(lines.warnings, [""; 0], "{when}");
        WORKLOAD.check(stream, &lines.all(), 0, batches * LINES, batches * LINES);
    }
    let (start, end) = (START.to_string(), END.to_string());
    let values = client.ask("/loki/api/v1/label/stream/values", &[("start", &start), ("end", &end)]);
    assert_eq!(values.json()["data"], serde_json::json!(["0", "1", "2"]), "{when}");
}

/// Writes packs and a WAL that they partly cover, kills the node, damages the index, and checks the rebuild.
fn rebuilt_after(damage: impl Fn(&Path)) {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    push(&node, 0);
    node.flush();
    push(&node, 1);
    node.flush();
    push(&node, 2);
    node.kill();
    let index = dir.path().join("index");
    assert!(!files(&index).is_empty());
    damage(&index);
    let node = Serve::on(dir.path()).listing("index").start();
    check(&node, 3, "rebuilt");
    push(&node, 3);
    node.flush();
    check(&node, 4, "and written to");
    assert!(node.stop().success());
    // The rebuilt index is intact, so the next start logs no warning.
    check(&Serve::on(dir.path()).start(), 4, "and opened again");
}

#[test]
fn a_deleted_index_is_rebuilt_and_every_answer_is_complete() {
    rebuilt_after(|index| std::fs::remove_dir_all(index).unwrap());
}

#[test]
fn an_index_overwritten_with_noise_is_rebuilt_and_every_answer_is_complete() {
    rebuilt_after(|index| {
        let mut random = Random(52);
        for file in files(index) {
            let bytes = file.metadata().unwrap().len().min(1 << 20);
            let noise: Vec<u8> = (0..bytes).map(|_| random.draw() as u8).collect();
            std::fs::write(file, noise).unwrap();
        }
    });
}

#[test]
fn an_index_cut_to_nothing_is_rebuilt_and_every_answer_is_complete() {
    rebuilt_after(|index| files(index).iter().for_each(|file| std::fs::write(file, "").unwrap()));
}

/// Changes the label value `load` to `loae` wherever the index has it. LMDB's structure stays valid.
fn flip_a_label(index: &Path) {
    let data = files(index).into_iter().find(|file| file.ends_with("data.mdb")).unwrap();
    let (bytes, file) =
        (std::fs::read(&data).unwrap(), std::fs::File::options().write(true).open(data).unwrap());
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"load")).collect();
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| file.write_all_at(b"e", at as u64 + 3).unwrap());
}

/// Returns true once a query has all lines. Until then it must have a warning.
fn is_complete(client: &Client) -> bool {
    let lines = client.lines(&forward(r#"{service_name="load",stream="0"}"#, START, END));
    if lines.warnings.is_empty() {
        WORKLOAD.check(0, &lines.all(), 0, LINES, LINES);
    }
    lines.warnings.is_empty()
}

#[test]
fn a_flipped_bit_is_found_by_fsck_and_by_a_running_node() {
    let dir = TempDir::new().unwrap();
    let (data, index) = (dir.path().to_str().unwrap(), dir.path().join("index"));
    let node = Serve::on(dir.path()).listing("index").start();
    push(&node, 0);
    node.flush();
    assert!(is_complete(&node));
    flip_a_label(&index);
    is_complete(&node);
    node.send(Request::post("/workers/mend/run", "")).unwrap().expect(200);
    assert!(is_complete(&node));
    assert_eq!(node.metric("grapevine_index_damaged_days_total"), 1.0);
    assert!(node.stop().success());

    flip_a_label(&index.join("2026-01-01"));
    let found = grapevine(&["fsck", "--data-dir", data]);
    let said = String::from_utf8_lossy(&found.stdout) + String::from_utf8_lossy(&found.stderr);
    assert!(found.status.code() == Some(5) && said.contains("its index was damaged"), "{said}");
    assert!(is_complete(&Serve::on(dir.path()).start()));
}

#[test]
fn a_flipped_bit_in_the_index_of_every_node_of_a_cluster_is_repaired() {
    let site = Site::new();
    let nodes = site.three();
    push(&nodes[0], 0);
    nodes.iter().for_each(|node| node.flush());
    for (number, node) in (1..).zip(&nodes) {
        let index = site.data_dir(number).join("index/2026-01-01/data.mdb");
        let has_streams = || std::fs::read(&index).ok()?.windows(4).any(|text| text == b"load").then_some(());
        until("the packs in every index", has_streams);
        node.flush();
    }
    nodes.into_iter().for_each(|node| node.kill());
    (1..=3).for_each(|number| flip_a_label(&site.data_dir(number).join("index")));
    let nodes = [1, 2, 3].map(|number| site.serve(number).listing("index").start());
    agreed(&nodes);
    for node in &nodes {
        until("a complete result", || is_complete(node).then_some(()));
        until("the metric", || (node.metric("grapevine_index_damaged_days_total") == 1.0).then_some(()));
    }
}

#[test]
fn many_days_take_few_descriptors_and_idle_workers_do_not_write_to_them() {
    const DAYS: i64 = 120;
    const DAY: i64 = 86_400_000_000_000;
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.max_query_length", "0s").start();
    let lines = (0..DAYS).rev().map(|day| (START - day * DAY, "served".to_owned())).collect();
    node.push(Form::Protobuf, &[Push::new([("app", "shop")], lines)]);
    node.flush();
    assert_eq!(node.lines(&forward(r#"{app="shop"}"#, START - DAYS * DAY, END)).all().len(), DAYS as usize);
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count();
    assert!(descriptors <= 200, "{descriptors} descriptors");

    let modified = |of_overviews: bool| -> Vec<_> {
        let mut files = files(&dir.path().join("index"));
        files.retain(|file| file.file_name().unwrap().to_string_lossy().contains("overview") == of_overviews);
        files.iter().map(|file| file.metadata().and_then(|file| file.modified()).ok()).collect()
    };
    let run_workers = || {
        for worker in ["retention", "merge", "search-index", "reconcile", "missing", "index-rebuild"] {
            node.send(Request::post(format!("/workers/{worker}/run"), "")).unwrap().expect(200);
        }
    };

    // The workers record once, in its overview, that a day needs no work.
    let before = modified(false);
    until("a round that writes no overview", || {
        let overviews = modified(true);
        run_workers();
        (modified(true) == overviews).then_some(())
    });
    assert!(modified(false) == before);
}
