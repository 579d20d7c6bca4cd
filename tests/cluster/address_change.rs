//! Follows the advice of `doctor` after all addresses of a cluster have changed.

use crate::harness::client::forward;
use crate::harness::cluster::{Site, agreed, grapevine, printed};
use crate::harness::node::Node;
use crate::harness::push::{Form, Push};
use crate::harness::until;
use crate::harness::workload::{END, START};

fn doctor(node: &Node) -> String {
    String::from_utf8(node.run(&["doctor"]).stdout).unwrap()
}

fn push(node: &Node, line: &str) {
    node.push(Form::Json, &[Push::new([("service_name", "a")], vec![(START, line.to_owned())])]);
}

#[test]
fn an_invitation_reconnects_a_cluster_whose_addresses_have_all_changed() {
    let site = Site::new();
    let nodes =
        [site.serve(1), site.joining(2), site.joining(3)].map(|serve| serve.listing("").start_listening());
    let ring = agreed(&nodes);
    push(&nodes[0], "before");
    for (number, node) in (1..).zip(nodes) {
        assert!(node.stop().success());
        std::fs::rename(site.data_dir(number), site.data_dir(number + 10)).unwrap();
    }

    // The finding outlasts a second start at the new address.
    let start = |number| site.serve(number).listing("").start_listening();
    site.serve(11).listing("").start().kill();
    let [first, second, third] = [11, 12, 13].map(start);
    let finding = format!("its address changed from {} to {}", site.address(1), site.address(11));
    let said = until("the finding", || Some(doctor(&first)).filter(|said| said.contains(&finding)));
    assert!(said.contains("grapevine cluster invite # on one node"), "{said}");

    let command = printed(&site.command("invite", 11));
    let join = |number| {
        let dir = site.data_dir(number);
        let address = site.address(number);
        let mut arguments = Vec::from_iter(command.split(' ').skip(1));

        arguments.extend(["--data-dir", dir.to_str().unwrap(), "--peer-listen", &address]);
        printed(&grapevine(&arguments));
    };
    let mut nodes = vec![first];
    for (number, node) in [(12, second), (13, third)] {
        assert!(node.stop().success());
        join(number);
        nodes.push(start(number));
    }

    assert_eq!(agreed(&nodes), ring);
    push(&nodes[0], "after");
    for (number, node) in (11..).zip(&nodes) {
        until("the end of the finding", || (!doctor(node).contains("its address changed")).then_some(()));
        until("both lines", || {
            (node.lines(&forward(r#"{service_name="a"}"#, START, END)).len() == 2).then_some(())
        });

        // A repeated command changes nothing, so it does not need the lock of the running node.
        join(number);
    }
}
