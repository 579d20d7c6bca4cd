//! The agent against real sources: journald, Podman's Docker-compatible API and a Kubernetes API server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::client::{Client, Query, forward};
use crate::harness::cluster::printed;
use crate::harness::containers::{Podman, Running, isolated};
use crate::harness::kubernetes::ApiServer;
use crate::harness::node::{GRAPEVINE, Node, Serve};
use crate::harness::until;

const HOUR: i64 = 3_600_000_000_000;

/// A node, and a directory for an agent and its source.
pub(super) struct Bench {
    pub(super) node: Node,
    pub(super) dir: TempDir,
}

impl Bench {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        Bench { node: Serve::on(&dir.path().join("node")).start(), dir }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts an agent with one job, which is written as JSON.
    pub(super) fn agent(&self, mut job: Value) -> Running {
        job["job_name"] = "test".into();
        let config = json!({
            "server": {"disable": true},
            "positions": {"filename": self.path("positions.yaml")},
            "target_config": {"sync_period": "200ms"},
            "clients": [{"url": format!("{}/loki/api/v1/push", self.node.url()), "batchwait": "50ms", "batchsize": 65_536}],
            "scrape_configs": [job],
        });
        fs::write(self.path("agent.yml"), config.to_string()).unwrap();
        let mut command = Command::new(GRAPEVINE);
        command.args(["agent", "-config.file"]).arg(self.path("agent.yml")).env("HOSTNAME", "node-1");
        Running(command.stderr(fs::File::create(self.path("agent.log")).unwrap()).spawn().unwrap())
    }
}

pub(super) fn lines(node: &Client, selector: &str) -> Vec<String> {
    let query = forward(selector, node.now_ns() - HOUR, node.now_ns() + HOUR);
    let found = node.lines(&Query { limit: 1000, ..query });
    found.all().into_iter().map(|(_, line)| line).collect()
}

/// Waits for as many lines as expected, and compares them.
#[track_caller]
pub fn assert_arrive(node: &Client, selector: &str, expected: &[&str]) {
    let found = until(selector, || Some(lines(node, selector)).filter(|found| found.len() >= expected.len()));
    assert_eq!(found, expected, "{selector}");
}

