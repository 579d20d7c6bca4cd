//! Tests context lines, long time ranges, terminal output and silences.

use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::{printed, run};
use crate::harness::Random;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::{Form, Push};

const MINUTE: i64 = 60_000_000_000;

#[test]
fn context_comes_from_the_same_stream_and_long_ranges_are_split() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).set("limits.max_query_length", "2h").start();
    let start = node.now_ns() - 300 * MINUTE;
    let texts = ["a", "b", "hit 1", "c", "hit 2", "d", "e", "f", "hit 3"];
    // Two lines share each timestamp.
    let lines = (0..).zip(texts).map(|(n, text)| (start + n / 2 * 60 * MINUTE, text.to_owned())).collect();
    let other = Push::new([("app", "a"), ("pod", "p")], vec![(start + MINUTE, "other".to_owned())]);
    node.push(Form::Json, &[Push::new([("app", "a")], lines), other]);
    let query = |arguments: &[&str]| {
        printed(&node, &[&["query", "--since=9h", "-oraw"], arguments].concat(), "").replace('\n', ",")
    };
    assert_eq!(query(&["hit"]), "hit 3,hit 2,hit 1,");
    assert_eq!(query(&["--forward", "hit"]), "hit 1,hit 2,hit 3,");
    assert_eq!(query(&["-C1", "hit"]), "b,hit 1,c,hit 2,d,--,f,hit 3,");
    assert_eq!(query(&["-B", "2", "--limit=1", "hit"]), "e,f,hit 3,");
    let rewritten = run(&node, &["query", "--since=9h", "-A1", r#"{pod="p"} | line_format "x""#], "");
    assert_eq!(rewritten.status.code(), Some(5));
}

#[test]
fn context_comes_from_the_whole_range_and_from_a_day_around_the_match() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let lines = [(120, "a"), (70, "b"), (50, "hit"), (1, "c")];
    let lines = lines.map(|(hours, text)| (node.now_ns() - hours * 60 * MINUTE, text.to_owned()));
    node.push(Form::Json, &[Push::new([("app", "a")], lines.to_vec())]);

    assert_eq!(printed(&node, &["query", "--since=6d", "-oraw", "-C2", "hit"], ""), "a\nb\nhit\nc\n");
    assert_eq!(printed(&node, &["query", "--since=51h", "-oraw", "-C2", "hit"], ""), "b\nhit\nc\n");
}

