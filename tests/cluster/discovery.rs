//! Tests clusters that form from a shared key and a DNS name, in network namespaces and with the system's resolver.

use std::time::Duration;

use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::cluster::{agreed, grapevine, printed};
use crate::harness::dns::Dns;
use crate::harness::load::Load;
use crate::harness::net::{HUB, Net};
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, request};
use crate::harness::s3::S3;
use crate::harness::until;
use crate::harness::workload::Workload;

const REJECTED: &str = "rejects this node's cluster key";

/// The network, the volumes and the key of a StatefulSet.
struct Pods {
    dns: Dns,
    net: Net,
    dir: TempDir,
}

impl Pods {
    fn new(hosts: usize) -> Self {
        let net = Net::new(hosts);
        (1..=hosts).for_each(|host| net.node(host).ip(&["route", "add", "default", "via", HUB]));
        let pods = Pods { dns: Dns::start(&net), net, dir: TempDir::new().unwrap() };
        pods.set_key("any text will do, if it is long enough\n");
        pods
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn set_key(&self, text: &str) {
        std::fs::write(self.path("cluster.key"), text).unwrap();
    }

    /// A pod on a host, which determines its address. Some get the key as a file, and others as a systemd credential.
    fn pod(&self, name: &str, host: usize) -> Serve {
        let serve = Serve::on(self.path(name).as_ref())
            .within(self.net.node(host).clone())
            .with_resolv_conf(self.dns.resolv_conf())
            .set("cluster.name", name)
            .set("cluster.peers", "pods.test")
            .set("cluster.exit_after_leave", "false");
        let expected =
            ["a subquery failed", "incomplete record", "missing from the index", "waiting for the nodes"];
        let serve = expected.into_iter().fold(serve, Serve::listing);
        match host % 2 {
            0 => serve.set("cluster.key_file", &self.path("cluster.key")),
            _ => serve.variable("CREDENTIALS_DIRECTORY", &self.path("")),
        }
    }

    /// Runs a command on a host, as `kubectl exec` does.
    fn exec(&self, host: usize, arguments: &[&str]) -> String {
        let _inside = self.net.node(host).enter();
        printed(&grapevine(arguments))
    }
}

fn start_together<const N: usize>(pods: [Serve; N]) -> [Node; N] {
    std::thread::scope(|scope| {
        pods.map(|pod| scope.spawn(move || pod.start_listening())).map(|thread| thread.join().unwrap())
    })
}

fn clients(nodes: &[Node]) -> Vec<Client> {
    nodes.iter().map(|node| node.client().clone()).collect()
}

fn not_ready(node: &Node, reason: &str) {
    until(reason, || node.get("/ready").expect(503).text().contains(reason).then_some(()));
}

fn load() -> Load {
    Load::new(36, 4).resting(Duration::from_millis(300))
}

#[test]
fn pods_that_start_together_form_one_ring_and_keep_it_when_their_addresses_change() {
    let (pods, load) = (Pods::new(6), load());
    let s3 = {
        let _inside = pods.net.hub().enter();
        S3::start_on(HUB)
    };
    let Some(s3) = s3 else { return };
    let pod = |name, host| s3.store_of(pods.pod(name, host));
    // DNS first hangs, then does not know the name, and then lists only one pod.
    let nodes = start_together([pod("a", 1), pod("b", 2), pod("c", 3)]);
    pods.dns.list(&[]);
    nodes.iter().for_each(|node| not_ready(node, "failed to resolve `pods.test:3101` (failed to lookup"));
    let push = request(Form::Json, &[Workload { seed: 1 }.push(99, 0..1)]);
    let rejection = nodes[0].send(push).unwrap().expect(503).text();
    assert!(rejection.contains("pods.test"), "{rejection}");
    pods.dns.list(&[2]);
    load.during(&clients(&nodes), || load.go_on(5));
    let ring = agreed(&nodes);
    nodes[0].flush();

    // The first pods make stop promises, and no stored address is valid afterwards.
    nodes.into_iter().for_each(|node| assert!(node.stop().success()));
    pods.dns.list(&[4, 5, 6]);
    let mut nodes = Vec::from(start_together([pod("a", 4), pod("b", 5), pod("c", 6)]));
    assert_eq!(agreed(&nodes), ring);
    load.during(&clients(&nodes), || {
        load.go_on(5);
        nodes.drain(1..).for_each(Node::kill);
        nodes.extend(start_together([pod("b", 6), pod("c", 5)]));
        assert_eq!(agreed(&nodes), ring);
        let labels = nodes[0].get("/loki/api/v1/labels").expect(200).text();
        assert!(!labels.contains("two addresses"), "{labels}");
        load.go_on(5);
    });
    load.check_all(&clients(&nodes));
}

#[test]
fn scaling_up_and_down_and_rotating_the_key_lose_nothing_on_local_disks() {
    let (pods, load) = (Pods::new(5), load());
    pods.dns.list(&[1]);
    let mut nodes = vec![pods.pod("a", 1).start()];
    load.during(&clients(&nodes), || {
        for added in [[("b", 2), ("c", 3)], [("d", 4), ("e", 5)]] {
            load.go_on(5);
            nodes[0].flush();
            pods.dns.list(&Vec::from_iter(1..=nodes.len() + 2));
            nodes.extend(start_together(added.map(|(name, host)| pods.pod(name, host))));
            agreed(&nodes);
        }
        for host in [5, 4] {
            pods.exec(host, &["leave"]);
            not_ready(&nodes[host - 1], "has left the cluster");
        }
        nodes.drain(3..).for_each(|node| assert!(node.stop().success()));
        let labels = nodes[0].get("/loki/api/v1/labels").expect(200).text();
        assert!(!labels.contains("`e` is unreachable"), "{labels}");
    });
    std::fs::remove_dir_all(pods.path("d")).unwrap();
    load.check_all(&clients(&nodes));

    pods.exec(1, &["cluster", "rotate-key"]);
    not_ready(&pods.pod("d", 5).listing(REJECTED).start_listening(), REJECTED);
    pods.set_key("another random text, which is not the key");
    let refusal = pods.pod("e", 4).refusal();
    assert!(refusal.log.contains("restore the previous key"), "{}", refusal.log);
    pods.set_key(&pods.exec(1, &["cluster", "token", "--data-dir", &pods.path("a")]));
    // One pod has a new volume and one its old volume, and each has the other's former address.
    nodes.extend(start_together([pods.pod("d", 5), pods.pod("e", 4)]));
    agreed(&nodes);
    load.check_all(&clients(&nodes[3..]));
}
