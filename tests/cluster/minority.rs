//! Tests a node that has lost the rest of its cluster for longer than `cluster.forget_after`.

use crate::harness::client::Client;
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::until;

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
