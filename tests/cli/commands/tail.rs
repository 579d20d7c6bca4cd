//! Tests that `grapevine tail` resumes in the order of arrival.

use std::io::Read;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::{Tail, printed};
use crate::harness::client::Client;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::{Form, Push};

const MINUTE: i64 = 60_000_000_000;

fn push(node: &Client, host: &str, timestamp: i64, text: &str) {
    node.push(Form::Json, &[Push::new([("app", "a"), ("host", host)], vec![(timestamp, text.to_owned())])]);
}

#[test]
fn a_tail_prints_late_and_flushed_lines_once_after_restarts_but_no_deleted_ones() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let (address, now) = (node.address().to_owned(), node.now_ns());
    push(&node, "healthy", now, "stored");

    let mut command = Command::new(GRAPEVINE);
    command.args(["tail", "-oraw", r#"{app="a"}"#]).env("GRAPEVINE_ADDR", node.url()).stderr(Stdio::piped());
    let mut tail = Tail::spawn(&mut command);
    assert_eq!(tail.next_line(), "stored");
    push(&node, "ahead", now + 2 * MINUTE, "ahead");
    assert_eq!(tail.next_line(), "ahead");
    assert!(node.stop().success());

    // The tail cannot reach the node on another port.
    let node = Serve::on(dir.path()).start();
    for host in ["one", "two"] {
        push(&node, host, now - 30 * MINUTE, "late");
    }
    node.flush();
    push(&node, "healthy", now - MINUTE, "in a batch");
    push(&node, "healthy", now - 3 * MINUTE, "a secret");
    printed(&node, &["delete", "--yes", "--since=5m", r#"{app="a"} |= "secret""#], "");
    assert!(node.stop().success());

    let node = Serve::on(dir.path()).set("http_listen", &address).start();
    assert_eq!([(); 3].map(|()| tail.next_line()), ["late", "late", "in a batch"]);
    push(&node, "healthy", now, "live");
    assert_eq!(tail.next_line(), "live");

    let (mut errors, mut text) = (tail.process.stderr.take().unwrap(), String::new());
    drop(tail);
    errors.read_to_string(&mut text).unwrap();
    assert!(text.contains("reconnecting") && !text.contains("warning"), "{text}");
}
