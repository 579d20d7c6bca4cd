//! Tests a node that has lost a part or the rest of its cluster for longer than `cluster.forget_after`.

use crate::harness::client::Client;
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::until;

const DAY: i64 = 86_400_000_000_000;

/// This rule does not fire on a partial result.
const RULE: &str = "name: g\ninterval: 1s\nrules:\n- alert: A\n  expr: absent_over_time({app=\"a\"}[1m])\n";

fn await_warnings(node: &Client, kinds: &[&str]) {
    until(&format!("the warnings {kinds:?}"), || {
        let response = node.ask("/loki/api/v1/query_range", &[("query", r#"{app="a"}"#)]).expect(200).json();
        let details = response["warningDetails"].as_array().cloned().unwrap_or_default();

        details.iter().map(|detail| detail["kind"].as_str().unwrap()).eq(kinds.iter().copied()).then_some(())
    });
}

#[test]
fn a_survivor_evaluates_rules_and_warns_across_restarts_until_the_others_are_dismissed() {
    let site = Site::new();
    let configure = |serve: Serve| serve.set("cluster.forget_after", "30s").listing("");
    let restart = |node: Node| {
        node.kill();
        configure(site.serve(1)).start()
    };
    let nodes = [site.serve(1), site.joining(2).with("--name=n2"), site.joining(3).with("--name=n3")]
        .map(|serve| configure(serve).start_listening());
    agreed(&nodes);

    let [survivor, others @ ..] = nodes;
    others.into_iter().for_each(Node::kill);
    await_warnings(&survivor, &["minority"]);

    survivor.send(Request::post("/loki/api/v1/rules/n", RULE)).unwrap().expect(202);
    until("the alert", || {
        let rules = survivor.get("/prometheus/api/v1/rules").expect(200).json();
        (rules["data"]["groups"][0]["rules"][0]["state"] == "firing").then_some(())
    });

    let survivor = restart(survivor);
    await_warnings(&survivor, &["minority"]);
    let output = survivor.run(&["query", r#"{app="a"}"#]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "{said}");
    assert!(said.contains("`grapevine cluster forget NAME`") && said.contains("`n2`, `n3`"), "{said}");
    assert!(String::from_utf8_lossy(&survivor.run(&["doctor"]).stdout).contains("none of the 2 other nodes"));

    for name in ["n2", "n3"] {
        printed(&survivor.run(&["cluster", "forget", name]));
    }
    await_warnings(&survivor, &[]);
    await_warnings(&restart(survivor), &[]);
}

#[test]
fn a_missing_node_stays_visible_for_the_time_since_it_left_until_it_is_dismissed() {
    let site = Site::new();
    let configure = |serve: Serve| serve.set("cluster.forget_after", "30s").listing("");
    let nodes = [site.serve(1), site.joining(2).with("--name=n2"), site.joining(3).with("--name=n3")]
        .map(|serve| configure(serve).start_listening());
    agreed(&nodes);

    let backup = tempfile::tempdir().unwrap();
    let [destination, data_dir] =
        [backup.path().join("backup"), site.data_dir(1)].map(|path| path.display().to_string());
    let back_up = ["backup", &destination, "--data-dir", &data_dir];

    let [first, second, lost] = nodes;
    lost.kill();
    for node in [&first, &second] {
        until("the failure", || {
            node.get("/ring?format=json").text().contains(r#""live":false"#).then_some(())
        });
    }

    // The snapshot is incomplete, but has the packs that the other live node flushes for it. Each day makes one more.
    let lines = Vec::from_iter((1..=25).map(|day| (first.now_ns() - day * DAY, "sold".to_owned())));
    let tills = (0..10).map(|till| Push::new([("till", till.to_string().as_str())], lines.clone()));
    second.push(Form::Json, &Vec::from_iter(tills));
    let output = first.run(&back_up);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.code() == Some(5) && said.contains(" packs with 250 lines"), "{output:?}");

    await_warnings(&first, &["missing_node"]);
    first.kill();
    let first = configure(site.serve(1)).start();
    await_warnings(&first, &["missing_node"]);
    await_warnings(&second, &["missing_node"]);

    printed(&first.run(&["query", r#"{app="a"}"#, "--from", "2 hours ago", "--to", "10 minutes ago"]));
    first.send(Request::post("/loki/api/v1/rules/n", RULE)).unwrap().expect(202);
    until("the alert", || {
        let rules = first.get("/prometheus/api/v1/rules").expect(200).json();
        (rules["data"]["groups"][0]["rules"][0]["state"] == "firing").then_some(())
    });

    assert_eq!(first.get("/ring?format=json").expect(200).json()["missing_nodes"], serde_json::json!(["n3"]));
    for command in [&["query", r#"{app="a"}"#][..], &["cluster", "status"], &back_up] {
        let output = first.run(command);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

        assert_eq!(output.status.code(), Some(5), "{command:?}: {said}");
        assert!(said.contains("`grapevine cluster forget n3`"), "{command:?}: {said}");
    }

    printed(&first.run(&["cluster", "forget", "n3"]));
    await_warnings(&first, &[]);
    await_warnings(&second, &[]);
    until("a complete backup", || first.run(&back_up).status.success().then_some(()));
}
