//! A node whose disk hangs says so, stands aside, and recovers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{scope, sleep, spawn};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, ring};
use crate::harness::disk::SmallDisk;
use crate::harness::http::{Answer, Request};
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push, request};
use crate::harness::until;
use crate::harness::workload::{END, START, Workload};

const BATCH: u64 = 10;
const WORKLOAD: Workload = Workload { seed: 5 };

fn push(client: &Client, batch: u64) -> Answer {
    client.send(request(Form::Protobuf, &[WORKLOAD.push(0, batch * BATCH..(batch + 1) * BATCH)])).unwrap()
}

fn assert_has(client: &Client, batches: u64) {
    let lines = client.lines(&forward(r#"{stream="0"}"#, START, END)).all();
    WORKLOAD.check(0, &lines, 0, batches * BATCH, batches * BATCH);
}

fn findings(client: &Client) -> String {
    client.send(Request::post("/doctor", "")).unwrap().expect(200).text()
}

/// A web server that accepts everything. Returns its URL, and each request as text.
fn listen() -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (sender, requests)) = (format!("http://{}", listener.local_addr().unwrap()), channel());

    spawn(move || {
        for mut connection in listener.incoming().flatten().map(BufReader::new) {
            let head: Vec<String> = connection
                .by_ref()
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());

            let mut text: String = head.concat();
            let _ = connection.by_ref().take(length.unwrap_or(0)).read_to_string(&mut text);
            let _ = connection.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
            let _ = sender.send(text);
        }
    });
    (url, requests)
}

#[test]
fn a_single_node_rejects_pushes_and_notifies_while_its_disk_hangs_but_not_for_a_short_freeze() {
    let (disk, dir, (url, requests)) = (SmallDisk::mount_ext4(64), TempDir::new().unwrap(), listen());
    let receivers = dir.path().join("receivers.toml");
    let text =
        format!("[deadman]\nurl = '{url}/alive'\nevery = '1s'\n[receivers.hook]\nwebhook = '{url}/hook'\n");
    std::fs::write(&receivers, text).unwrap();
    let serve = Serve::on(&disk.path().join("data")).set("rules.receivers", receivers.to_str().unwrap());
    let node = serve.set("memory.budget", "256MB").listing("the node is stuck").start();

    scope(|threads| {
        let frozen = disk.freeze();
        let pushed = threads.spawn(|| push(&node, 0));
        #[expect(clippy::disallowed_methods, reason = "it is the length of the fault")]
        sleep(Duration::from_secs(4));
        drop(frozen);
        pushed.join().unwrap().expect(204);
    });
    until("a call of the dead man's switch", || requests.try_iter().find(|text| text.contains("/alive")));

    let frozen = disk.freeze();
    assert!(push(&node, 1).expect(503).text().contains("its disk has stopped completing writes"));
    push(&node, 1).expect(503);
    node.get("/ready").expect(503);
    assert!(findings(&node).contains("node_stuck"));

    requests.try_iter().for_each(drop);
    let next: String = requests.recv_timeout(Duration::from_secs(180)).unwrap();
    assert!(next.contains("/hook") && next.contains("node_stuck"), "{next}");

    drop(frozen);
    until("the recovery", || (node.get("/ready").status == 200).then_some(()));
    until("a call of the dead man's switch", || requests.try_iter().find(|text| text.contains("/alive")));
    push(&node, 1).expect(204);
    assert_has(&node, 2);
    assert!(!findings(&node).contains("node_stuck"));

    // It takes more than its buffers hold only if the flush policy runs again.
    for batch in 0..40 {
        let lines = (0..1000).map(|n| (START + batch * 1000 + n, format!("{n:01000}")));
        node.push(Form::Protobuf, &[Push::new([("job", "backlog")], lines.collect())]);
    }
}

#[test]
fn the_other_nodes_take_over_from_one_whose_disk_hangs() {
    let (site, disk) = (Site::new(), SmallDisk::mount_ext4(64));
    std::os::unix::fs::symlink(disk.path(), site.data_dir(3)).unwrap();
    let nodes =
        [site.serve(1), site.joining(2), site.joining(3)].map(|serve| serve.listing("").start_listening());
    agreed(&nodes);
    let [first, second, third] = &nodes;

    let frozen = disk.freeze();
    for batch in 0..3 {
        push(first, batch).expect(204);
        assert_has(first, batch + 1);
        assert_has(second, batch + 1);
    }
    let is_down = |member: &serde_json::Value| member["live"] == false;
    until("the failover", || ring(first)["members"].as_array().unwrap().iter().any(is_down).then_some(()));
    push(third, 3).expect(503);
    for node in [first, third] {
        let found: String = findings(node);
        assert!(found.contains("node_stuck") && !found.contains("node_down"), "{found}");
    }

    drop(frozen);
    agreed(&nodes);
    push(third, 3).expect(204);
    assert_has(third, 4);
}
