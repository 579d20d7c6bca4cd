//! Queries and the scrub repair packs from replicas, and damage neither spreads nor stays hidden.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::answers::Lines;
use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, grapevine};
use crate::harness::files::{files, packs};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::s3::S3;
use crate::harness::{Random, until};

pub(super) const HOUR: i64 = 3_600_000_000_000;
const STREAMS: usize = 24;
const LINES: usize = 50;

/// Pushes `lines` lines to one stream. They all have the timestamp `time`.
pub(super) fn push(node: &Client, stream: usize, lines: usize, time: i64) {
    let mut random = Random(stream as u64 + 1);
    let lines = (0..lines).map(|n| (time, format!("request {n} was served with id {:016x}", random.draw())));
    node.push(Form::Protobuf, &[Push::new([("app", stream.to_string().as_str())], lines.collect())]);
}

/// All lines within an hour of `time`.
pub(super) fn lines(node: &Client, time: i64) -> Lines {
    node.lines(&forward(r#"{app=~".+"}"#, time - HOUR, time + HOUR))
}

pub(super) fn assert_complete(node: &Client, time: i64, expected: usize) {
    let lines = lines(node, time);
    assert_eq!((lines.len(), lines.warnings), (expected, Vec::new()));
}

pub(super) fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 4;
    fs::write(path, bytes).unwrap();
}

/// The number of open problems of a kind.
pub(super) fn problems(node: &Client, kind: &str) -> u64 {
    let (metrics, name) = (node.get("/metrics").text(), format!("grapevine_problems{{kind=\"{kind}\"}} "));
    metrics.lines().find_map(|line| line.strip_prefix(&name)).map_or(0, |count| count.parse().unwrap())
}

/// The exit code and the output of `grapevine damage`.
pub(super) fn damage_command(node: &Client, action: &str) -> (i32, String) {
    let output = grapevine(&["damage", "--addr", &node.url(), action]);
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// A node of the site that has a chunk store of its own.
pub(super) fn with_own_store(site: &Site, number: u8) -> Serve {
    let serve = Serve::on(&site.data_dir(number)).with(format!("--peer-listen={}", site.address(number)));
    if number == 1 { serve } else { serve.variable("GRAPEVINE_CLUSTER_JOIN", site.token()) }.listing("")
}

fn post(node: &Client, path: &str) -> u16 {
    node.send(Request::post(path, "")).unwrap().status
}

fn scrub_report(node: &Client) -> Value {
    let workers = node.get("/workers").json();
    workers.as_array().unwrap().iter().find(|worker| worker["name"] == "scrub").unwrap().clone()
}

type Contents = Vec<(PathBuf, Vec<u8>)>;

fn contents(dir: &Path) -> Contents {
    packs(dir).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn is_restored(contents: &Contents) -> Option<()> {
    contents.iter().all(|(path, bytes)| fs::read(path).is_ok_and(|found| found == *bytes)).then_some(())
}

/// Three nodes that each store all packs, the time of the lines, and the packs of each node.
fn cluster(site: &Site) -> ([Node; 3], i64, [Contents; 3]) {
    let nodes = [1, 2, 3].map(|number| with_own_store(site, number).start_listening());
    agreed(&nodes);
    let time = nodes[0].now_ns();
    (0..STREAMS).for_each(|stream| push(&nodes[0], stream, LINES, time));
    nodes[0].flush();
    until("each node has stored all packs", || {
        let count = |number, folder| packs(&site.data_dir(number).join(folder)).len();
        let written: f64 = nodes.iter().map(|node| node.metric("grapevine_packs_written_total")).sum();
        let is_stored =
            (1..=3).all(|number| (count(number, "packs"), count(number, "spool")) == (written as usize, 0));
        (is_stored && nodes.iter().all(|node| node.metric("loki_ingester_memory_streams") == 0.0))
            .then_some(())
    });
    (nodes, time, [1, 2, 3].map(|number| contents(&site.data_dir(number).join("packs"))))
}

#[test]
fn the_query_that_meets_damage_is_complete_while_one_intact_copy_exists() {
    let site = Site::new();
    let (nodes, time, stored) = cluster(&site);
    let unreadable: fn(&Path) = |path| {
        fs::remove_file(path).unwrap();
        std::os::unix::fs::symlink(path, path).unwrap();
    };
    let damages: [fn(&Path); 5] = [
        unreadable,
        |path| flip(path, 200),
        |path| fs::File::options().write(true).open(path).unwrap().set_len(100).unwrap(),
        |path| fs::write(path, [0; 100_000]).unwrap(),
        |path| {
            // Emptied first, because the node can still read a deleted file that it has open.
            fs::write(path, "").unwrap();
            fs::remove_file(path).unwrap();
        },
    ];
    for damage in damages {
        // Only the last node has intact copies, so each of the others is first offered a damaged one.
        stored[..2].iter().flatten().for_each(|(path, _)| damage(path));
        assert_complete(&nodes[2], time, STREAMS * LINES);
        // Each node has read only the packs of its own share. The scrub finds the others.
        for (node, stored) in nodes.iter().zip(&stored) {
            assert_eq!(post(node, "/workers/scrub/run"), 200);
            until("the packs are restored", || is_restored(stored));
            node.flush();
        }
    }
    assert_eq!(nodes[0].metric("grapevine_repaired_packs_total"), (damages.len() * stored[0].len()) as f64);
    assert!(nodes.iter().all(|node| problems(node, "damaged_pack") == 0));
}

#[test]
fn a_query_is_complete_without_a_repair_and_when_each_copy_is_damaged_in_another_chunk() {
    let site = Site::new();
    let (nodes, time, stored) = cluster(&site);
    nodes.iter().for_each(|node| assert_eq!(post(node, "/workers/heal/pause"), 200));
    for (node, stored) in stored.iter().enumerate() {
        // One bit in the text of a different block on each node.
        for (path, bytes) in stored {
            let blocks = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"GV\x30\0"));
            blocks.skip(node).take(1).for_each(|header| flip(path, header + 100));
        }
    }
    nodes.iter().for_each(|node| assert_complete(node, time, STREAMS * LINES));
    assert!(stored.iter().all(|stored| is_restored(stored).is_none()));
}

#[test]
fn a_repair_skips_a_node_that_hangs_and_succeeds_when_the_only_intact_copy_returns() {
    let site = Site::new();
    let (nodes, _, stored) = cluster(&site);
    flip(&stored[0][0].0, 200);
    nodes[1].pause();
    assert_eq!(post(&nodes[0], "/workers/scrub/run"), 200);
    until("the pack is restored from the third node", || is_restored(&stored[0]));
    nodes[0].send(Request::post("/workers/ship/run", "")).unwrap().expect(200);

    [0, 2].into_iter().for_each(|node| flip(&stored[node][0].0, 200 + node));
    assert_eq!(post(&nodes[0], "/workers/scrub/run"), 500);
    assert_eq!(problems(&nodes[0], "damaged_pack"), 1);
    nodes[1].resume();
    until("the pack is restored from the second node", || is_restored(&stored[0]));
    assert_eq!(problems(&nodes[0], "damaged_pack"), 0);
}

/// Damages the only pack of a single node, whose chunk store is in `store`, and puts it back later.
fn check_without_replicas(serve: &Serve, store: &Path) {
    let node = serve.start();
    let time = node.now_ns();
    push(&node, 0, LINES, time);
    node.flush();
    assert_eq!(post(&node, "/workers/scrub/run"), 200);
    let (path, intact) = contents(store).remove(0);
    flip(&path, 200);
    assert_eq!(post(&node, "/workers/scrub/run"), 500);
    assert!(!lines(&node, time).warnings.is_empty());
    assert_eq!(post(&node, "/workers/heal/run"), 200);
    node.kill();

    let node = serve.start();
    assert_eq!(problems(&node, "damaged_pack"), 1, "the problem survives a restart");
    let (code, text) = damage_command(&node, "list");
    assert!(code == 5 && text.contains(path.file_name().unwrap().to_str().unwrap()), "{code} {text}");
    let count = [("query", r#"sum(count_over_time({app="0"}[1h]))"#), ("time", &(time + 1).to_string())];
    let counted = node.ask("/loki/api/v1/query", &count).expect(200).json();
    assert!(counted["warnings"].is_array(), "a count does not trust the index: {counted}");
    assert!(!lines(&node, time).warnings.is_empty());
    fs::write(path.with_extension("new"), &intact).unwrap();
    fs::rename(path.with_extension("new"), &path).unwrap();
    assert_complete(&node, time, LINES);
    until("the problem clears", || (problems(&node, "damaged_pack") == 0).then_some(()));

    flip(&path, 200);
    assert!(!lines(&node, time).warnings.is_empty());
    assert_eq!((problems(&node, "damaged_pack"), damage_command(&node, "acknowledge").0), (1, 0));
    node.kill();
    let node = serve.start();
    assert_eq!((post(&node, "/workers/scrub/run"), problems(&node, "damaged_pack")), (200, 0));
    assert!(!lines(&node, time).warnings.is_empty(), "the lines are still missing");
    fs::write(&path, &intact).unwrap();
    assert_complete(&node, time, LINES);
}

fn single_node(dir: &Path) -> Serve {
    Serve::on(dir).listing("pack")
}

#[test]
fn damage_without_a_replica_is_reported_until_the_pack_is_put_back_or_the_loss_is_acknowledged() {
    let dir = TempDir::new().unwrap();
    check_without_replicas(&single_node(dir.path()), &dir.path().join("packs"));
}

#[test]
fn damage_in_a_bucket_is_reported_until_the_pack_is_put_back_or_the_loss_is_acknowledged() {
    let (Some(s3), dir) = (S3::start(), TempDir::new().unwrap()) else { return };
    check_without_replicas(&s3.store_of(single_node(dir.path())), &s3.bucket());
}

#[test]
fn a_pack_that_a_rebuild_cannot_read_is_reported_and_is_indexed_when_it_is_put_back() {
    let dir = TempDir::new().unwrap();
    let serve = single_node(dir.path());
    let node = serve.start();
    let time = node.now_ns();
    push(&node, 0, LINES, time);
    node.stop();
    let (path, intact) = contents(&dir.path().join("packs")).remove(0);
    fs::write(&path, "").unwrap();
    fs::remove_dir_all(dir.path().join("index")).unwrap();

    let node = serve.start();
    assert_eq!(post(&node, "/workers/scrub/run"), 500);
    assert_eq!((problems(&node, "damaged_pack"), damage_command(&node, "list").0), (1, 5));
    assert!(!lines(&node, time).warnings.is_empty());
    fs::write(&path, intact).unwrap();
    until("the day is rebuilt", || lines(&node, time).warnings.is_empty().then_some(()));
    assert_complete(&node, time, LINES);
    assert_eq!(problems(&node, "damaged_pack"), 0);
}

#[test]
fn offline_commands_use_the_chunk_store_with_which_the_node_last_ran() {
    let dir = TempDir::new().unwrap();
    let (data, store) = (dir.path().join("data"), dir.path().join("store"));
    fs::create_dir(&store).unwrap();
    let node = Serve::on(&data).set("chunk_store", store.to_str().unwrap()).start();
    push(&node, 0, LINES, node.now_ns());
    node.stop();
    let data = data.to_str().unwrap();
    assert_eq!(grapevine(&["fsck", "--deep", "--data-dir", data]).status.code(), Some(0));
    let rebuilt = grapevine(&["index", "rebuild", "--data-dir", data]);
    assert!(String::from_utf8_lossy(&rebuilt.stdout).contains(": 1 pack\n"), "{rebuilt:?}");
}

#[test]
fn compaction_leaves_out_a_damaged_pack_so_that_it_can_still_be_put_back() {
    let dir = TempDir::new().unwrap();
    let node = single_node(dir.path()).start();
    assert_eq!(post(&node, "/workers/merge/pause"), 200);
    let time = node.now_ns();
    for stream in 0..9 {
        push(&node, stream, 2000, time);
        node.flush();
    }
    let (path, intact) = contents(&dir.path().join("packs")).remove(0);
    flip(&path, 200);
    assert_eq!(post(&node, "/workers/merge/resume"), 200);
    until("the other packs are compacted", || (post(&node, "/workers/merge/run") == 200).then_some(()));
    assert_eq!(node.metric("grapevine_packs_merged_total"), 8.0);
    fs::write(&path, intact).unwrap();
    assert_complete(&node, time, 9 * 2000);
}

#[test]
fn a_pack_that_is_damaged_in_the_spool_is_not_uploaded_and_does_not_block_others() {
    let dir = TempDir::new().unwrap();
    let node = single_node(dir.path()).start();
    let time = node.now_ns();
    assert_eq!(post(&node, "/workers/ship/pause"), 200);
    push(&node, 0, LINES, time);
    assert_eq!(post(&node, "/flush"), 503);
    let (path, intact) = contents(&dir.path().join("spool")).remove(0);
    flip(&path, 200);
    assert_eq!(post(&node, "/workers/ship/resume"), 200);
    push(&node, 1, LINES, time + 1);
    assert_eq!(post(&node, "/flush"), 503, "the flush is incomplete");
    assert_eq!((packs(&dir.path().join("packs")).len(), path.is_file()), (1, true));
    until("the damage is reported", || (problems(&node, "damaged_pack") == 1).then_some(()));
    fs::write(&path, intact).unwrap();
    until("the pack is uploaded", || (packs(&dir.path().join("packs")).len() == 2).then_some(()));
    assert_complete(&node, time, 2 * LINES);
}

#[test]
fn the_scrub_rebuilds_damaged_sidecars() {
    let dir = TempDir::new().unwrap();
    // Sidecars are built only while the disk is well below the first watermark.
    let serve = Serve::on(dir.path()).set("disk.read_only_percent", "100").set("disk.refuse_percent", "100");
    let node = serve.start();
    let time = node.now_ns();
    (0..4).for_each(|stream| push(&node, stream, 8000, time));
    node.flush();
    assert_eq!(post(&node, "/workers/slice/run"), 200);
    let is_sidecar = |path: &PathBuf| {
        ["inverted", "escapes", "names", "values"].iter().any(|kind| path.parent().unwrap().ends_with(kind))
    };
    let sidecars = files(&dir.path().join("index")).into_iter().filter(is_sidecar);
    let sidecars: Contents = sidecars.map(|path| (path.clone(), fs::read(path).unwrap())).collect();
    assert_eq!(sidecars.len(), 4);
    sidecars.iter().for_each(|(path, bytes)| flip(path, bytes.len() / 2));
    assert_eq!(post(&node, "/workers/scrub/run"), 200);
    until("the sidecars are rebuilt", || is_restored(&sidecars));
}

#[test]
fn the_scrub_continues_after_a_restart_and_scheduled_passes_find_damage() {
    let dir = TempDir::new().unwrap();
    let node = single_node(dir.path()).listing("scrub").start();
    let time = node.now_ns();
    for stream in 0..5 {
        push(&node, stream, 20_000, time);
        node.flush();
    }
    let stored = contents(&dir.path().join("packs"));
    assert_eq!(post(&node, "/workers/slice/run"), 200);
    assert_eq!(post(&node, "/workers/scrub/run"), 200);
    let whole_pass = scrub_report(&node)["bytes"].as_u64().unwrap();
    assert_eq!(post(&node, &format!("/workers/scrub/rate?bytes_per_s={}", whole_pass / 10)), 200);
    drop(node.send(Request::post("/workers/scrub/run", "").patience(Duration::from_secs(1))));
    let bytes = |node: &Client| scrub_report(node)["bytes"].as_u64().unwrap();
    until("a part of the pass is done", || (bytes(&node) > whole_pass + whole_pass / 3).then_some(()));
    assert_eq!(post(&node, "/workers/scrub/pause"), 200);
    until("the scrub stops", || (scrub_report(&node)["state"] != "working").then_some(()));
    let done = bytes(&node) - whole_pass;
    node.kill();

    let node = single_node(dir.path()).start();
    until("the pass ends", || (node.metric("grapevine_scrub_passes_total") == 1.0).then_some(()));
    assert_eq!(done + bytes(&node), whole_pass);
    node.kill();

    flip(&stored[0].0, 200);
    let node = single_node(dir.path()).set("housekeeping.scrub_interval", "10m").start();
    until("a scheduled pass finds the damage", || (problems(&node, "damaged_pack") == 1).then_some(()));
}
