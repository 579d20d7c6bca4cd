//! Upgrades a cluster with a joined host and a site from the previous release, one process at a time, and rolls it back.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::cluster::{agreed, printed};
use crate::harness::containers::Running;
use crate::harness::http::Request;
use crate::harness::load::Load;
use crate::harness::node::Node;
use crate::harness::until;
use crate::releases::addresses::{Addresses, Subnet};
use crate::releases::release::{Binary, Version};
use crate::releases::senders::{
    self, FORWARDED_LINES, HOST_LINES, Host, LABELLED_LINES, SITE_LINES, assert_lines, with_long_queries,
};

/// The number of lines that each sender adds before a restart, and again after it.
const LINES: usize = 10;

/// A process that is upgraded.
#[derive(Clone, Copy, Debug)]
enum Process {
    Node(usize),
    Site,
    Agent,
}

/// A hub of three nodes, its site and its host.
struct Deployment<'a> {
    dir: &'a Path,
    addresses: Addresses,
    nodes: Vec<Node>,
    site: Option<Node>,
    host: Host,
    agent: Option<Running>,
    /// The number of lines that the host and the site each have.
    lines: usize,
    searches: usize,
}

#[test]
fn a_cluster_with_a_host_and_a_site_upgrades_and_rolls_back_without_losing_or_doubling_a_line() {
    let (previous, current) = (previous_binary(), Binary::tested());
    assert_eq!(
        previous.version,
        Version::last_recorded(),
        "`{}` is another release",
        previous.path.display()
    );

    let dir = TempDir::new().unwrap();
    let mut deployment = Deployment::start(&previous, dir.path());
    let clients: Vec<Client> = deployment.nodes.iter().map(|node| node.client().clone()).collect();
    let load = Load::new(8, 4).resting(Duration::from_millis(200));

    // The same order in both directions puts a site and an agent of each release behind a hub of the other.
    for binary in [&current, &previous] {
        for process in [Process::Node(1), Process::Node(2), Process::Node(3), Process::Site, Process::Agent] {
            println!("restarting {process:?} with {}", binary.version);
            load.during(&clients, || {
                deployment.write();
                deployment.restart(process, binary, || load.go_on(LINES as u64));
                deployment.write();
                load.go_on(LINES as u64);
            });

            load.check_all(&clients);
            deployment.check();
        }
        deployment.await_version(binary);
    }
}

/// The binary of `PREVIOUS_BINARY`, or else the one that xtask builds.
fn previous_binary() -> Binary {
    if let Some(path) = std::env::var_os("PREVIOUS_BINARY") {
        return Binary::at(path);
    }

    let mut xtask = Command::new("cargo");
    xtask.args(["xtask", "previous-binary"]).current_dir("..").stderr(Stdio::inherit());
    // These variables would make cargo rebuild every crate that watches them.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            xtask.env_remove(name);
        }
    }
    Binary::at(printed(&xtask.output().unwrap()))
}

impl<'a> Deployment<'a> {
    fn start(binary: &Binary, dir: &'a Path) -> Self {
        let addresses = Addresses::claim(Subnet::RollingUpgrade);
        let nodes = addresses.new_cluster(binary, dir, with_long_queries);

        let site = senders::site(binary, dir).start();
        senders::join_site(binary, dir, &nodes.each_ref().map(|node| node.client().clone()), &site);

        let host = Host::in_dir(dir);
        let agent = host.join(binary, &nodes[0]);

        let (site, agent) = (Some(site), Some(agent));
        let mut deployment =
            Deployment { dir, addresses, nodes: nodes.into(), site, host, agent, lines: 0, searches: 0 };
        deployment.write();
        deployment.check();
        deployment
    }

    /// Adds lines at the host and the site, and saves a search at each node.
    fn write(&mut self) {
        let numbers = self.lines..self.lines + LINES;
        self.lines = numbers.end;
        self.host.append(numbers.clone());
        senders::push_at_site(self.site.as_ref().unwrap(), numbers);

        for node in &self.nodes {
            let body = json!({"search": "q=timeout"}).to_string();
            let request = Request::put(format!("/searches/{}", self.searches), body);
            node.send(request.header("Content-Type", "application/json")).unwrap().expect(204);
            self.searches += 1;
        }
    }

    /// Stops a process, runs `meanwhile`, and starts the process with this binary.
    fn restart(&mut self, process: Process, binary: &Binary, meanwhile: impl FnOnce()) {
        match process {
            Process::Node(number) => {
                assert!(self.nodes.remove(number - 1).stop().success());
                meanwhile();
                let serve = with_long_queries(self.addresses.member(binary, self.dir, number));
                self.nodes.insert(number - 1, serve.start());
                agreed(&self.nodes);
            }
            Process::Site => {
                assert!(self.site.take().unwrap().stop().success());
                meanwhile();
                self.site = Some(senders::site(binary, self.dir).start());
            }
            Process::Agent => {
                self.agent.take().unwrap().stop();
                meanwhile();
                self.agent = Some(self.host.start(binary));
            }
        }
    }

    /// Asserts that each node has everything that was written.
    fn check(&self) {
        for node in &self.nodes {
            for selector in [HOST_LINES, LABELLED_LINES, SITE_LINES, FORWARDED_LINES] {
                assert_lines(node, selector, self.lines);
            }

            let searches = || node.get("/searches").expect(200).text().matches("q=timeout").count();
            until("all saved searches", || (searches() == self.searches).then_some(()));
        }
    }

    /// Waits until the hub reports that all processes run this binary's version.
    fn await_version(&self, binary: &Binary) {
        let (node, version) = (&self.nodes[0], binary.version.to_string());
        let first =
            |list: &str| -> Value { node.get(&format!("/{list}")).expect(200).json()[list][0].take() };

        for list in ["hosts", "sites"] {
            until(&format!("{list} with {version}"), || (first(list)["version"] == *version).then_some(()));
        }

        let status = binary.run(self.dir, &["cluster", "upgrade", "status", "--addr", &node.url()]);
        assert!(status.starts_with(&format!("all nodes run {version}")), "{status}");
    }
}
