//! Opens what each release has stored.
//!
//! `VERSION/KIND.tar.xz` has the directories that the release's binary wrote, and `VERSION/KIND.json` its answers. All lines in
//! them are generated.

mod content;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::addresses::{Addresses, Subnet};
use super::differences::differences;
use super::release::{Binary, Version, folder, is_recording};
use super::senders::{
    self, FORWARDED_LINES, HOST_LABELS, HOST_LINES, Host, LABELLED_LINES, SITE_LINES, assert_lines,
    with_long_queries,
};
use crate::harness::cluster::{agreed, printed};
use crate::harness::node::{Node, Serve};
use crate::harness::until;

/// The first releases with these features.
const BACKUPS: Version = Version(0, 1, 1);
const SITES: Version = Version(0, 2, 0);
const HOSTS: Version = Version(0, 5, 0);

/// The number of lines that a recorded host or site has sent.
const SENT: usize = 20;

/// The directories of one release, in a temporary directory.
struct Store<'a> {
    dir: &'a Path,
    release: Version,
    kind: &'static str,
}

/// Writes a store with a binary, or checks one.
type Step = fn(&Binary, &Store);

#[test]
fn the_node_and_the_backup_of_each_release_open_whole() {
    record_or_open("node", Version(0, 1, 0), record_node, open_node);
}

#[test]
fn the_cluster_of_each_release_opens_whole() {
    record_or_open("cluster", Version(0, 1, 0), record_cluster, open_cluster);
}

#[test]
fn the_joined_host_of_each_release_continues_where_it_stopped() {
    record_or_open("host", HOSTS, record_host, open_host);
}

#[test]
fn the_site_of_each_release_reconnects_and_continues_to_forward() {
    record_or_open("site", SITES, record_site, open_site);
}

/// Opens the stores of this kind from the release `since` on, or records that of the tested binary.
fn record_or_open(kind: &'static str, since: Version, record: Step, open: Step) {
    let binary = Binary::tested();
    let mut releases = if is_recording() { vec![binary.version] } else { releases() };
    releases.retain(|release| *release >= since);

    for release in releases {
        println!("the {kind} of {release}");
        let dir = TempDir::new().unwrap();
        let store = Store { dir: dir.path(), release, kind };
        let archive = store.file("tar.xz");

        if is_recording() {
            assert!(!archive.exists(), "`{}` exists, and a release is recorded only once", archive.display());
            std::fs::create_dir_all(archive.parent().unwrap()).unwrap();
            record(&binary, &store);
            store.tar(&["--create", "--numeric-owner", "--sort=name", "."]);
        } else {
            store.tar(&["--extract", "--no-same-owner"]);
            open(&binary, &store);
        }
    }
}

/// All releases that have stores. The last one with recorded answers must be among them.
fn releases() -> Vec<Version> {
    let entries = std::fs::read_dir(folder().join("stores")).unwrap().map(Result::unwrap);
    let folders = entries.filter(|entry| entry.path().is_dir());
    let mut releases: Vec<Version> =
        folders.map(|entry| Version::parse(entry.file_name().to_str().unwrap())).collect();

    releases.sort();
    assert_eq!(releases.last(), Some(&Version::last_recorded()), "the last release lacks its stores");
    releases
}

impl Store<'_> {
    fn file(&self, extension: &str) -> PathBuf {
        folder().join(format!("stores/{}/{}.{extension}", self.release, self.kind))
    }

    fn tar(&self, arguments: &[&str]) {
        let mut tar = Command::new("tar");
        tar.args(["--xz", "--file"]).arg(self.file("tar.xz")).arg("--directory").arg(self.dir);

        printed(&tar.args(arguments).output().unwrap());
    }

    fn save_answers(&self, answers: &Value) {
        std::fs::write(self.file("json"), format!("{answers:#}\n")).unwrap();
    }

    /// Asserts that these answers are those that the release gave under this name.
    #[track_caller]
    fn assert_answers(&self, name: &str, answers: &Value) {
        let recorded: Value = serde_json::from_slice(&std::fs::read(self.file("json")).unwrap()).unwrap();

        assert_eq!(differences(&format!("{} {name}:", self.release), &recorded[name], answers), [""; 0]);
    }

    /// The answers of a node without peers, which has no reason for a warning.
    #[track_caller]
    fn answers(&self, node: &Node) -> Value {
        content::answers(node, self.release).unwrap()
    }

    /// The answers of a cluster's node, as soon as they have no warning.
    fn settled_answers(&self, node: &Node) -> Value {
        until("answers without a warning", || content::answers(node, self.release).ok())
    }

    #[track_caller]
    fn fsck(&self, binary: &Binary, data_dir: &str) {
        binary.run(self.dir, &["fsck", "--deep", "--data-dir", data_dir]);
    }
}

/// The stored rule has no receiver and no recent lines, and the backup is as old as the release.
fn with_tenants(serve: Serve) -> Serve {
    serve
        .with("--tenancy=header")
        .set("limits.discover_log_levels", "true")
        .listing("may never fire or notify")
        .listing("backup_age_max")
}

