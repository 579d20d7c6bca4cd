//! Tests that a revoked node and all earlier tokens are locked out, and that a node that missed the rotation can return.

use std::process::Command;

use crate::harness::cluster::{Site, agreed_among, grapevine, printed, ring};
use crate::harness::load::Load;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, request};
use crate::harness::until;
use crate::harness::workload::Workload;

const REJECTED: &str = "rejects this node's cluster key";

/// A node with the first token in its environment, which may lose sight of other nodes.
fn member(site: &Site, number: u8, name: &str) -> Serve {
    let serve = if number == 1 { site.serve(1) } else { site.joining(number) };
    let expected = [
        "a subquery failed",
        "no other node of the cluster is reachable",
        "incomplete record",
        "missing from the index",
        // Until its connections are closed, a revoked node receives gossip under the name of a key that it lacks.
        "received SYN message addressed to a different cluster",
        "message rejected by peer: wrong cluster",
    ];
    expected.into_iter().fold(serve.with(format!("--name={name}")), Serve::listing)
}

/// Waits until a node reports that its key is rejected, and checks that it accepts no push.
fn assert_locked_out(node: &Node) {
    until("the rejection", || node.get("/ready").text().contains(REJECTED).then_some(()));
    let push = request(Form::Protobuf, &[Workload { seed: 1 }.push(99, 0..1)]);
    let text = node.send(push).unwrap().expect(503).text();
    assert!(text.contains(REJECTED), "{text}");
}

#[test]
fn a_revoked_node_and_earlier_tokens_are_locked_out_under_load_and_an_offline_node_returns() {
    let site = Site::new();
    let [one, two, offline] =
        [1, 2, 3].map(|number| member(&site, number, &format!("n{number}")).start_listening());
    let stolen = member(&site, 4, "n4").listing(REJECTED).start_listening();
    agreed_among(&[&one, &two, &offline, &stolen].map(Node::client));
    let (load, clients) = (Load::new(81, 2), [one.client().clone(), two.client().clone()]);
    load.during(&clients, || {
        load.go_on(20);
        offline.kill();
        let output = grapevine(&["cluster", "revoke", "n4", "--without", "n3", "--addr", &one.url()]);
        assert_eq!(printed(&output), format!("n1 {}\nn2 {}", site.address(1), site.address(2)));
        load.go_on(20);
    });
    assert_locked_out(&stolen);
    stolen.kill();

    // The revoked directory, a copy of it under another name, and a new directory with the first token.
    assert!(
        Command::new("cp").arg("-r").args([site.data_dir(4), site.data_dir(5)]).status().unwrap().success()
    );
    std::fs::remove_file(site.data_dir(5).join("cluster/member.json")).unwrap();
    for (number, name) in [(4, "n4"), (5, "copy"), (6, "new")] {
        let serve = member(&site, number, name).listing(REJECTED);
        let serve = if name == "copy" { serve.listing("was copied or restored") } else { serve };
        assert_locked_out(&serve.start_listening());
    }
    let members = ring(&two)["members"].clone();
    let members: Vec<String> = members
        .as_array()
        .unwrap()
        .iter()
        .map(|member| format!("{} {}", member["name"], member["state"]))
        .collect();
    assert_eq!(members.join(", ").replace('"', ""), "n1 active, n2 active, n3 active, n4 left");

    let offline = member(&site, 3, "n3").listing(REJECTED).start_listening();
    assert_locked_out(&offline);
    let doctor = grapevine(&["doctor", "--addr", &offline.url()]);
    let findings = String::from_utf8_lossy(&doctor.stdout).into_owned();
    assert!(findings.contains(REJECTED) && findings.contains("grapevine cluster join"), "{findings}");
    offline.says(REJECTED);
    offline.kill();
    let (invitation, dir) = (printed(&site.command("invite", 2)), site.data_dir(3));
    let join = |token: &str| grapevine(&["cluster", "join", token, "--data-dir", dir.to_str().unwrap()]);
    printed(&join(invitation.rsplit(' ').next().unwrap()));
    assert_eq!(join(site.token()).status.code(), Some(2));

    // The first token is still in its environment.
    let back = member(&site, 3, "n3").start_listening();
    agreed_among(&[&one, &two, &back].map(Node::client));
    load.check_all(&[one.client().clone(), back.client().clone()]);
    let log = one.last_words();
    assert!(log.contains("rotated the cluster key") && !log.contains("gv1-"), "{log}");
}