#[test]
fn context_equals_that_of_grep_and_near_matches_share_requests() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let mut random = Random(7);

    // Steady lines, bursts between pauses, and runs of equal timestamps.
    for (app, pause_one_in, equal_one_in) in
        [("steady", u64::MAX, u64::MAX), ("bursts", 30, 5), ("equal", 9, 1)]
    {
        let mut time = node.now_ns() - 600 * MINUTE;
        let lines = Vec::from_iter((0..2000).map(|n| {
            time += if random.below(pause_one_in) == 0 { MINUTE } else { 0 };
            time += if random.below(equal_one_in) == 0 { 0 } else { 1 + random.below(1000) as i64 };
            (time, format!("{n:04} {}", if random.below(12) == 0 && n % 500 < 300 { "hit" } else { "other" }))
        }));
        let text = String::from_iter(lines.iter().map(|(_, line)| format!("{line}\n")));
        std::fs::write(dir.path().join(app), text).unwrap();
        node.push(Form::Json, &[Push::new([("app", app)], lines)]);

        for flags in [["-B3", "-A3"], ["-B0", "-A7"], ["-B40", "-A1"]] {
            let requests = || node.metric("loki_request_duration_seconds_count");
            let (before, query) = (requests(), format!(r#"{{app="{app}"}} |= "hit""#));
            let found = printed(
                &node,
                &["query", "-q", "--since=11h", "--limit=0", "-oraw", flags[0], flags[1], &query],
                "",
            );
            let grep =
                Command::new("grep").args(flags).arg("hit").arg(dir.path().join(app)).output().unwrap();

            assert_eq!(found, String::from_utf8(grep.stdout).unwrap(), "{app} {flags:?}");
            let (requests, matches) = (requests() - before, found.matches("hit").count() as f64);
            assert!(
                app != "steady" || flags[0] == "-B40" || (1.0..matches / 2.0).contains(&requests),
                "{requests}"
            );
        }
    }
}

#[test]
fn a_terminal_gets_hints_local_times_and_sorted_values() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    assert_eq!(run(&node, &["push", "--label=app=few"], "x\n").stderr, b"1 line sent\n");
    printed(&node, &["push", "--label=app=many"], "x\ny\n");
    let on_terminal = |arguments: &str| {
        let mut script = Command::new("script");
        script.args(["-qc", &format!(r#""$G" --addr {} {arguments}"#, node.url()), "/dev/null"]);
        script.envs([("SHELL", "/bin/sh"), ("G", GRAPEVINE), ("TZ", "Asia/Kolkata")]).stdin(Stdio::null());
        String::from_utf8(script.output().unwrap().stdout).unwrap()
    };
    assert!(on_terminal("query nosuchword").contains("no lines match in the last 1h"));
    assert!(run(&node, &["query", "nosuchword"], "").stderr.is_empty());
    assert!(on_terminal("query app:few").contains("+05:30 "));
    assert!(on_terminal("workers").contains("\nsearch-index "));
    assert!(printed(&node, &["workers"], "").contains("\nslice "));
    let count = r#"sum by (app) (count_over_time({app=~".+"}[1h]))"#;
    let table = on_terminal(&format!("query --instant '{count}'"));
    assert!(table.find("many").unwrap() < table.find("few").unwrap(), "{table}");
    let rows = printed(&node, &["query", "--instant", "-ojsonl", count], "");
    let value = |row: &str| serde_json::from_str::<Value>(row).unwrap()["value"][1].clone();
    assert_eq!(Vec::from_iter(rows.lines().map(value)), ["1", "2"]);

    printed(&node, &["push", "--label=host=dc1", &format!("--label=detail={}", "x".repeat(80))], "logon\n");
    let row = on_terminal("query --output default logon");
    assert!(
        row.split_once(" logon ").is_some_and(|(a, b)| a.contains("dc1") && b.contains("detail")),
        "{row}"
    );
    assert!(printed(&node, &["query", "logon"], "").ends_with("} logon\n"));
}

#[test]
fn a_silence_is_added_listed_and_expired() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let id = printed(&node, &["silence", "add", "DiskFull", "host=~db.*", "--comment=known"], "");
    let list = printed(&node, &["silence", "list"], "");
    for part in [id.trim(), "active", r#"alertname="DiskFull" host=~"db.*""#, "known"] {
        assert!(list.contains(part), "{list}");
    }
    printed(&node, &["silence", "expire", id.trim()], "");
    assert_eq!(printed(&node, &["silence", "list", "--json"], ""), "[]\n");
    assert_eq!(run(&node, &["silence", "expire", "unknown"], "").status.code(), Some(4));
    assert_eq!(printed(&node, &["alert", "list"], ""), "ALERT  STATE  SINCE  LABELS\n");
}

#[test]
fn split_metric_queries_and_lists_equal_those_without_a_limit() {
    let [split, whole] = ["2h", "0s"].map(|limit| {
        let dir = TempDir::new().unwrap();
        let node = Serve::on(dir.path()).set("limits.max_query_length", limit).start();
        let push = |n: i64| {
            Push::new(
                [("app", ["a", "b", "c"][n as usize / 20])],
                vec![((29_000_000 + 7 * n) * MINUTE, "x".into())],
            )
        };
        node.push(Form::Json, &(0..60).map(push).collect::<Vec<_>>());
        let count = r#"count_over_time({app=~".+"}[10m])"#;
        [
            &["labels", "app"][..],
            &["series"],
            &["query", "-ojsonl", count],
            &["query", "-ojsonl", "--step=25m", count],
        ]
        .map(|command| printed(&node, &[command, &["--from=1739999990", "--to=1740030000"]].concat(), ""))
    });
    assert_eq!(split, whole);
    assert!(whole.iter().all(|text| text.lines().count() == 3), "{whole:?}");
}