/// The node is killed, so its last lines are only in the write-ahead log.
fn record_node(binary: &Binary, store: &Store) {
    let node = with_tenants(binary.serve(&store.dir.join("node"))).start();
    let mut answers = json!({});

    content::save_state(&node, store.release);
    for round in 0..4 {
        content::push(&node, round);
        node.flush();
    }
    content::delete_lines(&node);
    content::build_indexes(&node, store.release);

    if store.release >= BACKUPS {
        binary.run(store.dir, &["backup", "--data-dir=node", "--addr", &node.url(), "backup"]);
        answers["backup"] = store.answers(&node);
    }

    content::push(&node, 4);
    answers["node"] = store.answers(&node);
    node.kill();
    store.save_answers(&answers);
}

fn open_node(binary: &Binary, store: &Store) {
    let check = |name: &str| {
        let node = with_tenants(binary.serve(&store.dir.join(name))).start();
        store.assert_answers(name, &store.answers(&node));

        node.flush();
        store.assert_answers(name, &store.answers(&node));
        assert!(node.stop().success());
        store.fsck(binary, name);
    };
    check("node");

    if store.release >= BACKUPS {
        std::fs::rename(store.dir.join("backup"), store.dir.join("snapshots")).unwrap();
        binary.run(store.dir, &["restore", "--data-dir=backup", "snapshots"]);
        check("backup");
    }
}

fn record_cluster(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Cluster);
    let nodes = addresses.new_cluster(binary, store.dir, with_tenants);

    content::save_state(&nodes[0], store.release);
    for round in 0..5 {
        content::push(&nodes[round % 3], round);
        if round == 2 {
            nodes.iter().for_each(|node| node.flush());
        }
    }
    content::delete_lines(&nodes[0]);

    let answers = until("the same answers from all nodes", || {
        let [first, second, third] = nodes.each_ref().map(|node| store.settled_answers(node));
        (first == second && first == third).then_some(first)
    });
    stop_all(nodes);
    store.save_answers(&json!({"cluster": answers}));
}

fn open_cluster(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Cluster);
    let nodes =
        [1, 2, 3].map(|number| with_tenants(addresses.member(binary, store.dir, number)).start_listening());
    agreed(&nodes);

    for node in &nodes {
        until("readiness", || (node.get("/ready").status == 200).then_some(()));
        store.assert_answers("cluster", &store.settled_answers(node));
    }

    stop_all(nodes);
    for number in 1..=3 {
        store.fsck(binary, &format!("node-{number}"));
    }
}

fn stop_all(nodes: [Node; 3]) {
    nodes.iter().for_each(Node::terminate);

    for node in nodes {
        assert!(node.end().success());
    }
}

/// The node to which the host or the site connects.
fn start_server(binary: &Binary, store: &Store, addresses: &Addresses) -> Node {
    with_long_queries(binary.serve(&store.dir.join("server"))).at(&addresses.http(1)).start()
}

fn record_host(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Host);
    let server = start_server(binary, store, &addresses);
    let host = Host::in_dir(store.dir);

    host.append(0..SENT);
    let agent = host.join(binary, &server);
    assert_lines(&server, HOST_LINES, SENT);

    agent.stop();
    assert!(server.stop().success());
}

fn open_host(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Host);
    let server = start_server(binary, store, &addresses);
    let host = Host::in_dir(store.dir);
    assert_lines(&server, HOST_LINES, SENT);

    host.append(SENT..2 * SENT);
    let agent = host.start(binary);
    assert_lines(&server, HOST_LINES, 2 * SENT);
    if store.release >= HOST_LABELS {
        assert_lines(&server, LABELLED_LINES, 2 * SENT);
    }

    agent.stop();
    assert!(server.stop().success());
    store.fsck(binary, "server");
}

/// The site has further lines that it could not forward, because the hub was stopped.
fn record_site(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Site);
    let hub = start_server(binary, store, &addresses);
    let site = senders::site(binary, store.dir).start();

    senders::join_site(binary, store.dir, &[hub.client().clone()], &site);
    senders::push_at_site(&site, 0..SENT);
    assert_lines(&hub, FORWARDED_LINES, SENT);
    assert!(hub.stop().success());

    senders::push_at_site(&site, SENT..2 * SENT);
    assert!(site.stop().success());
}

fn open_site(binary: &Binary, store: &Store) {
    let addresses = Addresses::claim(Subnet::Site);
    let hub = start_server(binary, store, &addresses);
    assert_lines(&hub, FORWARDED_LINES, SENT);

    let site = senders::site(binary, store.dir).start();
    assert_lines(&hub, SITE_LINES, 2 * SENT);
    assert_lines(&hub, FORWARDED_LINES, 2 * SENT);

    for (node, data_dir) in [(site, "site"), (hub, "server")] {
        assert!(node.stop().success());
        store.fsck(binary, data_dir);
    }
}