#[test]
fn the_journal_is_read_by_its_matches_across_rotations_and_restarts_and_its_gaps_are_counted() {
    let bench = Bench::new();
    fs::set_permissions(bench.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let script = "mkdir -p run/systemd/journal run/systemd/journald.conf.d log/journal
        printf '[Journal]\\nStorage=persistent\\nReadKMsg=no\\nAudit=no\\n' > run/systemd/journald.conf.d/test.conf
        touch run/systemd/journal/flushed
        echo 0123456789abcdef0123456789abcdef > machine-id
        mount --bind machine-id /etc/machine-id; mount --bind run /run; mount --bind log /var/log
        /lib/systemd/systemd-journald &
        while read -r command < orders; do eval \"$command\"; done";
    printed(&Command::new("mkfifo").arg(bench.path("orders")).output().unwrap());
    let Some(_journald) = isolated(bench.dir.path(), &["--net"], script) else { return };
    until("journald", || bench.path("run/systemd/journal/stdout").exists().then_some(()));
    let run = |command: &str| {
        fs::write(bench.path("orders"), format!("{command}; touch done\n")).unwrap();
        until(command, || fs::remove_file(bench.path("done")).ok());
    };
    let job = json!({
        "journal": {"path": bench.path("log/journal"), "matches": "SYSLOG_IDENTIFIER=a SYSLOG_IDENTIFIER=b"},
        "relabel_configs": [{"source_labels": ["__journal_syslog_identifier"], "target_label": "app"}],
    });
    let agent = bench.agent(job.clone());
    run("printf 'same\\nsame\\nsame\\n' | systemd-cat -t a; echo other | systemd-cat -t c");
    assert_arrive(&bench.node, r#"{app="a"}"#, &["same"; 3]);

    // A user's first message creates a new journal file, while the system's file keeps growing.
    run("echo first | setpriv --reuid=1000 systemd-cat -t b; echo later | systemd-cat -t a");
    assert_arrive(&bench.node, r#"{app="b"}"#, &["first"]);
    agent.stop();
    run("echo before | systemd-cat -t a; journalctl --rotate; echo after | systemd-cat -t a");
    let agent = bench.agent(job.clone());
    assert_arrive(&bench.node, r#"{app="a"}"#, &["same", "same", "same", "later", "before", "after"]);
    assert_eq!(lines(&bench.node, r#"{app="c"}"#), [""; 0]);

    // The user's entries take numbers from those of the system, here just before a rotation.
    run(
        "seq 5 | setpriv --reuid=1000 systemd-cat -t c; journalctl --sync; journalctl --rotate; echo rotated | systemd-cat -t b",
    );
    assert_arrive(&bench.node, r#"{app="b"}"#, &["first", "rotated"]);
    agent.stop();
    let log = || fs::read_to_string(bench.path("agent.log")).unwrap();
    assert!(!log().contains("journal_gap"), "{}", log());

    run("seq 40 | systemd-cat -t a; journalctl --sync; journalctl --rotate; rm log/journal/*/system@*");
    run("echo last | systemd-cat -t b");
    let _agent = bench.agent(job);
    assert_arrive(&bench.node, r#"{app="b"}"#, &["first", "rotated", "last"]);
    assert!(log().lines().any(|line| line.contains("journal_gap") && line.contains("count=40")), "{}", log());
}

#[test]
fn containers_are_read_to_their_end_whenever_they_ran() {
    let bench = Bench::new();
    let Some(podman) = Podman::start(bench.dir.path()) else { return };
    let run = |name: &str, options: &[&str], script: &str| {
        let common = ["run", "--name", name, "--network", "none", "--volume", "/usr:/usr:ro"];
        podman.run(&[&common, options, &["shell", "sh", "-c", script]].concat())
    };
    let job = json!({
        "docker_sd_configs": [{"host": podman.url(), "refresh_interval": "500ms"}],
        "relabel_configs": [
            {"source_labels": ["__meta_docker_container_name"], "regex": "/(.*)", "target_label": "app"},
            {"source_labels": ["__meta_docker_container_log_driver"], "regex": ".*-file|none", "action": "keep"},
        ],
    });
    run("ancient", &[], "echo ancient");
    let agent = bench.agent(job.clone());
    until("the agent", || bench.path("positions.yaml").exists().then_some(()));

    // The daemon receives the long line in pieces.
    let long = format!("{}7", "0".repeat(19_999));
    let script = "echo same; echo same; for piece in 1 2 3 4 5 6 7 8 9; do printf %02000d 0; sleep 0.1; done
        printf '%02000d\\n' 7; printf 'no end'";
    run("plain", &[], script);
    run("terminal", &["--tty"], script);
    run("silent", &["--log-driver", "none"], "echo nothing");
    for selector in [r#"{app="plain"}"#, r#"{app="terminal"}"#] {
        assert_arrive(&bench.node, selector, &["same", "same", &long, "no end"]);
    }
    run("twice", &[], "echo once; echo once");
    assert_arrive(&bench.node, r#"{app="twice"}"#, &["once"; 2]);

    agent.stop();
    podman.run(&["start", "--attach", "twice"]);
    run("unseen", &[], "echo panic >&2");
    let _agent = bench.agent(job);
    assert_arrive(&bench.node, r#"{app="unseen"}"#, &["panic"]);
    assert_arrive(&bench.node, r#"{app="twice"}"#, &["once"; 4]);
    assert_eq!(lines(&bench.node, r#"{app=~"ancient|silent"}"#), [""; 0]);
}

#[test]
fn pods_of_this_node_and_namespace_are_watched_with_a_kubeconfig() {
    let bench = Bench::new();
    let Some(server) = ApiServer::start(bench.dir.path()) else { return };
    let create = |path: &str, body: Value| server.create(&format!("/api/v1/{path}"), &body);
    let pod = |namespace: &str, name: &str, node: &str| {
        fs::write(bench.path(&format!("{name}.log")), format!("{name}\n")).unwrap();
        let spec = json!({"nodeName": node, "containers": [{"name": "app", "image": "app"}]});
        create(&format!("namespaces/{namespace}/pods"), json!({"metadata": {"name": name}, "spec": spec}));
    };
    create("nodes", json!({"metadata": {"name": "node-1", "labels": {"zone": "north"}}}));
    for namespace in ["shop", "bank"] {
        create("namespaces", json!({"metadata": {"name": namespace}}));
    }
    pod("shop", "listed", "node-1");
    pod("shop", "elsewhere", "node-2");
    pod("bank", "foreign", "node-1");

    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "agent", "namespace": "shop"}}],
        "clusters": [{
            "name": "test",
            "cluster": {"server": server.url(), "certificate-authority": "certificates/apiserver.crt"}
        }],
        "users": [{"name": "agent", "user": {"token": "secret"}}],
    });
    fs::write(bench.path("kubeconfig"), kubeconfig.to_string()).unwrap();
    let _agent = bench.agent(json!({
        "kubernetes_sd_configs": [{
            "role": "pod", "kubeconfig_file": bench.path("kubeconfig"),
            "namespaces": {"own_namespace": true}, "attach_metadata": {"node": true},
        }],
        "relabel_configs": [
            {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "__path__", "replacement": bench.path("$1.log")},
            {"source_labels": ["__meta_kubernetes_node_label_zone"], "target_label": "zone"},
        ],
    }));
    assert_arrive(&bench.node, r#"{zone="north"}"#, &["listed"]);
    pod("shop", "watched", "node-1");
    assert_arrive(&bench.node, r#"{zone="north"}"#, &["listed", "watched"]);

    // The second pod came through the watch: the agent listed once.
    let metrics = server.shell("kubectl get --raw /metrics");
    let is_list = |line: &&str| {
        let parts = [r#"resource="pods""#, r#"scope="namespace""#, r#"verb="LIST""#];
        line.starts_with("apiserver_request_total") && parts.iter().all(|part| line.contains(part))
    };
    let lists: Vec<&str> =
        metrics.lines().filter(is_list).filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(lists, ["1"], "{}", fs::read_to_string(bench.path("agent.log")).unwrap());
}
