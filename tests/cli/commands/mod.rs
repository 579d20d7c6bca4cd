//! Tests the client commands as a shell sees them: arguments, output and exit codes.

mod capacity;
mod delete;
mod exports;
mod groups;
mod on_call;
mod reading;
mod services;
mod slow_link;
mod tail;

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::files::packs;
use crate::harness::node::{GRAPEVINE, NO_AUTHORITIES, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::workload::START;

fn run(client: &Client, arguments: &[&str], input: &str) -> Output {
    let mut command = Command::new(GRAPEVINE);
    command.args(arguments).env("GRAPEVINE_ADDR", client.url()).envs(NO_AUTHORITIES);
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// Runs a command that must succeed, and returns its output.
fn printed(client: &Client, arguments: &[&str], input: &str) -> String {
    let output = run(client, arguments, input);
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {complaints}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn lines_pushed_from_a_pipe_are_queried_in_their_order() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let text: String = (0..2500).map(|n| format!("line {n} of a pipe\n")).collect();
    printed(&node, &["push", "--label=job=pipe"], &text);
    // There are more lines than fit in one response, so the command paginates.
    let query = ["query", "--limit=0", "--batch=1000", "--output=raw", r#"{job="pipe"}"#];
    assert_eq!(printed(&node, &[&query[..], &["--forward"]].concat(), ""), text);
    let backward = printed(&node, &query, "");
    assert!(backward.lines().eq(text.lines().rev()), "the newest comes first");
    let few = printed(&node, &["query", "--limit=2", "--output=raw", r#"{job="pipe"} |= "249""#], "");
    assert_eq!(few, "line 2499 of a pipe\nline 2498 of a pipe\n");
}

#[test]
fn a_command_reads_no_ca_certificates_for_a_node_without_tls() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    // Opening a pipe without a writer never returns.
    let pipe = dir.path().join("ca.pem");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());

    let mut command = Command::new("timeout");
    command.args(["2m", GRAPEVINE, "labels", "--addr", &node.url()]).env("SSL_CERT_FILE", pipe);
    let output = command.output().unwrap();

    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_search_needs_no_logql_and_says_when_the_limit_cut_it() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    printed(&node, &["push", "--label=job=web"], "status=502 /cart\nstatus=503 /healthz\nstatus=200 /\n");
    let query = |arguments: &[&str]| {
        let output = run(&node, &[&["query", "-oraw", "--forward"], arguments].concat(), "");
        let [lines, notes] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(output.status.success(), "{arguments:?}: {notes}");
        (lines, notes.contains("stopped at the limit"))
    };
    let first = || "status=502 /cart\n".to_owned();
    for search in [&["status>=500 -healthz"][..], &["-healthz", "job:web", "status>=500"], &["502"]] {
        assert_eq!(query(search), (first(), false), "{search:?}");
    }
    assert_eq!(query(&["--limit=1", "status:*"]), (first(), true));
    assert_eq!(query(&["--limit=1", "--quiet", "status:*"]), (first(), false));
    assert_eq!(run(&node, &["query", r#"{job="web"}"#, "cart"], "").status.code(), Some(2));
}

#[test]
fn files_are_pushed_with_their_names() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    let file = dir.path().join("app.log");
    std::fs::write(&file, "one\r\ntwo\nthree").unwrap();
    let path = file.to_str().unwrap();
    printed(&node, &["push", "-l", "app=x", path], "");
    let query = format!(r#"{{app="x", filename="{path}"}}"#);
    assert_eq!(printed(&node, &["query", "--forward", "--output=raw", &query], ""), "one\ntwo\nthree\n");
}

#[test]
fn labels_series_and_numbers_are_listed() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    for app in ["api", "web"] {
        let push = Push::new([("service_name", "s"), ("app", app)], vec![(START, "x".to_owned())]);
        node.push(Form::Json, &[push]);
    }
    let range = ["--from=2026-01-01T09:00:00Z", "--to=2026-01-01T11:00:00Z"];
    let list = |arguments: &[&str]| printed(&node, &[arguments, &range].concat(), "");
    assert_eq!(list(&["labels"]), "app\nservice_name\n");
    assert_eq!(list(&["labels", "app"]), "api\nweb\n");
    assert_eq!(list(&["labels", "app", r#"--query={app=~"w.*"}"#]), "web\n");
    let series = list(&["series", r#"{service_name="s"}"#]);
    assert_eq!(series.lines().count(), 2, "{series}");
    assert!(series.contains(r#"{app="api", service_name="s"}"#), "{series}");
    let instant = ["query", "--instant", "--to=2026-01-01T10:01:00Z"];
    let count = r#"sum(count_over_time({service_name="s"}[5m]))"#;
    let numbers = printed(&node, &[&instant[..], &[count]].concat(), "");
    let value: serde_json::Value = serde_json::from_str(&numbers).unwrap();
    assert_eq!(value[0]["value"][1], "2", "{numbers}");
}

#[test]
fn each_way_to_fail_has_its_exit_code_and_says_why() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let check = |client: &Client, arguments: &[&str], code: i32, text: &str| {
        let output = run(client, arguments, "");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {complaint}");
        assert!(complaint.contains(text), "{arguments:?}: {complaint}");
    };
    check(&node, &["query", "{"], 4, "parse error");
    check(&node, &["query", "{a=\"b\"}", "--since=soon"], 2, "invalid duration or time `soon`");
    check(&node, &["query", "--limit"], 2, "<LIMIT>");
    check(&node, &["push", "/nowhere/at/all"], 2, "cannot read `/nowhere/at/all`");
    check(&node, &["labels", "--addr=localhost:3100"], 2, "include the scheme");
    // Port 1 is reserved, and nothing listens on it.
    check(&Client::new("127.0.0.1:1"), &["labels"], 3, "cannot reach a node at `http://127.0.0.1:1`");
}

/// A running `grapevine tail` and its output.
struct Tail {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Tail {
    fn start(client: &Client, tenant: &str, query: &str) -> Self {
        let mut command = Command::new(GRAPEVINE);
        command.args(["tail", "--output=raw", "--org-id", tenant, query]).env("GRAPEVINE_ADDR", client.url());
        Self::spawn(&mut command)
    }

    fn spawn(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Tail { process, lines }
    }

    fn next_line(&mut self) -> String {
        self.lines.next().unwrap().unwrap()
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        // It may already have exited with its node.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn lines_are_followed_as_they_arrive_and_by_their_tenant_alone() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).with("--tenancy=header").start();
    let push = |tenant: &str, text: &str| {
        printed(&node, &["push", "--org-id", tenant, "-l", "job=followed"], &format!("{text}\n"));
    };
    push("other", "a secret of the past");
    push("owner", "before");
    let mut tail = Tail::start(&node, "owner", r#"{job="followed"}"#);
    assert_eq!(tail.next_line(), "before");
    push("other", "a secret of now");
    push("owner", "while it runs");
    assert_eq!(tail.next_line(), "while it runs");
}

#[test]
fn a_restore_names_a_pack_that_was_changed_in_the_backup() {
    let dir = TempDir::new().unwrap();
    let [data, backup, restored] =
        ["data", "backup", "restored"].map(|name| dir.path().join(name).display().to_string());
    let node = Serve::on(data.as_ref()).start();
    printed(&node, &["push", "--label=job=kept"], "one line\n");
    printed(&node, &["backup", "--data-dir", &data, &backup], "");
    let snapshots = printed(&node, &["backup", "list", "--data-dir", &data, "-ocsv", &backup], "");
    assert!(snapshots.ends_with(",\"complete\"\r\n"), "{snapshots}");

    let pack = packs(backup.as_ref()).pop().unwrap();
    let mut bytes = std::fs::read(&pack).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&pack, bytes).unwrap();
    let output = run(&node, &["restore", "--data-dir", &restored, &backup], "");
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(format!("{output:?}").contains("is damaged in the backup"), "{output:?}");
}
