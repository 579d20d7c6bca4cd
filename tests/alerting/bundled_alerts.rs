//! Triggers each bundled alert with its fault in a real Prometheus. Only the `for` clauses are removed.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed};
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::disk::SmallDisk;
use crate::harness::files::packs;
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push, request};
use crate::harness::s3::S3;
use crate::harness::tools::tool;
use crate::harness::until;

const ALERTS: &str = include_str!("../../scripts/packages/alerts.yml");
const RULE: &str = "name: g\ninterval: 1s\nrules:\n- {alert: A, expr: 'count_over_time({app=\"a\"} |= \"line\" [1h]) > 0'}\n";
const HOUR: i64 = 3_600_000_000_000;

struct Prometheus {
    _daemon: Daemon,
    client: Client,
    proven: BTreeSet<String>,
}

impl Prometheus {
    fn start(program: &Path, dir: &Path, nodes: &[String]) -> Self {
        let rules: Vec<&str> = ALERTS.lines().filter(|line| !line.trim().starts_with("for:")).collect();
        std::fs::write(dir.join("alerts.yml"), rules.join("\n")).unwrap();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 500ms}}\nrule_files: [alerts.yml]\n\
             scrape_configs: [{{job_name: grapevine, static_configs: [{{targets: {nodes:?}}}]}}]\n"
        );
        std::fs::write(dir.join("prometheus.yml"), config.replace("http://", "")).unwrap();
        let (port, mut command) = (free_port(), Command::new(program));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]).current_dir(dir);
        let _daemon = Daemon::start(command.arg(format!("--web.listen-address=127.0.0.1:{port}")), port);
        Prometheus { _daemon, client: Client::new(&format!("127.0.0.1:{port}")), proven: BTreeSet::new() }
    }

    fn series(&self, query: &str) -> usize {
        let answer = self.client.ask("/api/v1/query", &[("query", query)]);
        if answer.status == 200 { answer.json()["data"]["result"].as_array().unwrap().len() } else { 0 }
    }

    /// Repeats the fault until these alerts have fired.
    fn fires(&mut self, alerts: &[&str], mut fault: impl FnMut()) {
        for alert in alerts {
            until(alert, || {
                fault();
                std::thread::park_timeout(Duration::from_millis(200));
                (self.series(&format!(r#"last_over_time(ALERTS{{alertname="Grapevine{alert}"}}[10m])"#)) > 0)
                    .then_some(())
            });
            self.proven.insert(format!("Grapevine{alert}"));
        }
    }
}

fn push(node: &Client, ahead: i64) {
    let line = Push::new([("app", "a")], vec![(node.now_ns() + ahead, "line".into())]);
    node.send(request(Form::Json, &[line])).unwrap();
}

/// Sends a POST request and ignores the result.
fn post(node: &Client, path: &str, body: &str) {
    drop(node.send(Request::post(path, body).patience(Duration::from_secs(1))));
}

/// Starts a site that cannot keep up with forwarding once it has lines.
fn join_site(hub: &Node, dir: &Path) -> Node {
    let invitation = Request::post("/sites/shop/invite", format!(r#"{{"urls": ["{}"]}}"#, hub.url()));
    let response = hub.send(invitation).unwrap().expect(200).json();
    let serve = Serve::on(dir).set("site.join", response["token"].as_str().unwrap());
    serve.set("site.forward", r#"['{app="a"}']"#).set("site.forward_rate", "1").listing("").start()
}

#[test]
fn every_alert_that_is_shipped_is_silent_until_its_fault_and_fires_then() {
    let (Some(program), Some(mut s3), Some(disk)) =
        (tool("debian/usr/bin/prometheus"), S3::start(), SmallDisk::mount(32))
    else {
        return;
    };
    let (dir, site, other_site) = (TempDir::new().unwrap(), Site::new(), Site::new());
    let receivers = dir.path().join("receivers.toml");
    std::fs::write(&receivers, format!("[receivers.gone]\nwebhook = 'http://127.0.0.1:{}/'\n", free_port()))
        .unwrap();
    let lone =
        s3.store_of(Serve::on(&dir.path().join("lone"))).set("rules.receivers", receivers.to_str().unwrap());
    let lone = lone.set("limits.creation_grace_period", "10m").listing("").start();
    std::os::unix::fs::symlink(disk.path(), site.data_dir(3)).unwrap();
    let members = [site.serve(1), site.joining(2), site.joining(3)]
        .map(|serve| serve.set("hub.alert_after", "1s").listing("").start_listening());
    agreed(&members);
    let shop = join_site(&members[0], &dir.path().join("shop"));
    let stray = other_site.address(1);
    let nodes: Vec<String> =
        members.iter().chain([&lone]).map(|node| node.url()).chain([stray.clone()]).collect();
    let mut prometheus = Prometheus::start(&program, dir.path(), &nodes);
    push(&lone, 0);
    lone.flush();
    until("three looks at each node", || {
        (prometheus.series("sum_over_time(up[10m]) >= 3") == 4).then_some(())
    });
    // The test does not control how full the test machine's disk is.
    assert_eq!(prometheus.series(r#"ALERTS{alertname!="GrapevineDiskFillsUp"}"#), 0);

    push(&shop, 0);
    prometheus.fires(&["LinesRefused"], || push(&lone, HOUR));
    lone.send(Request::post("/loki/api/v1/rules/n", RULE)).unwrap().expect(202);
    prometheus.fires(&["AlertsUndelivered"], || ());
    for pack in packs(&s3.bucket()) {
        std::fs::write(pack.with_file_name(format!("{:032x}.gz", 1)), "not a pack").unwrap();
        std::fs::remove_file(pack).unwrap();
    }
    let alerts = ["PacksMissing", "RulesFail", "DataDamaged", "Problem"];
    prometheus.fires(&alerts, || post(&lone, "/workers/reconcile/run", ""));
    push(&shop, 0);
    s3.take_away();
    push(&lone, 0);
    post(&lone, "/flush", "");
    disk.fill();
    let [first, _second, third] = members;
    prometheus.fires(&["DiskFillsUp", "DiskFull", "CopiesMissing"], || push(&first, 0));
    let _stray = other_site.serve(1).set("http_listen", &stray).start();
    prometheus.fires(&["MembersDisagree"], || ());
    third.kill();
    let lines = forward(r#"{app="a"}"#, first.now_ns() - HOUR, first.now_ns());
    prometheus.fires(&["MemberGone", "AnswersIncomplete"], || drop(first.lines(&lines)));
    prometheus.fires(&["ChunkStoreSilent", "WorkerFails"], || post(&lone, "/workers/reconcile/run", ""));
    prometheus.fires(&["SiteForwardingStalled"], || push(&shop, 0));
    shop.kill();
    prometheus.fires(&["SiteOffline"], || ());
    assert_eq!(
        prometheus.series(r#"ALERTS{alertname="GrapevineSiteOffline"}"#),
        1,
        "one alert for all nodes"
    );
    let _different = site.joining(4).listing("").start_listening();
    prometheus.fires(&["SettingDiffers"], || ());

    let shipped = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(str::to_owned);
    assert_eq!(prometheus.proven, shipped.collect());
}
