//! Nodes with 256 MB under senders, tails and queries at once. Beyond `RLIMIT_DATA`, an allocation would abort the process.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use tempfile::TempDir;

use super::memory::{LIMIT, backlog, count_query, counted_lines};
use crate::harness::client::{Client, target};
use crate::harness::cluster::{Site, agreed};
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::push::{Form, request};
use crate::harness::until;
use crate::harness::workload::START;

const SENDERS: u64 = 200;
const TAILS: usize = 4;
/// The lines of a push, which then has about 1 MB.
const LINES: u64 = 6500;

/// Opens a tail, and reads it until the node closes the connection.
fn follow(node: &Client) {
    let path = target("/loki/api/v1/tail", &[("query", r#"{job="backlog"} | json"#)]);
    let mut socket = TcpStream::connect(node.address()).unwrap();
    write!(
        socket,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    )
    .unwrap();

    let mut status = [0; 12];
    socket.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 101");

    thread::spawn(move || std::io::copy(&mut socket, &mut std::io::sink()));
}

/// Sends one push for each of these streams, and repeats it until it is acknowledged.
fn send(node: &Client, streams: impl Iterator<Item = u64>) {
    for stream in streams {
        let form = if stream % 2 == 0 { Form::Json } else { Form::Protobuf };
        let push = [backlog(stream, LINES)];

        until("an acknowledgement", || {
            // A connection can fail while the listen queue is full.
            let response = node.send(request(form, &push)).ok()?;
            assert!(matches!(response.status, 204 | 429 | 503), "{}: {}", response.status, response.text());
            (response.status == 204).then_some(())
        });
    }
}

/// Pushes these streams from all senders at once, while a client keeps querying the nodes in turn.
fn flood(nodes: &[&Client], streams: Range<u64>) {
    let next = AtomicU64::new(streams.start);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|stream| *stream < streams.end);

    thread::scope(|scope| {
        let start = |sender: u64| {
            scope.spawn(move || send(nodes[sender as usize % nodes.len()], std::iter::from_fn(take)))
        };
        let senders: Vec<_> = (0..SENDERS).map(start).collect();

        for node in nodes.iter().cycle().take_while(|_| !senders.iter().all(|sender| sender.is_finished())) {
            let response = node.get(&count_query());
            assert!(matches!(response.status, 200 | 503 | 504), "{}: {}", response.status, response.text());
        }
    });
}

fn expect_all_lines(node: &Client, streams: u64) {
    until("all lines", || (counted_lines(node) == Some(streams * LINES)).then_some(()));
}

#[test]
fn a_single_node_stores_a_flood_while_it_serves_tails_and_queries() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).with_data_limit(LIMIT).start();
    (0..TAILS).for_each(|_| follow(&node));

    flood(&[&node], 0..800);

    expect_all_lines(&node, 800);
}

#[test]
fn a_single_node_stores_many_journal_uploads_at_once() {
    const ENTRIES: u64 = 2000;
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).with_data_limit(LIMIT).start();

    let upload = |host: u64| {
        let entry = |n: u64| {
            let time = START / 1000 + n as i64;
            format!(
                "__REALTIME_TIMESTAMP={time}\n_HOSTNAME=h{host}\nPRIORITY=6\n_PID=1\nMESSAGE={n:0400}\n\n"
            )
        };
        let body: String = (0..ENTRIES).map(entry).collect();
        let request =
            || Request::post("/upload", body.clone()).header("Content-Type", "application/vnd.fdo.journal");
        until("an acknowledgement", || node.send(request()).ok()).expect(202);
    };
    thread::scope(|scope| {
        for host in 0..300 {
            scope.spawn(move || upload(host));
        }
    });

    let counted = node.get(&count_query().replace("backlog", "journal")).expect(200).json();
    assert_eq!(counted["data"]["result"][0]["value"][1], (300 * ENTRIES).to_string());
}

#[test]
fn a_cluster_stores_a_flood_while_it_serves_tails_and_queries_and_a_peer_is_stopped() {
    let site = Site::new();
    let nodes = [site.serve(1), site.joining(2), site.joining(3)]
        .map(|serve| serve.with_data_limit(LIMIT).listing("a subquery failed; retrying").start_listening());
    agreed(&nodes);
    let [first, second, third] = &nodes;
    (0..TAILS).for_each(|_| follow(first));

    flood(&[first], 0..200);
    third.pause();
    flood(&[first, second], 200..400);
    third.resume();
    flood(&[first, second], 400..600);

    for node in &nodes {
        expect_all_lines(node, 600);
    }
}
