//! A virtual network of Linux namespaces on one bridge, with `nft` rules in each to drop packets. It needs root, `ip`
//! and `nft`. Latency is tested only in the simulator.
//!
//! The addresses in `10.77.0.0/24` exist only inside these namespaces. A namespace's name contains the ID of the
//! process that created it, so that the next run can remove what a killed run left behind.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

/// Numbers the networks of one process.
static NETS: AtomicU32 = AtomicU32::new(0);
/// The prefix of all namespace names.
const PREFIX: &str = "grapevine-test-";
/// The address of the servers that the nodes use.
pub const HUB: &str = "10.77.0.254";

/// A network namespace, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace(String);

/// A guard that keeps a thread in a namespace, with the sockets and processes that it creates. Dropping it returns the
/// thread to its previous namespace.
#[derive(Debug)]
pub struct Stay(File);

/// A fault of the link from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// All datagrams are dropped.
    Cut,
    /// This percentage of datagrams is dropped at random.
    Lossy(u8),
}

/// Hosts, numbered from 1, and the bridge between them.
#[derive(Debug)]
pub struct Net {
    hub: Namespace,
    nodes: Vec<Namespace>,
    /// The faulty links, keyed by (from, to).
    lines: Mutex<BTreeMap<(usize, usize), Line>>,
}

impl Namespace {
    /// The path of the namespace's file.
    pub fn path(&self) -> PathBuf {
        PathBuf::from("/run/netns").join(&self.0)
    }

    /// Moves the calling thread into the namespace.
    pub fn enter(&self) -> Stay {
        let home = File::open("/proc/thread-self/ns/net").unwrap();
        let there = File::open(self.path()).unwrap();
        go(&there);
        Stay(home)
    }

    fn add(name: String) -> Self {
        must(Command::new("ip").args(["netns", "add", &name]));
        let namespace = Namespace(name);
        namespace.ip(&["link", "set", "lo", "up"]);
        namespace
    }

    /// Runs `ip` in the namespace.
    pub fn ip(&self, arguments: &[&str]) {
        must(Command::new("ip").args(["-n", &self.0]).args(arguments));
    }

    /// Atomically replaces the `nft` rules for incoming packets. Each rule ends with a line break.
    pub fn filter_input(&self, rules: &str) {
        let table = format!(
            "add table ip lines\ndelete table ip lines\ntable ip lines {{\nchain input {{\n\
             type filter hook input priority 0\n{rules}}}\n}}\n"
        );
        let _inside = self.enter();
        let mut nft = Command::new("nft");
        nft.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
        let nft = nft.spawn();
        let mut nft = nft.unwrap_or_else(|error| panic!("`nft`: {error}; run `cargo xtask tools`"));
        nft.stdin.take().unwrap().write_all(table.as_bytes()).unwrap();
        succeeded("nft", &nft.wait_with_output().unwrap());
    }

    /// Kills the processes in the namespace and deletes it.
    fn remove(&self) {
        let inside = Command::new("ip").args(["netns", "pids", &self.0]).output();
        let inside = inside.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        for pid in inside.unwrap_or_default().split_whitespace().filter_map(|pid| pid.parse().ok()) {
            let pid = rustix::process::Pid::from_raw(pid).unwrap();
            // The process may already have exited.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}

fn go(namespace: &File) {
    // SAFETY: the call only changes this thread's network namespace, and accesses no memory.
    let done = unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) };
    assert_eq!(done, 0, "cannot enter a network namespace: {}", std::io::Error::last_os_error());
}

impl Drop for Stay {
    fn drop(&mut self) {
        go(&self.0);
    }
}

impl Net {
    /// Creates a network with this many hosts.
    ///
    /// # Panics
    /// Panics if that is not permitted, because a test that checked nothing would otherwise appear to pass.
    pub fn new(nodes: usize) -> Self {
        remove_stale();
        let number = NETS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{PREFIX}{}-{number}", std::process::id());
        let hub = Namespace::add(format!("{prefix}-hub"));
        let mut net = Net { hub, nodes: Vec::new(), lines: Mutex::default() };
        net.hub.ip(&["link", "add", "bridge", "type", "bridge"]);
        net.hub.ip(&["address", "add", &format!("{HUB}/24"), "dev", "bridge"]);
        net.hub.ip(&["link", "set", "bridge", "up"]);
        for node in 1..=nodes {
            let namespace = Namespace::add(format!("{prefix}-{node}"));
            let (port, inside) = (format!("node{node}"), &namespace.0);
            net.hub.ip(&["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", inside]);
            net.hub.ip(&["link", "set", &port, "master", "bridge", "up"]);
            namespace.ip(&["address", "add", &format!("{}/24", address(node)), "dev", "eth0"]);
            namespace.ip(&["link", "set", "eth0", "up"]);
            net.nodes.push(namespace);
        }
        net
    }

    /// The namespace of the servers that all nodes use.
    pub fn hub(&self) -> &Namespace {
        &self.hub
    }

    /// The namespace of a node.
    pub fn node(&self, node: usize) -> &Namespace {
        &self.nodes[node - 1]
    }

    /// Applies a fault to the link from one node to another, in that direction only.
    pub fn spoil(&self, from: usize, to: usize, line: Line) {
        self.lines.lock().unwrap().insert((from, to), line);
        self.apply(to);
    }

    /// Partitions the given nodes from all others, in both directions.
    pub fn part(&self, some: &[usize]) {
        for here in some {
            for there in (1..=self.nodes.len()).filter(|node| !some.contains(node)) {
                self.spoil(*here, there, Line::Cut);
                self.spoil(there, *here, Line::Cut);
            }
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.lines.lock().unwrap().clear();
        (1..=self.nodes.len()).for_each(|node| self.apply(node));
    }

    /// Atomically replaces the rules that drop a node's incoming datagrams.
    fn apply(&self, to: usize) {
        let rule = |((from, _), line): (&(usize, usize), &Line)| {
            let lost = match line {
                Line::Cut => String::new(),
                Line::Lossy(percent) => format!("numgen random mod 100 < {percent} "),
            };
            format!("ip saddr {} meta l4proto udp {lost}drop\n", address(*from))
        };
        let rules: String =
            self.lines.lock().unwrap().iter().filter(|((_, end), _)| *end == to).map(rule).collect();
        self.node(to).filter_input(&rules);
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.nodes.iter().chain([&self.hub]).for_each(Namespace::remove);
    }
}

/// A node's address.
pub fn address(node: usize) -> String {
    format!("10.77.0.{node}")
}

/// Removes namespaces left by processes that no longer exist.
fn remove_stale() {
    let Ok(names) = std::fs::read_dir("/run/netns") else { return };
    for name in names.filter_map(|entry| entry.ok()?.file_name().into_string().ok()) {
        let maker = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if maker.is_some_and(|pid| !PathBuf::from("/proc").join(pid).exists()) {
            Namespace(name).remove();
        }
    }
}

fn must(command: &mut Command) {
    let what = format!("{command:?}");
    let output = command.output().unwrap_or_else(|error| panic!("{what}: {error}; run `cargo xtask tools`"));
    succeeded(&what, &output);
}

fn succeeded(what: &str, output: &Output) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{what}: {said}these tests build networks, which takes root and network namespaces"
    );
}
