//! Tests the findings of `grapevine doctor` for missing, forgotten and cloned nodes, and the handling of clones.

use std::process::Command;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, agreed_among, grapevine, printed};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

fn doctor(node: &Client) -> String {
    let output = grapevine(&["doctor", "--addr", &node.url()]);
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.success(), said == "nothing is wrong\n", "{said}");
    said
}

fn await_finding(node: &Client, text: &str) {
    until(text, || doctor(node).contains(text).then_some(()));
}

fn named(serve: Serve, number: u8) -> Serve {
    serve.with(format!("--name=n{number}")).listing("")
}

fn three(site: &Site, configure: fn(Serve) -> Serve) -> [Node; 3] {
    let serve = |number| if number == 1 { site.serve(1) } else { site.joining(number) };
    let nodes = [1, 2, 3].map(|number| configure(named(serve(number), number)).start_listening());
    agreed(&nodes);
    nodes
}

/// Copies the data directory of node 2 to that of node 4.
fn copy_second(site: &Site) {
    assert!(
        Command::new("cp").arg("-a").args([site.data_dir(2), site.data_dir(4)]).status().unwrap().success()
    );
}

#[test]
fn a_lost_node_is_reported_across_restarts_until_it_is_dismissed() {
    let site = Site::new();
    let forgetful = |serve: Serve| serve.set("cluster.forget_after", "30s");
    let [first, second, third] = three(&site, forgetful);
    let forget = |node: &Client| grapevine(&["cluster", "forget", "n3", "--addr", &node.url()]);
    assert!(String::from_utf8_lossy(&forget(&first).stderr).contains("still in the ring"));
    [first, second, third].into_iter().for_each(Node::kill);

    let start = |number| forgetful(named(site.serve(number), number)).start();
    let (first, second) = (start(1), start(2));
    let said = doctor(&first);
    assert!(said.contains("n3: this node is missing") && said.contains("MTU"), "{said}");
    for node in [&first, &second] {
        node.says("was removed from the ring");
    }
    await_finding(&first, "node `n3` was down for so long");
    assert!(first.stop().success());

    let first = start(1);
    agreed_among(&[&first, &second]);
    let said = doctor(&first);
    assert_eq!(said.matches("node `n3` was down for so long").count(), 1, "{said}");
    assert!(said.contains("    - n1: each line has only 2 of the 3 replicas"), "{said}");
    printed(&forget(&first));
    until("the end of the report", || (!doctor(&first).contains("n3")).then_some(()));
    assert_eq!(forget(&second).status.code(), Some(4));
}

#[test]
fn a_paused_worker_of_another_node_is_reported() {
    let site = Site::new();
    let [first, second, _third] = three(&site, |serve| serve);
    assert!(!doctor(&first).contains("retention"));
    second.send(Request::post("/workers/retention/pause", "")).unwrap().expect(200);
    assert!(doctor(&first).contains("n2: the worker `retention` is paused"));
}

#[test]
fn a_copy_of_a_running_node_does_not_start_and_a_moved_node_does() {
    let site = Site::new();
    let [first, second, third] = three(&site, |serve| serve);
    copy_second(&site);
    let refusal = named(site.serve(4), 2).refusal();
    assert_eq!(refusal.status.code(), Some(1));
    assert!(
        refusal.log.contains(&format!("`n2` is already running at {}", site.address(2))),
        "{}",
        refusal.log
    );

    second.kill();
    let moved = named(site.serve(4), 2).start();
    agreed_among(&[&first, &moved, &third]);
}

#[test]
fn a_replaced_node_does_not_start_while_its_replacement_runs() {
    let site = Site::new();
    let [first, second, third] = three(&site, |serve| serve);
    second.kill();
    let replacement = named(site.joining(4), 2).start();
    agreed_among(&[&first, &replacement, &third]);

    let log = named(site.serve(2), 2).refusal().log;

    assert!(
        log.contains(&format!("already running at {}: this node was replaced", site.address(4))),
        "{log}"
    );
    agreed_among(&[&first, &replacement, &third]);
}

