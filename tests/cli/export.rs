//! Long results of `grapevine query`: one response, a slow reader, a restart of the node, and servers without exports.

use std::io::Read;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::proxies::nginx;
use crate::harness::push::{Form, Push};
use crate::harness::workload::{END, START};

/// Pushes lines of 500 bytes, and returns their text.
pub fn fill(node: &Client, start: i64, lines: i64) -> String {
    let all = Vec::from_iter((0..lines).map(|n| (start + n, format!("{n:500}"))));
    for part in all.chunks(4000) {
        node.push(Form::Json, &[Push::new([("service_name", "a")], part.to_vec())]);
    }

    all.iter().map(|(_, line)| format!("{line}\n")).collect()
}

/// Starts an export, and takes its first byte. It then waits for its reader.
fn start(url: &str, options: &[&str]) -> Child {
    let mut command = Command::new(GRAPEVINE);
    command.args(["query", "-q", "--limit=0", "--forward", "-o=raw", "--from=2026-01-01", "--to=2026-01-02"]);
    command
        .args(options)
        .args(["--addr", url, r#"{service_name="a"}"#])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut export = command.spawn().unwrap();
    export.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    export
}

fn assert_prints(export: Child, text: &str) {
    let output = export.wait_with_output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout == text.as_bytes()[1..], "{} of {} bytes", output.stdout.len(), text.len());
}

fn requests(node: &Client, route: &str) -> u64 {
    let metrics = node.get("/metrics").text();
    let counts = metrics
        .lines()
        .filter(|line| line.contains("request_duration_seconds_count") && line.contains(route));

    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
fn a_long_result_is_one_response_or_else_comes_in_pages() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("node")).start();
    let text = fill(&node, START, 9500);

    assert_prints(start(&node.url(), &[]), &text);
    assert_eq!(["export", "query_range"].map(|route| requests(&node, route)), [1, 0]);

    let locations =
        format!("location /loki/api/v1/export {{ return 404; }} location / {{ proxy_pass {}; }}", node.url());
    let Some((_proxy, port)) = nginx(dir.path(), &locations) else { return };
    let trust = format!("--ca-cert={}", dir.path().join("ca.pem").display());
    assert_prints(start(&format!("https://127.0.0.1:{port}"), &[&trust]), &text);
    assert_eq!(["export", "query_range"].map(|route| requests(&node, route)), [1, 10]);
}

#[test]
fn slow_readers_block_no_query_and_their_exports_resume_after_a_crash() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();

    // This is more than the buffers of a connection hold.
    let text = fill(&node, START, 60_000);
    let exports = [(); 4].map(|()| start(&node.url(), &[]));
    assert_eq!(node.lines(&forward(r#"{service_name="a"} |= " 59999""#, START, END)).all().len(), 1);

    let address = node.address().to_owned();
    node.kill();
    let node = Serve::on(dir.path()).at(&address).start();
    exports.into_iter().for_each(|export| assert_prints(export, &text));
    assert_eq!(requests(&node, "export"), 4);
}
