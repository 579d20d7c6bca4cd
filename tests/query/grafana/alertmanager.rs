//! The Alertmanager data source.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::client::Client;
use crate::harness::cluster::{grapevine, printed};
use crate::harness::daemon::Listener;
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::tools::tool;
use crate::harness::until;

fn with_receivers(dir: &TempDir, hook: &Listener) -> Serve {
    let file = dir.path().join("receivers.toml");
    let url = hook.url("/secret");
    let text = format!(
        "[receivers.ops]\nwebhook = '{url}'\nmatchers = 'app=\"shop\"'\ngroup_by = ['app']\n\
         [receivers.each]\nwebhook = '{url}'\nmatchers = 'app=\"shop\"'\ngroup_by = ['host']\n\
         [receivers.foreign]\nwebhook = '{url}'\ntenants = ['other']\n"
    );
    std::fs::write(&file, text).unwrap();

    Serve::on(&dir.path().join("data")).set("rules.receivers", file.to_str().unwrap())
}

/// The receiver, the labels and the number of alerts of each group.
fn groups(client: &Client, filters: &[(&str, &str)]) -> Value {
    let response = client.ask("/alertmanager/api/v2/alerts/groups", filters).expect(200).json();
    let summary = |group: &Value| {
        json!([group["receiver"]["name"], group["labels"], group["alerts"].as_array().unwrap().len()])
    };
    response.as_array().unwrap().iter().map(summary).collect()
}

#[test]
fn the_status_has_a_valid_configuration_without_secrets_or_other_tenants() {
    let dir = TempDir::new().unwrap();
    let hook = Listener::start();
    let node = with_receivers(&dir, &hook).start();
    let status = node.get("/alertmanager/api/v2/status").expect(200).text();
    assert!(status.contains("ops") && !status.contains("secret") && !status.contains("foreign"), "{status}");

    let Some(amtool) = tool("debian/usr/bin/amtool") else { return };
    let run = |arguments: &[&str]| printed(&Command::new(&amtool).args(arguments).output().unwrap());
    let url = format!("--alertmanager.url={}/alertmanager", node.url());
    let file = dir.path().join("alertmanager.yml");
    std::fs::write(&file, run(&[&url, "config", "show"])).unwrap();
    assert!(run(&["check-config", file.to_str().unwrap()]).contains("3 receivers"));
}

#[test]
fn alerts_are_grouped_by_receiver_and_limited_to_permitted_streams() {
    let dir = TempDir::new().unwrap();
    let hook = Listener::start();
    let file = dir.path().join("users.toml").display().to_string();
    let tokens =
        [("root", "--permission=write"), ("shop", r#"--selector={app="shop"}"#)].map(|(name, flag)| {
            printed(&grapevine(&["user", "token", name, "--file", &file, "--permission=read", flag]))
        });
    let node = with_receivers(&dir, &hook).set("http.users", &file).listing("may never fire").start();
    let [root, shop] = tokens.map(|token| node.user(&token));

    for app in ["shop", "bank"] {
        let stream = |host| Push::new([("app", app), ("host", host)], vec![(root.now_ns(), "x".to_owned())]);
        root.push(Form::Json, &["a", "b"].map(stream));
        let rule = json!({"alert": app, "expr": format!(r#"count_over_time({{app="{app}"}}[1h]) > 0"#)});
        let group = json!({"name": app, "interval": "1s", "rules": [rule]});
        root.send(Request::post("/loki/api/v1/rules/n", group.to_string())).unwrap().expect(202);
    }

    let all = [
        json!(["(none)", {"alertname": "bank"}, 2]),
        json!(["ops", {"app": "shop"}, 2]),
        json!(["each", {"host": "a"}, 1]),
        json!(["each", {"host": "b"}, 1]),
    ];
    until("all groups", || (groups(&root, &[]) == json!(all)).then_some(()));
    assert_eq!(groups(&shop, &[]), json!(all[1..]));
    assert_eq!(groups(&root, &[("receiver", "o.*")]), json!([all[1]]));
    assert_eq!(groups(&root, &[("filter", r#"app="bank""#)]), json!([all[0]]));
    assert_eq!(groups(&root, &[("active", "false")]), json!([]));
}
