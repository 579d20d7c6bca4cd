//! Retention under wrong clocks: a jump deletes nothing until something confirms it.

use std::process::Output;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, grapevine, printed};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

const DAY: i64 = 86_400_000_000_000;
const PAUSED: &str = "retention is paused";

fn with_retention(serve: Serve) -> Serve {
    serve.set("limits.retention_period", "30d").set("limits.max_query_lookback", "0s")
}

/// Stores one line on each of the last three days.
fn fill(node: &Client) {
    let lines = (0..3).map(|day| (node.now_ns() - day * DAY, format!("line {day}"))).collect();
    node.push(Form::Json, &[Push::new([("app", "shop")], lines)]);
    node.flush();
}

/// The lines that are left after a round of retention.
fn lines_after_retention(node: &Client) -> usize {
    node.send(Request::post("/workers/retention/run", "")).unwrap().expect(200);
    node.lines(&forward(r#"{app="shop"}"#, node.now_ns() - 4 * DAY, node.now_ns())).len()
}

fn run(node: &Client, command: &[&str]) -> Output {
    grapevine(&[command, &["--addr", &node.url()]].concat())
}

fn doctor(node: &Client) -> String {
    String::from_utf8(run(node, &["doctor"]).stdout).unwrap()
}

/// A stopped node with three lines.
fn filled() -> (TempDir, Serve) {
    let dir = TempDir::new().unwrap();
    let serve = with_retention(Serve::on(dir.path()));
    let node = serve.start();
    fill(&node);
    assert!(node.stop().success());
    (dir, serve)
}

fn start_ahead(serve: &Serve) -> Node {
    serve.clone().with_clock("+400d").listing(PAUSED).start()
}

#[test]
fn a_start_with_the_clock_ahead_deletes_nothing_and_is_reported_until_the_clock_is_corrected() {
    let (_dir, serve) = filled();
    let node = start_ahead(&serve);
    node.says(PAUSED);
    assert_eq!(lines_after_retention(&node), 3);
    assert!(doctor(&node).contains("retention is paused: the clock is 400d"), "{}", doctor(&node));
    assert_eq!(node.metric("grapevine_problems"), 1.0);
    // Lines with the right time are not rejected as expired.
    node.push(Form::Json, &[Push::new([("app", "shop")], vec![(node.now_ns(), "new".to_owned())])]);
    assert!(node.stop().success());

    let node = serve.start();
    assert_eq!((lines_after_retention(&node), node.metric("grapevine_problems")), (4, 0.0));
}

#[test]
fn without_a_stored_time_the_newest_data_limits_retention() {
    let (dir, serve) = filled();
    // As after an upgrade.
    std::fs::remove_file(dir.path().join("clock.json")).unwrap();
    std::fs::remove_dir_all(dir.path().join("index")).unwrap();
    let node = start_ahead(&serve.listing("index"));
    node.says(PAUSED);
    assert_eq!(lines_after_retention(&node), 3);
}

#[test]
fn a_restore_under_a_wrong_clock_deletes_nothing_although_the_backup_has_lines_from_the_future() {
    let (dir, serve) = filled();
    let node = start_ahead(&serve);
    let line = vec![(node.now_ns() + 400 * DAY, "from the future".to_owned())];
    node.push(Form::Json, &[Push::new([("app", "shop")], line)]);
    assert!(node.stop().success());
    let [backup, restored] = [(); 2].map(|()| TempDir::new().unwrap());
    let [from, backup, to] = [&dir, &backup, &restored].map(|dir| dir.path().to_str().unwrap());
    printed(&grapevine(&["backup", "--data-dir", from, backup]));
    printed(&grapevine(&["restore", "--data-dir", to, backup]));
    let node = start_ahead(&with_retention(Serve::on(restored.path())));
    assert_eq!(lines_after_retention(&node), 3);
}

#[test]
fn an_operator_confirms_the_clock_and_retention_resumes() {
    let (_dir, serve) = filled();
    let node = start_ahead(&serve);
    let times = |command: &str| -> Vec<String> {
        let shown = printed(&run(&node, &["clock", command]));
        shown.lines().map(|line| line.split_whitespace().nth(1).unwrap()[..4].to_owned()).collect()
    };
    let years = times("show");
    assert!(years[0] > years[1], "{years:?}");
    assert_eq!(times("confirm"), [years[0].clone(), years[0].clone()]);
    assert_eq!(lines_after_retention(&node), 0);
    assert!(!doctor(&node).contains(PAUSED));
}

#[test]
fn a_site_that_was_switched_off_for_long_expires_its_data_after_the_delay() {
    let (_dir, serve) = filled();
    let node = start_ahead(&serve.set("housekeeping.clock_jump_delay", "3s"));
    node.says("retention resumed");
    assert_eq!(lines_after_retention(&node), 0);
}

#[test]
fn one_wrong_clock_does_not_empty_a_shared_store_even_after_the_delay() {
    let site = Site::new();
    let configured = |serve| with_retention(serve).set("housekeeping.clock_jump_delay", "1s").listing("");
    let nodes =
        [site.serve(1), site.joining(2), site.joining(3)].map(|serve| configured(serve).start_listening());
    agreed(&nodes);
    fill(&nodes[0]);
    let [first, second, _third] = nodes;
    assert!(second.stop().success());

    let second = configured(site.serve(2)).with_clock("+100d").start();
    // The delay has passed, but the majority of nodes disagrees with this clock.
    until("the report", || {
        doctor(&first).contains("when most nodes of the cluster have the same time").then_some(())
    });
    second.send(Request::post("/workers/retention/run", "")).unwrap().expect(200);
    assert_eq!(second.metric("grapevine_days_dropped_total"), 0.0);
    assert_eq!(lines_after_retention(&first), 3);
}
