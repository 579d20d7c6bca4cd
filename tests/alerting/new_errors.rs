//! A new error reaches a webhook without a rule, and the notification's command mutes it.

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::cluster::printed;
use crate::harness::daemon::Listener;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::until;

const DAY: i64 = 86_400_000_000_000;
const USUAL: &str = "ERROR the coupon has expired";
const NEW: &str = "ERROR the connection pool is exhausted";

#[test]
fn a_new_error_on_50_hosts_is_one_notification_whose_command_mutes_it() {
    let hook = Listener::start();
    let dir = TempDir::new().unwrap();
    let receivers = dir.path().join("receivers.toml");
    std::fs::write(&receivers, format!("[receivers.hook]\nwebhook = '{}'\n", hook.url("/"))).unwrap();

    let node = Serve::on(&dir.path().join("data"))
        .set("rules.receivers", &receivers.display().to_string())
        .set("rules.new_errors", "true")
        .set("rules.summary_time", "off")
        .set("rules.evaluation_interval", "1s")
        .set("rules.external_url", "https://logs.example.net")
        .set("limits.reject_old_samples", "false")
        .start();
    let push = |hosts: usize, at: i64, line: &str| {
        let of_host = |host: usize| {
            Push::new(
                [("service_name", "shop"), ("host", &format!("web-{host:02}"))],
                vec![(at, line.into())],
            )
        };
        node.push(Form::Json, &Vec::from_iter((0..hosts).map(of_host)));
    };

    push(1, node.now_ns() - 9 * DAY, USUAL);
    push(50, node.now_ns(), USUAL);
    push(50, node.now_ns(), NEW);

    let body: Value = serde_json::from_str(&until("the notification", || hook.posts("/").pop())).unwrap();
    let alert: &Value = &body["alerts"][0];
    let text: &str = body["text"].as_str().unwrap();
    assert_eq!(body["alerts"].as_array().unwrap().len(), 1, "{text}");
    assert_eq!(body["title"], "web-00 +49 shop: the connection pool is exhausted");
    assert_eq!(alert["labels"]["service"], "shop");
    assert_eq!(alert["lines"][0]["line"], NEW);
    for part in ["Hosts: web-00, web-01", "and 40 more", "https://logs.example.net/#q="] {
        assert!(text.contains(part), "{part}: {text}");
    }

    let (_, command) =
        alert["annotations"]["mute_message"].as_str().unwrap().split_once("grapevine ").unwrap();
    printed(&node.run(&Vec::from_iter(command.split(' '))));
    assert!(printed(&node.run(&["alert", "list"])).contains("NewError  silenced"));
    assert!(printed(&node.run(&["alert", "history"])).contains(NEW));
    assert_eq!(hook.posts("/").len(), 1);
}