#[test]
fn of_two_copies_that_run_at_once_one_stops_and_no_acknowledged_line_goes_missing() {
    let site = Site::new();
    let [first, second, third] = three(&site, |serve| serve);
    assert!(second.stop().success());
    copy_second(&site);
    // The copy starts while the original is down. Its clock was once ahead, so its incarnation is the higher one.
    let record = site.data_dir(4).join("cluster/member.json");
    let mut member: serde_json::Value = serde_json::from_slice(&std::fs::read(&record).unwrap()).unwrap();
    member["incarnation"] = (member["incarnation"].as_u64().unwrap() + 86_400).into();
    std::fs::write(record, member.to_string()).unwrap();
    let copy = named(site.serve(4), 2).start();
    agreed_among(&[&first, &copy, &third]);

    // No node tells the original of the copy before it has started.
    [&first, &third].into_iter().for_each(Node::pause);
    let original = named(site.serve(2), 2).start_listening();
    [&first, &third].into_iter().for_each(Node::resume);
    let (began, mut acknowledged) = (first.now_ns(), 0);
    for number in 0..40 {
        let push = Push::new([("app", &format!("app{number}"))], vec![(first.now_ns(), "line".to_owned())]);
        let response = original.send(crate::harness::push::request(Form::Json, &[push]));
        acknowledged += usize::from(response.is_ok_and(|response| response.status == 204));
    }
    original.says("the cluster knows another instance of node `n2`");
    assert_eq!(original.end().code(), Some(1));
    // When a service manager restarts it, it knows the copy's address and detects it at startup.
    assert!(named(site.serve(2), 2).refusal().log.contains("already running"));

    // Once the copy is removed, the original takes its place again with all that it acknowledged.
    copy.kill();
    let original = named(site.serve(2), 2).start();
    agreed_among(&[&first, &original, &third]);
    let query = forward(r#"{app=~"app.+"}"#, began, first.now_ns());
    until("all lines", || (first.lines(&query).len() >= acknowledged).then_some(()));
}

#[test]
fn rules_stay_until_the_last_node_has_lost_their_file() {
    let site = Site::new();
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let files = folders.each_ref().map(|folder| folder.path().join("pump.yml"));
    for file in &files {
        std::fs::write(file, "groups: [{name: Leak, rules: [{alert: Leak, expr: vector(1)}]}]").unwrap();
    }
    let start = |serve: Serve, number: u8| {
        named(serve, number)
            .set("rules.directory", folders[usize::from(number) - 1].path().to_str().unwrap())
            .start()
    };
    let (first, second) = (start(site.serve(1), 1), start(site.joining(2), 2));
    let has_rule = |node: &Client| node.get("/prometheus/api/v1/rules").text().contains("Leak");
    until("the list of groups", || site.data_dir(1).join("rules-directory.json").exists().then_some(()));
    std::fs::remove_file(&files[1]).unwrap();
    second.hang_up();
    await_finding(&first, "`rules.directory` on `n2` differs");
    assert!(has_rule(&first) && has_rule(&second));

    assert!(first.stop().success());
    std::fs::remove_file(&files[0]).unwrap();
    let first = start(site.serve(1), 1);
    until("the deletion", || (!has_rule(&first) && !has_rule(&second)).then_some(()));
}

#[test]
fn a_new_cluster_does_not_take_the_day_of_old_lines_for_the_time() {
    let site = Site::new();
    let peers = format!("{},{}", site.address(2), site.address(3));
    let serve = |number| {
        named(site.serve(number), number).set("cluster.key", &"a".repeat(64)).set("cluster.peers", &peers)
    };
    let nodes = [2, 3].map(|number| serve(number).start_listening());
    agreed(&nodes);
    nodes[0].push(Form::Json, &[Push::new([("app", "a")], vec![(1_740_000_000_000_000_000, "old".into())])]);
    nodes[0].flush();
    let confirmed =
        until("a confirmed time", || nodes[0].get("/clock").json()["confirmed"].as_str().map(str::to_owned));
    assert!(confirmed.as_str() > "2025-03", "{confirmed}");
}

#[test]
fn three_crashes_are_a_finding_until_a_clean_restart() {
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::on(dir.path()).listing("");
    let is_reported =
        |node: &Client| doctor(node).contains("it has crashed, was killed or has lost power 3 times");

    for _ in 0..4 {
        assert!(serve.start().stop().success());
    }
    for _ in 0..3 {
        let node = serve.start();
        assert!(!doctor(&node).contains("crashed"));
        node.kill();
    }

    let node = serve.start();
    assert!(is_reported(&node));
    assert!(node.stop().success());
    assert!(!is_reported(&serve.start()));
}
