//! Alerting from rule file to receiver, with a real Alertmanager, Prometheus and mail server, and mock webhooks.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, grapevine, printed, ring};
use crate::harness::daemon::{Daemon, Listener, free_port};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::tools::tool;
use crate::harness::{Random, until};

const RULES: &str = r#"
groups:
  - name: backup
    interval: 1s
    rules:
      - alert: BackupFailed
        expr: sum by (host) (count_over_time({app="backup"} |= "failed" [8s])) > 0
        labels: {severity: critical}
        annotations: {summary: "the backup of {{ $labels.host }} failed"}
      - record: backup:lines:count
        expr: sum by (host) (count_over_time({app="backup"}[1m]))
"#;
const LINE: &str = "copy failed: <b>no space</b> left on /srv & more";

fn write(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn fail_a_backup(client: &Client) {
    client.push(
        Form::Json,
        &[Push::new([("app", "backup"), ("host", "db1")], vec![(client.now_ns(), LINE.into())])],
    );
}

fn json(port: u16, path: &str) -> Value {
    Request::get(path).send(&format!("127.0.0.1:{port}")).unwrap().expect(200).json()
}

/// Returns the process and its port.
fn start_alertmanager(program: &Path, dir: &Path, config: &str) -> (Daemon, u16) {
    let (config, port) = (write(dir, "am.yml", config), free_port());
    // Debian's build expects a file of its package at the installed path.
    let shared = program.ancestors().nth(2).unwrap().join("share/prometheus");
    let script = "mount -t tmpfs none /usr/share; cp -r \"$0\" /usr/share/; exec \"$@\"";
    let daemon = Daemon::start(
        Command::new("unshare")
            .args(["--mount", "sh", "-c", script])
            .args([&shared, program])
            .arg(format!("--config.file={config}"))
            .arg(format!("--storage.path={}", dir.join("am").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--cluster.listen-address="),
        port,
    );
    (daemon, port)
}

/// Returns the process and the `[mail]` table for a receivers file in `dir`.
fn start_mail_server(python: &Path, dir: &Path) -> (Daemon, String) {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate = write(dir, "cert.pem", &certified.cert.pem());
    let key = write(dir, "key.pem", &certified.signing_key.serialize_pem());
    let port = free_port();
    let daemon = Daemon::start(
        Command::new(python)
            .arg(format!("{}/../tests/clients/mailbox.py", env!("CARGO_MANIFEST_DIR")))
            .args([&port.to_string(), &certificate, &key, "grapevine", "hush hush"]),
        port,
    );
    write(dir, "password", "hush hush\n");
    let table = format!(
        "[mail]\nserver = '127.0.0.1:{port}'\nfrom = 'Grapevine <alerts@example.net>'\nusername = 'grapevine'\n\
         password_file = 'password'\nca_cert = 'cert.pem'\n\n"
    );
    (daemon, table)
}

#[test]
fn an_alert_reaches_alertmanager_mailboxes_and_prometheus_with_its_lines() {
    let tools = ["debian/usr/bin/prometheus-alertmanager", "debian/usr/bin/prometheus", "python/bin/python"];
    let [Some(alertmanager), Some(prometheus), Some(python)] = tools.map(tool) else { return };
    let dir = TempDir::new().unwrap();
    let here = |name: &str| dir.path().join(name).display().to_string();
    let (_alertmanager, am_port) =
        start_alertmanager(&alertmanager, dir.path(), "route: {receiver: none}\nreceivers: [{name: none}]\n");
    let config = write(dir.path(), "prometheus.yml", "global: {}\n");
    let prometheus_port = free_port();
    let _prometheus = Daemon::start(
        Command::new(prometheus)
            .arg(format!("--config.file={config}"))
            .arg(format!("--storage.tsdb.path={}", here("tsdb")))
            .arg(format!("--web.listen-address=127.0.0.1:{prometheus_port}"))
            .arg("--web.enable-remote-write-receiver"),
        prometheus_port,
    );
    let (mailbox, mail) = start_mail_server(&python, dir.path());
    let receivers = format!("{mail}[receivers.ops]\nmail = ['ops@example.net']\ngroup_interval = '1s'\n");
    let receivers = write(dir.path(), "receivers.toml", &receivers);
    write(dir.path(), "rules/backup.yml", RULES);
    let node = Serve::on(&dir.path().join("data"))
        .set("rules.directory", &here("rules"))
        .set("rules.receivers", &receivers)
        .set("rules.external_url", "http://logs.example.net:3100")
        .set("rules.alertmanager_url", &format!("http://127.0.0.1:{am_port}"))
        .set("rules.remote_write_url", &format!("http://127.0.0.1:{prometheus_port}/api/v1/write"))
        .listing("no stream has")
        .start();
    fail_a_backup(&node);

    let alert = until("the alert in Alertmanager", || json(am_port, "/api/v2/alerts").get(0).cloned());
    assert_eq!(
        (&alert["labels"]["alertname"], &alert["labels"]["host"]),
        (&"BackupFailed".into(), &"db1".into())
    );
    assert!(alert["annotations"]["lines"].as_str().unwrap().ends_with(LINE), "{alert}");
    assert!(alert["generatorURL"].as_str().unwrap().ends_with("&simple=1"));
    assert!(
        alert["generatorURL"].as_str().unwrap().starts_with("http://logs.example.net:3100/#q="),
        "{alert}"
    );

    let mail = |number: usize| -> Value {
        let said = until("a mail", || mailbox.said().get(number).cloned());
        serde_json::from_str(&said).unwrap()
    };
    let first = mail(0);
    assert_eq!(first["subject"], "[FIRING:1] BackupFailed: the backup of db1 failed");
    assert!(first["text"].as_str().unwrap().contains(LINE), "{first}");
    assert_eq!(mail(1)["subject"], "[RESOLVED] BackupFailed: the backup of db1 failed");
    until("the end of the alert in Alertmanager", || {
        json(am_port, "/api/v2/alerts").as_array().unwrap().is_empty().then_some(())
    });

    let value = until("the recorded series in Prometheus", || {
        let answer = json(prometheus_port, "/api/v1/query?query=backup:lines:count");
        answer["data"]["result"].get(0).cloned()
    });
    assert_eq!(value["metric"]["host"], "db1");
    let alerts = r#"ALERTS{alertname="BackupFailed",alertstate="firing"}"#;
    let found = |query: &str| {
        let query = url::form_urlencoded::byte_serialize(query.as_bytes()).collect::<String>();
        let answer = json(prometheus_port, &format!("/api/v1/query?query={query}"));
        answer["data"]["result"].as_array().unwrap().len()
    };
    until("the alert in Prometheus", || {
        (found(&format!("last_over_time({alerts}[10m])")) == 1).then_some(())
    });
    // Without a staleness marker, Prometheus would return the series for another five minutes.
    until("its end there", || (found(alerts) == 0).then_some(()));
    let own =
        [("query", r#"last_over_time({__recorded__="backup:lines:count"} | logfmt | unwrap value [1m])"#)];
    let answer = node.ask("/loki/api/v1/query", &own).expect(200).json();
    assert_eq!(answer["data"]["result"][0]["metric"]["host"], "db1", "{answer}");
    let text = node.get("/config").text() + &node.get("/metrics").text();
    assert!(!text.contains("hush"), "a secret is shown");
}

#[test]
fn commands_try_receivers_and_rules_and_a_dead_node_calls_nobody() {
    let dir = TempDir::new().unwrap();
    let phone = Listener::start();
    let receivers = format!(
        "[receivers.phone]\nwebhook = '{}'\nformat = 'slack'\n\n[deadman]\nurl = '{}'\nevery = '1s'\n",
        phone.url("/hook/hush"),
        phone.url("/alive")
    );
    let receivers = write(dir.path(), "receivers.toml", &receivers);
    let serve = Serve::on(&dir.path().join("data")).set("rules.receivers", &receivers);
    let node = serve.start();
    until("a second call", || (phone.posts("/alive").len() > 1).then_some(()));

    let address = node.url();
    let tested = grapevine(&["alert", "test", "--addr", &address]);
    assert_eq!(printed(&tested), "phone: sent");
    assert!(
        phone.posts("/hook/hush")[0].contains("&lt;b&gt;as text&lt;/b&gt;"),
        "{:?}",
        phone.posts("/hook/hush")
    );
    let nobody = grapevine(&["alert", "test", "--addr", &address, "nobody"]);
    assert_eq!(nobody.status.code(), Some(4));

    fail_a_backup(&node);
    let file = write(dir.path(), "rules.yml", RULES);
    let tried = printed(&grapevine(&["rules", "test", "--since=1h", "--addr", &address, &file]));
    assert!(tried.starts_with("BackupFailed (backup): would have fired once in the last 1h\n"), "{tried}");
    assert!(tried.contains(LINE), "{tried}");
    let never = write(dir.path(), "never.yml", &RULES.replace("[8s])) > 0", "[8s])) == 0"));
    let tried = grapevine(&["rules", "test", "--since=1h", "--addr", &address, &never]);
    let said = String::from_utf8_lossy(&tried.stdout).into_owned();
    assert!(tried.status.code() == Some(1) && said.contains("absent_over_time"), "{said}");

    node.kill();
    let (calls, killed) = (phone.posts("/alive").len(), Instant::now());
    until("time enough for two more calls", || {
        (killed.elapsed() > Duration::from_millis(2500)).then_some(())
    });
    assert_eq!(phone.posts("/alive").len(), calls, "whoever waits for them notices");
}

/// The node's status of the only rule group.
fn group(client: &Client) -> Option<Value> {
    client.get("/prometheus/api/v1/rules").expect(200).json()["data"]["groups"].get(0).cloned()
}

#[test]
fn another_member_goes_on_with_an_alert_and_nobody_is_told_twice() {
    let (site, phone, dir) = (Site::new(), Listener::start(), TempDir::new().unwrap());
    let receivers =
        write(dir.path(), "receivers.toml", &format!("[receivers.phone]\nwebhook = '{}'\n", phone.url("/")));
    // The surviving nodes log warnings about the killed one.
    let serve = |serve: Serve| serve.set("rules.receivers", &receivers).listing("");
    let mut nodes: Vec<Node> =
        [site.serve(1), site.joining(2), site.joining(3)].map(|node| serve(node).start_listening()).into();
    agreed(&nodes);
    fail_a_backup(&nodes[0]);
    let rules = "name: g\ninterval: 1s\nrules:\n- alert: A\n  expr: count_over_time({app=\"backup\"}[1h]) > 0\n  for: 1s\n";
    nodes[0].send(Request::post("/loki/api/v1/rules/n", rules)).unwrap().expect(202);
    until("the message", || phone.posts("/").first().cloned());

    let owner = group(&nodes[0]).unwrap()["member"].as_str().unwrap().to_owned();
    let members = ring(&nodes[0])["members"].as_array().unwrap().clone();
    let address = members.iter().find(|member| member["name"] == owner.as_str()).unwrap()["address"].clone();
    let number = (1..=3).find(|number| address == site.address(*number)).unwrap();
    let mut nodes: Vec<Node> = std::mem::take(&mut nodes);
    nodes.remove(usize::from(number) - 1).kill();
    let evaluated = || group(&nodes[0]).filter(|group| group["member"] != owner.as_str());
    let mut moments = std::collections::BTreeSet::new();
    until("evaluations by another member", || {
        moments.extend(evaluated().map(|group| group["lastEvaluation"].to_string()));
        (moments.len() > 3).then_some(())
    });
    let state = group(&nodes[1]).unwrap()["rules"][0]["state"].clone();
    assert_eq!((state, phone.posts("/").len()), ("firing".into(), 1), "{:?}", phone.posts("/"));
}

fn save_rule(client: &Client, expr: &str) {
    let group = json!({"name": "g", "interval": "1s", "rules": [{"alert": "A", "expr": expr}]});
    client.send(Request::post("/loki/api/v1/rules/n", group.to_string())).unwrap().expect(202);
}

#[test]
fn a_webhook_receives_the_same_groups_from_the_node_as_from_alertmanager() {
    let Some(program) = tool("debian/usr/bin/prometheus-alertmanager") else { return };
    let (dir, hook) = (TempDir::new().unwrap(), Listener::start());
    let config = format!(
        "route: {{receiver: ops, group_by: [team], group_wait: 0s, group_interval: 1s}}\n\
         receivers: [{{name: ops, webhook_configs: [{{url: '{}'}}]}}]\n",
        hook.url("/alertmanager")
    );
    let (_alertmanager, port) = start_alertmanager(&program, dir.path(), &config);
    let receivers = format!(
        "group_by = ['team']\ngroup_interval = '1s'\n[receivers.ops]\nwebhook = '{}'\n",
        hook.url("/node")
    );
    let node = Serve::on(&dir.path().join("data"))
        .set("rules.receivers", &write(dir.path(), "receivers.toml", &receivers))
        .set("rules.alertmanager_url", &format!("http://127.0.0.1:{port}/api/v2/alerts"))
        .set("rules.external_labels", "{site = 'north'}")
        .listing("no stream has")
        .start();
    save_rule(&node, r#"last_over_time({app="state"} | logfmt | unwrap on [1h]) by (team, host) > 0"#);
    let essence = |body: &String| {
        let body: Value = serde_json::from_str(body).unwrap();
        let alerts = body["alerts"].as_array().unwrap().iter();
        let mut alerts: Vec<String> =
            alerts.map(|alert| format!("{} {}", alert["status"], alert["labels"])).collect();
        alerts.sort();
        (["status", "receiver", "groupLabels", "commonLabels"].map(|field| body[field].clone()), alerts)
    };
    let (mut random, mut is_on) = (Random(7), [false; 4]);
    for step in 0..10 {
        let host = (random.draw() % 4) as usize;
        is_on[host] ^= true;
        let labels = [("app", "state"), ("team", ["a", "b"][host % 2]), ("host", &host.to_string())];
        node.push(
            Form::Json,
            &[Push::new(labels, vec![(node.now_ns(), format!("on={}", u8::from(is_on[host])))])],
        );
        let [ours, theirs] =
            ["/node", "/alertmanager"].map(|path| until(path, || hook.posts(path).get(step).map(essence)));
        assert_eq!(ours, theirs, "step {step}");
    }
}

#[test]
fn a_rejected_mailbox_is_reported_and_delays_no_other() {
    let Some(python) = tool("python/bin/python") else { return };
    let dir = TempDir::new().unwrap();
    let (server, mail) = start_mail_server(&python, dir.path());
    let to = "['a@example.net', 'unknown@example.net', 'full@example.net', 'b@example.net']";
    let receivers = format!("{mail}[receivers.ops]\nmail = {to}\ngroup_interval = '1s'\n");
    let node = Serve::on(&dir.path().join("data"))
        .set("rules.receivers", &write(dir.path(), "receivers.toml", &receivers))
        .listing("failed to send a notification")
        .start();
    save_rule(&node, "vector(1)");
    until("the first mails", || (server.said().len() >= 2).then_some(()));
    save_rule(&node, "vector(1) > 2");
    let mails = until("the resolutions", || Some(server.said()).filter(|mails| mails.len() >= 4));
    let summary = |mail: &String| {
        let mail: Value = serde_json::from_str(mail).unwrap();
        format!("{} {}", mail["to"], &mail["subject"].as_str().unwrap()[..2])
    };
    let mut mails: Vec<String> = mails.iter().map(summary).collect();
    mails.sort();
    let expected = [("a", "F"), ("a", "R"), ("b", "F"), ("b", "R")];
    assert_eq!(mails, expected.map(|(to, status)| format!(r#"["{to}@example.net"] [{status}"#)));
    until("doctor names both mailboxes", || {
        let report = String::from_utf8(grapevine(&["doctor", "--addr", &node.url()]).stdout).unwrap();
        (report.contains("<unknown@example.net>") && report.contains("<full@example.net>")).then_some(())
    });
}

#[test]
fn a_cleanly_stopped_node_makes_no_result_partial_and_acknowledges_nothing_alone() {
    let (site, phone, dir) = (Site::new(), Listener::start(), TempDir::new().unwrap());
    let receivers =
        write(dir.path(), "receivers.toml", &format!("[receivers.phone]\nwebhook = '{}'\n", phone.url("/")));
    let serve = |serve: Serve| serve.set("rules.receivers", &receivers).listing("");
    let nodes = [site.serve(1), site.joining(2), site.joining(3)].map(|node| serve(node).start_listening());
    agreed(&nodes);
    let [first, second, third] = nodes;
    fail_a_backup(&third);
    let lines = |node: &Node| {
        node.lines(&forward(
            r#"{app="backup"}"#,
            1_000_000_000 * (node.now_ns() / 1_000_000_000 - 600),
            node.now_ns(),
        ))
    };
    until("a complete result", || lines(&third).warnings.is_empty().then_some(()));
    let log = third.last_words();
    assert!(log.contains("queries stay complete"), "{log}");
    for node in [&first, &second] {
        assert_eq!((lines(node).len(), lines(node).warnings), (1, Vec::new()));
    }
    // This condition needs a complete result.
    save_rule(&first, r#"absent_over_time({app="missing"}[1m])"#);
    until("the notification", || phone.posts("/").first().cloned());

    [&first, &second].into_iter().for_each(Node::pause);
    let third = serve(site.serve(3)).start_listening();
    let push = || {
        let body = json!({"streams": [{"stream": {"app": "backup"}, "values": [[third.now_ns().to_string(), "x"]]}]});
        let request =
            Request::post("/loki/api/v1/push", body.to_string()).header("Content-Type", "application/json");
        third.send(request).unwrap()
    };
    assert!(push().expect(503).text().contains("stopped cleanly"));
    first.resume();
    until("one witness is enough", || (push().status == 204).then_some(()));
}
