//! Adds the first receiver to a running cluster.

use tempfile::TempDir;

use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::daemon::Listener;
use crate::harness::http::Request;
use crate::harness::until;

#[test]
fn a_reload_adds_the_first_receiver_and_its_file_is_then_watched() {
    let site = Site::new();
    let hook = Listener::start();
    let dir = TempDir::new().unwrap();
    let [config, receivers] = ["grapevine.toml", "receivers.toml"].map(|name| dir.path().join(name));
    std::fs::write(&config, "").unwrap();

    // The nodes warn that they have no receivers, and then that their settings differ.
    let nodes = [site.serve(1), site.joining(2).with(format!("--config={}", config.display()))]
        .map(|serve| serve.listing("").start_listening());
    agreed(&nodes);
    let node = &nodes[1];
    let advice = || String::from_utf8(node.run(&["alert", "test"]).stderr).unwrap();
    let rule = "name: g\ninterval: 1s\nrules: [{alert: AlwaysFiring, expr: vector(1)}]\n";
    nodes[0].send(Request::post("/loki/api/v1/rules/n", rule)).unwrap().expect(202);

    std::fs::write(&config, format!("[rules]\nreceivers = '{}'\n", receivers.display())).unwrap();
    node.hang_up();
    node.says("(`rules.receivers`) does not exist");
    assert!(
        advice().contains("set `rules.receivers` or `rules.alertmanager_url`, then run `systemctl reload")
    );

    std::fs::write(&receivers, format!("[receivers.phone]\nwebhook = '{}'\n", hook.url("/"))).unwrap();
    node.hang_up();
    node.says("reloaded the configuration");
    assert_eq!(printed(&node.run(&["alert", "test"])), "phone: sent");
    until("the alert", || hook.posts("/").into_iter().find(|body| body.contains("AlwaysFiring")));

    std::fs::write(&receivers, "").unwrap();
    until("the reload of the file", || {
        advice().contains(&format!("add one to `{}`", receivers.display())).then_some(())
    });
}
