//! What `ring`, `capacity` and `doctor` say about the nodes' own disks.

use super::backup::start;
use crate::harness::cluster::{Site, ring};
use crate::harness::node::Node;
use crate::harness::push::{Form, Push};
use crate::harness::workload::START;
use crate::harness::{Random, until};

fn until_printed(node: &Node, command: &str, text: &str) {
    until(text, || String::from_utf8_lossy(&node.run(&[command]).stdout).contains(text).then_some(()));
}

#[test]
fn the_commands_name_a_large_stream_and_missing_copies() {
    let (site, mut random) = (Site::new(), Random(1));
    let mut nodes = start(&site, 3);
    let line = |n: i64| (START + n, (0..150).map(|_| random.draw().to_string()).collect::<String>());
    nodes[0].push(Form::Json, &[Push::new([("app", "firewall")], (0..1000).map(line).collect())]);
    nodes[0].flush();
    until_printed(&nodes[0], "ring", r#"app="firewall""#);
    until_printed(&nodes[0], "doctor", "add a label that divides the stream");
    until_printed(&nodes[0], "capacity", "STORED");
    until("all copies", || (ring(&nodes[0])["storage"]["under_replicated"] == 0.0).then_some(()));
    nodes.pop().unwrap().kill();
    until_printed(&nodes[0], "ring", "fewer than 2 complete copies on reachable nodes, and 0% has none");
}
