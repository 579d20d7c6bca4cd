//! Full and read-only disks: no acknowledged line is lost, and the node always recovers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed};
use crate::harness::disk::SmallDisk;
use crate::harness::http::{Answer, Request};
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push, request};
use crate::harness::until;
use crate::harness::workload::{END, START, Workload};

const DISK_MIB: u32 = 32;
const BATCH: u64 = 200;
/// This many pushes must be enough to fill the space that the ballast file leaves.
const PUSHES_MAX: u64 = 1000;

fn push(client: &Client, workload: Workload, from: u64) -> Answer {
    client.send(request(Form::Protobuf, &[workload.push(0, from..from + BATCH)])).unwrap()
}

/// Checks that all acknowledged lines are returned, and no line that was not sent.
fn check(client: &Client, workload: Workload, acknowledged: u64) {
    let lines = client.lines(&forward(r#"{stream="0"}"#, START, END)).all();
    workload.check(0, &lines, 0, acknowledged, acknowledged + BATCH);
}

/// Pushes until a push is rejected, and checks the response.
fn push_until_refused(client: &Client, workload: Workload, mut acknowledged: u64) -> u64 {
    for _ in 0..PUSHES_MAX {
        let answer = push(client, workload, acknowledged);
        if answer.status == 204 {
            acknowledged += BATCH;
            continue;
        }
        assert_eq!(answer.status, 429, "{}", answer.text());
        let wait = answer.header("retry-after").and_then(|wait| wait.parse::<u32>().ok());
        assert!(wait.is_some_and(|wait| wait > 0), "no way to know when to come again: {answer:?}");
        return acknowledged;
    }
    panic!("a full disk took {PUSHES_MAX} pushes");
}

fn serve(disk: &SmallDisk) -> Serve {
    let serve = Serve::on(&disk.path().join("data")).set("wal.segment_size", "1MB");
    [
        "disk",
        "write-ahead log",
        "a flush failed",
        "failed to flush all entries at shutdown",
        "incomplete record",
        "index",
    ]
    .into_iter()
    .fold(serve, Serve::listing)
}

#[test]
fn a_full_disk_refuses_pushes_answers_queries_restarts_and_recovers() {
    SmallDisk::mount(DISK_MIB).iter().for_each(fill_up);
}

/// Btrfs is copy-on-write, so a full disk cannot even overwrite a page of an existing file.
#[test]
fn a_full_btrfs_refuses_pushes_answers_queries_restarts_and_recovers() {
    SmallDisk::mount_btrfs().iter().for_each(fill_up);
}

fn fill_up(disk: &SmallDisk) {
    let workload = Workload { seed: 21 };
    let node = serve(disk).start();
    push(&node, workload, 0).expect(204);
    node.flush();
    push(&node, workload, BATCH).expect(204);
    disk.fill();
    let acknowledged = push_until_refused(&node, workload, 2 * BATCH);
    check(&node, workload, acknowledged);
    // A flush fails too, and must not lose its entries.
    let _ = node.send(Request::post("/flush", "")).unwrap();
    check(&node, workload, acknowledged);
    node.kill();

    let node = serve(disk).start();
    check(&node, workload, acknowledged);
    let acknowledged = push_until_refused(&node, workload, acknowledged);
    disk.relieve();
    until("the first push after the disk was relieved", || {
        (push(&node, workload, acknowledged).status == 204).then_some(())
    });
    let acknowledged = acknowledged + BATCH;
    check(&node, workload, acknowledged);
    node.flush();
    check(&node, workload, acknowledged);
    node.kill();
    check(&serve(disk).start(), workload, acknowledged);
}

#[test]
fn a_read_only_disk_is_named_and_harms_nothing() {
    let Some(disk) = SmallDisk::mount(DISK_MIB) else { return };
    let workload = Workload { seed: 22 };
    let node = serve(&disk).start();
    push(&node, workload, 0).expect(204);
    node.flush();
    push(&node, workload, BATCH).expect(204);
    node.kill();
    disk.set_read_only(true);
    let refusal = serve(&disk).refusal();
    assert_eq!(refusal.status.code(), Some(1), "{}", refusal.log);
    let data = disk.path().join("data");
    assert!(refusal.log.contains(data.to_str().unwrap()), "{}", refusal.log);
    assert!(refusal.log.contains("Read-only file system"), "{}", refusal.log);
    disk.set_read_only(false);
    check(&serve(&disk).start(), workload, 2 * BATCH);
}

#[test]
fn days_are_evicted_only_when_logs_fill_the_disk_of_the_chunk_store() {
    let (Some(data), Some(store)) = (SmallDisk::mount(DISK_MIB), SmallDisk::mount(DISK_MIB)) else { return };
    let serve = serve(&data).with(format!("--chunk-store=file://{}", store.path().display()));
    let node = serve.set("disk.retention_percent", "50").start();
    let lines_after_eviction = || {
        for worker in ["disk", "relief"] {
            node.send(Request::post(format!("/workers/{worker}/run").as_str(), "")).unwrap().expect(200);
        }
        node.lines(&forward(r#"{stream="0"}"#, START, END)).all().len()
    };
    let is_reported = || String::from_utf8_lossy(&node.run(&["doctor"]).stdout).contains("no day is evicted");

    push(&node, Workload { seed: 21 }, 0).expect(204);
    node.flush();
    for (disk, is_store) in [(&data, false), (&store, true)] {
        std::fs::write(disk.path().join("other"), vec![1; 20 << 20]).unwrap();
        assert_eq!((lines_after_eviction(), is_reported()), (BATCH as usize, is_store));
        std::fs::remove_file(disk.path().join("other")).unwrap();
    }

    let usage = rustix::fs::statvfs(store.path()).unwrap();
    let room = (usage.f_bavail - usage.f_blocks / 2) * usage.f_frsize;
    std::fs::write(store.path().join("other"), vec![1; room as usize]).unwrap();
    assert_eq!((lines_after_eviction(), is_reported()), (BATCH as usize, false));

    node.push(Form::Protobuf, &[Push::new([("app", "a")], vec![(node.now_ns(), "new".to_owned())])]);
    node.flush();
    assert_eq!(lines_after_eviction(), 0);
}

#[test]
fn search_indexes_that_do_not_fit_are_reported() {
    let Some(disk) = SmallDisk::mount(100) else { return };
    std::fs::write(disk.path().join("other"), vec![0; 82 << 20]).unwrap();
    let node = Serve::on(&disk.path().join("data")).start();
    let now = node.now_ns();
    let lines = (0..20_000)
        .map(|n| (now + n, format!("valve={n} state=open place=boiler-house level=info unit=pump")));
    node.push(Form::Protobuf, &[Push::new([("app", "a")], lines.collect())]);
    node.flush();
    let is_reported = || {
        node.run(&["workers", "run", "search-index"]);
        String::from_utf8_lossy(&node.run(&["doctor"]).stdout).contains("too full for the search indexes")
    };
    assert!(is_reported());
    std::fs::remove_file(disk.path().join("other")).unwrap();
    assert!(!is_reported());
}

#[test]
fn a_disk_that_is_nine_tenths_full_is_relieved_by_a_new_node_and_keeps_accepting_pushes() {
    let (Some(disk), site) = (SmallDisk::mount(60), Site::new()) else { return };
    std::os::unix::fs::symlink(disk.path(), site.data_dir(2)).unwrap();
    let start = |number: u8| {
        let serve = Serve::on(&site.data_dir(number)).with(format!("--peer-listen={}", site.address(number)));
        serve
            .variable("GRAPEVINE_CLUSTER_JOIN", site.token())
            .set("cluster.replication_factor", "1")
            .set("cluster.write_acks", "1")
            .set("limits.query_timeout", "5s")
            .set("housekeeping.delete_after", "20s")
            .start()
    };
    let mut nodes = vec![start(1), start(2)];
    agreed(&nodes);
    nodes.iter().for_each(|node| drop(node.run(&["workers", "pause", "merge"])));
    let noise = |seed: i64| {
        (0..600)
            .map(|n| format!("{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, n))))
            .collect()
    };
    for round in 0..6 {
        let push = |n: i64| {
            Push::new(
                [("app", &n.to_string())],
                vec![(1_740_000_000_000_000_000 + round, noise(round * 200 + n))],
            )
        };
        nodes[0].push(Form::Protobuf, &(0..200).map(push).collect::<Vec<_>>());
        nodes[0].flush();
    }
    let used = || {
        let usage = rustix::fs::statvfs(disk.path()).unwrap();
        (usage.f_blocks - usage.f_bfree) * usage.f_frsize
    };
    std::fs::write(disk.path().join("other"), vec![0; ((54 << 20) - used()) as usize]).unwrap();
    nodes.push(start(3));
    agreed(&nodes);
    nodes[1].run(&["workers", "resume", "merge"]);

    let now = nodes[1].now_ns();
    let mut pushed = 0;
    until("free space", || {
        // Splits go on near `disk.refuse_percent`, and each takes 1 % of this disk. Their files must reject no push.
        assert!(used() < (60 << 20) * 94 / 100, "{} bytes are in use", used());
        assert!(nodes[1].run(&["workers", "run", "disk"]).status.success());
        assert!(nodes[1].metric("grapevine_disk_watermark") < 2.0, "pushes are rejected");

        // The streams take turns, so that a part of the pushes is stored on the full disk.
        let stream = (pushed % 16).to_string();
        nodes[1]
            .push(Form::Protobuf, &[Push::new([("probe", &stream)], vec![(now + pushed, "x".to_owned())])]);
        pushed += 1;

        (used() < (54 << 20) - (400 << 10)).then_some(())
    });
    let all = forward(r#"{app=~".+"}"#, 1_740_000_000_000_000_000, 1_740_000_001_000_000_000);
    assert_eq!(nodes[2].lines(&all).all().len(), 1200);
    assert_eq!(nodes[2].lines(&forward(r#"{probe=~".+"}"#, now, now + pushed)).all().len() as i64, pushed);
}
