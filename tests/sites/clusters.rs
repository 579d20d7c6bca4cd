//! The failure of one node in a hub or a site that is a cluster.

use tempfile::TempDir;

use super::lines::{ALL, COPIES, Tail, count, push, read};
use super::setup::{
    FORWARD_RETRY, LINK_DOWN, REJECTED, configured, invite, invited, node, start_site, status, wait_for_state,
};
use crate::harness::client::Client;
use crate::harness::cluster::{Site as Cluster, agreed, printed};
use crate::harness::fleet::EXPECTED;
use crate::harness::node::{Node, Serve};
use crate::harness::until;

/// Enough streams that each node is the primary of some.
const STREAMS: usize = 24;

fn start(serve: Serve) -> Node {
    EXPECTED.into_iter().fold(configured(serve), Serve::listing).start_listening()
}

fn start_three(cluster: &Cluster, options: fn(Serve) -> Serve) -> [Node; 3] {
    let nodes = [cluster.serve(1), cluster.joining(2), cluster.joining(3)].map(options).map(start);
    agreed(&nodes);
    nodes
}

fn forwarding(serve: Serve) -> Serve {
    serve.set("site.forward", r#"['{app=~".+"} |= "error"']"#).listing(LINK_DOWN).listing(FORWARD_RETRY)
}

/// Pushes a line that is forwarded and one that is not to each stream.
fn push_round(site: &Client) {
    for app in 0..STREAMS {
        push(site, &app.to_string(), "error");
        push(site, &app.to_string(), "info");
    }
}

/// Waits for the lines of this many rounds, and asserts that each appears once.
#[track_caller]
fn check(hub: &Client, rounds: usize) {
    let [errors, others] = ["shop: error", "shop: info"].map(|line| vec![line; rounds * STREAMS]);
    assert_lines(hub, COPIES, &errors);
    assert_lines(hub, ALL, &[errors, others].concat());
}

/// Waits for these lines. As in any cluster, the result may name a killed node, but it must have no other warning.
#[track_caller]
fn assert_lines(hub: &Client, query: &str, expected: &[&str]) {
    let lines = until(query, || {
        let (lines, mut warnings) = read(hub, query);
        warnings.retain(|warning| !warning.ends_with("entries that only this node has"));
        (lines.len() >= expected.len() && warnings.is_empty()).then_some(lines)
    });
    assert_eq!(lines, expected);
    assert_eq!(count(hub, query), expected.len());
}

#[test]
fn a_link_survives_the_hub_node_that_invited_the_site() {
    let (dir, cluster) = (TempDir::new().unwrap(), Cluster::new());
    // The revocation is also sent to the killed node, unless gossip has already found it dead.
    let [first, second, third] =
        start_three(&cluster, |serve| serve.listing(REJECTED).listing("failed to sync sites"));
    let site = start_site(&first, "shop", &forwarding(invited(&first, dir.path(), "shop")));
    push_round(&site);
    check(&second, 1);
    let tail = Tail::start(&third, ALL);
    tail.wait_for("shop: info");

    first.kill();
    push_round(&site);
    check(&second, 2);
    check(&third, 2);
    tail.wait_for("site `shop` is connected again");
    push(&site, "pos", "live");
    tail.wait_for("shop: live");

    printed(&second.run(&["site", "revoke", "shop"]));
    wait_for_state(&third, "shop", "revoked");
    assert_lines(&third, ALL, &["shop: error"; 2 * STREAMS]);
}

#[test]
fn a_link_survives_the_site_node_that_joined() {
    let (dir, cluster) = (TempDir::new().unwrap(), Cluster::new());
    let hub = node(dir.path(), "hub").start();
    let [first, second, _third] = start_three(&cluster, forwarding);
    printed(&first.run(&["site", "join", &invite(&hub, "shop", &[])]));
    let wait_for_links =
        |count: usize| until("the links", || (status(&hub, "shop")["links"] == count).then_some(()));
    wait_for_links(3);
    push_round(&first);
    check(&hub, 1);

    push_round(&first);
    first.kill();
    push_round(&second);
    check(&hub, 3);

    // Restarted nodes connect before they know each other. The hub must not reject them as clones.
    second.kill();
    wait_for_links(1);
    let _restarted = [1, 2].map(|number| start(forwarding(cluster.serve(number))));
    wait_for_links(3);
    check(&hub, 3);
}

#[test]
fn the_hub_reads_only_what_all_nodes_of_a_site_share() {
    let (dir, cluster) = (TempDir::new().unwrap(), Cluster::new());
    let hub = node(dir.path(), "hub").start();
    let nodes =
        [cluster.serve(1), cluster.joining(2).set("site.selectors", r#"['{app!="camera"}']"#)].map(start);
    agreed(&nodes);
    push(&nodes[0], "camera", "private");
    push(&nodes[0], "pos", "shared");
    printed(&nodes[0].run(&["site", "join", &invite(&hub, "shop", &[])]));
    until("both links", || (status(&hub, "shop")["links"] == 2).then_some(()));
    assert_lines(&hub, ALL, &["shop: shared"]);
    let [_wide, narrow] = nodes;
    narrow.kill();
    assert_lines(&hub, ALL, &["shop: shared"]);
}
