//! Restores the backup of a cluster whose nodes have their own disks to a cluster of another size.

use tempfile::TempDir;

use crate::harness::client::forward;
use crate::harness::cluster::{Site, agreed, grapevine, printed};
use crate::harness::node::Node;
use crate::harness::push::{Form, Push};
use crate::harness::until;
use crate::harness::workload::{END, START};

const STREAMS: usize = 300;

/// Starts nodes with their own disks and two replicas.
pub(super) fn start(site: &Site, count: u8) -> Vec<Node> {
    let start = |number: u8| {
        let serve = if number == 1 { site.serve(1) } else { site.joining(number) };
        let serve = serve.set("chunk_store", "").set("cluster.replication_factor", "2");
        serve
            .with(format!("--name=node-{number}"))
            .listing("node-")
            .listing("a subquery failed")
            .start_listening()
    };
    let nodes: Vec<Node> = (1..=count).map(start).collect();
    agreed(&nodes);
    nodes
}

#[test]
fn each_node_of_a_smaller_cluster_restores_only_its_share() {
    let (old, new, place) = (Site::new(), Site::new(), TempDir::new().unwrap());
    let run = |command: &str, site: &Site, number: u8| {
        grapevine(&[
            command,
            "--data-dir",
            site.data_dir(number).to_str().unwrap(),
            place.path().to_str().unwrap(),
        ])
    };
    let (nodes, empty) = (start(&old, 4), start(&new, 3));
    let push = |n: usize| Push::new([("app", "a"), ("n", &n.to_string())], vec![(START, "x".to_owned())]);
    nodes[0].push(Form::Json, &(0..STREAMS).map(push).collect::<Vec<_>>());
    for number in 1..=3 {
        until("the node has recorded a part of the ring", || {
            let json = std::fs::read(new.data_dir(number).join("cluster/ranges.json")).ok()?;
            (serde_json::from_slice::<Vec<(u64, u64)>>(&json).ok()?.len() > 1).then_some(())
        });
    }
    empty.into_iter().for_each(Node::kill);

    printed(&run("backup", &old, 1));
    let partial = run("restore", &new, 2);
    assert_eq!(partial.status.code(), Some(5));
    assert!(String::from_utf8_lossy(&partial.stderr).contains("do not cover"));
    for number in 2..=4 {
        printed(&run("backup", &old, number));
    }
    drop(nodes);
    for number in 1..=3 {
        let output = run("restore", &new, number);
        let text = printed(&output) + &String::from_utf8_lossy(&output.stderr);
        let lines: usize =
            text.split("they hold ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        assert!(lines < STREAMS * 9 / 10, "{text}");
    }
    for node in &start(&new, 3) {
        let lines = until("a complete response", || {
            node.get("/ready")
                .status
                .eq(&200)
                .then(|| node.lines(&forward(r#"{app="a"}"#, START, END)))
                .filter(|lines| lines.warnings.is_empty())
        });
        assert_eq!(lines.all().len(), STREAMS);
    }
}
