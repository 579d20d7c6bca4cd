//! `grapevine delete` deletes exactly what its search matches, and nothing without a confirmation.

use std::collections::BTreeSet;
use std::process::Output;

use tempfile::TempDir;

use crate::harness::client::target;
use crate::harness::cluster::printed;
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};

const SECOND: i64 = 1_000_000_000;

/// A node with seven kinds of lines for each of `rounds` timestamps. `step` separates the lines of a round, in nanoseconds.
fn node_with_lines(dir: &TempDir, rounds: i64, step: i64) -> Node {
    let node: Node = Serve::on(dir.path()).listing("pack").start();
    let start: i64 = node.now_ns() - 1000 * SECOND;
    let lines = |offset: i64, texts: &[&str]| {
        let of_round = |round: i64| {
            let at = move |position: i64| start + round * SECOND + (offset + position) * step;
            (0..)
                .zip(texts)
                .map(move |(position, text)| (at(position), text.replace('#', &round.to_string())))
        };
        Vec::from_iter((0..rounds).flat_map(of_round))
    };

    let shop = [
        r#"{"level":"debug","msg":"Cart loaded","n":#}"#,
        r#"{"level":"error","msg":"payment failed","status":502,"n":#}"#,
        "level=info status=200 path=/healthz n=#",
        "level=warn status=503 path=/cart user=ada n=#",
        "plain text with a Token #",
    ];
    let journal = |unit: &'static str| [("service_name", "journal"), ("job", "journal"), ("unit", unit)];
    let pushes = [
        Push::new([("service_name", "shop"), ("host", "web-1")], lines(0, &shop)),
        Push::new(journal("backup@1.service"), lines(5, &["copied file #"])),
        Push::new(journal("cron.service"), lines(6, &["started job #"])),
    ];
    node.push(Form::Json, &pushes);
    node
}

fn lines(node: &Node, search: &str) -> BTreeSet<String> {
    printed(&node.run(&["query", "--limit=0", "--output=raw", search])).lines().map(str::to_owned).collect()
}

#[test]
fn a_search_deletes_exactly_its_lines_until_it_is_canceled() {
    let searches = [
        "token",
        "level:debug",
        "level>=warn",
        "status>=500 -payment",
        "user=ada",
        "status:[500 TO 502]",
        "msg:cart",
        "service:backup",
        "host:web-1 healthz OR token",
        "\"payment failed\"",
        r#"{service_name="shop"} |= "Cart""#,
    ];

    for (rounds, step) in [(3, 1), (3, 0), (300, 1)] {
        let dir = TempDir::new().unwrap();
        let node: Node = node_with_lines(&dir, rounds, step);
        let everything = || lines(&node, r#"{service_name=~".+"}"#);
        let all: BTreeSet<String> = everything();

        for search in searches {
            let matched: BTreeSet<String> = lines(&node, search);
            let said: String = printed(&node.run(&["delete", search, "--since=1h", "--yes"]));
            assert!(said.starts_with(&format!("Found {} lines", matched.len())), "{search}: {said}");
            assert_eq!(everything(), &all - &matched, "{search} in {rounds} rounds");

            let id: &str = said.trim_end().rsplit(' ').next().unwrap();
            assert!(printed(&node.run(&["delete", "--list"])).contains(&format!("{id}  received")));
            printed(&node.run(&["delete", "--cancel", id]));
        }
        assert_eq!(everything(), all);
    }
}

#[test]
fn a_deletion_spares_the_late_lines_of_other_hosts_and_lists_no_secret() {
    let dir = TempDir::new().unwrap();
    let node: Node = Serve::on(dir.path()).start();
    let start: i64 = node.now_ns() / SECOND * SECOND - 1000 * SECOND;
    let push = |host: &'static str, text: &dyn Fn(i64) -> String| {
        let lines = Vec::from_iter((0..300).map(|n| (start + n * SECOND, text(n))));
        node.push(Form::Json, &[Push::new([("service_name", "shop"), ("host", host)], lines)]);
    };
    push("web-1", &|n| format!("{} {n}", if n % 3 == 0 { "card" } else { "fine" }));

    printed(&node.run(&["delete", "host:web-1 card", "--since=1h", "--yes"]));
    push("web-2", &|n| format!("card {n}"));

    assert_eq!([lines(&node, "host:web-1").len(), lines(&node, "host:web-2").len()], [200, 300]);
    let list: String = printed(&node.run(&["delete", "--list"]));
    assert!(list.contains("[lines: 100]") && !list.contains("card"), "{list}");
}

#[test]
fn a_comparison_deletes_no_line_whose_value_is_not_a_number() {
    let dir = TempDir::new().unwrap();
    let node: Node = Serve::on(dir.path()).start();
    let start: i64 = node.now_ns() - 1000 * SECOND;
    let texts = Vec::from_iter((start..).zip(["status=200", "status=500", "status=-"].map(str::to_owned)));
    node.push(Form::Json, &["api", "command"].map(|name| Push::new([("service_name", name)], texts.clone())));
    let query = |name: &str| format!(r#"{{service_name="{name}"}} | logfmt | status>=500"#);

    let url = target("/loki/api/v1/delete", &[("query", &query("api")), ("start", "1600000000")]);
    node.send(Request::post(&url, "")).unwrap().expect(204);
    let said: String = printed(&node.run(&["delete", &query("command"), "--since=1h", "--yes"]));

    assert!(said.starts_with("Found 1 line "), "{said}");
    for service in ["service:api", "service:command"] {
        assert_eq!(Vec::from_iter(lines(&node, service)), ["status=-", "status=200"]);
    }
}

#[test]
fn nothing_is_deleted_without_a_range_a_confirmation_or_a_complete_result() {
    let dir = TempDir::new().unwrap();
    let node: Node = node_with_lines(&dir, 300, 1);
    let refused = |arguments: &[&str], code: i32, reason: &str| {
        let output: Output = node.run(&[&["delete"], arguments].concat());
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    refused(&["token", "--yes"], 2, "the time range is missing");
    refused(&["token", "--to=now-1m", "--yes"], 2, "the time range is missing");
    refused(&["token OR", "--since=1h", "--yes"], 2, "an operator without a term");
    refused(&["absent", "--since=1h", "--yes"], 1, "no lines match");
    refused(&[r#"count_over_time({host="web-1"}[1m])"#, "--since=1h", "--yes"], 2, "a log query");

    let preview: String = refused(&["token", "--since=1h"], 2, "add --yes");
    for part in ["Found 300 lines", "with a Token 299", "--cancel ID` until 20", "Backups keep"] {
        assert!(preview.contains(part), "{part}: {preview}");
    }

    node.flush();
    crate::harness::files::packs(dir.path()).iter().for_each(|pack| std::fs::remove_file(pack).unwrap());
    refused(&["token", "--since=1h", "--yes"], 5, "the result is incomplete");
    assert_eq!(printed(&node.run(&["delete", "--list"])), "There are no delete requests.");
}
