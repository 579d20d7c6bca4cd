//! Grafana's alert rules get an error instead of a partial result.

use tempfile::TempDir;

use crate::harness::client::{Client, target};
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::files::packs;
use crate::harness::http::{Answer, Request};
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::until;

const COUNT: &str = r#"sum(count_over_time({app=~".+"} |= "line" [1h]))"#;

/// An empty value omits its header.
fn count(client: &Client, route: &str, from_alert: &str, partial: &str) -> Answer {
    let request = Request::get(target(&format!("/loki/api/v1/{route}"), &[("query", COUNT)]));
    client
        .send(request.header("FromAlert", from_alert).header("X-Grapevine-Partial-Results", partial))
        .unwrap()
}

fn push(client: &Client) {
    let time = client.now_ns();
    let stream = |app: u8| Push::new([("app", &app.to_string())], vec![(time, "line".to_owned())]);
    client.push(Form::Json, &(0..20).map(stream).collect::<Vec<_>>());
}

#[test]
fn a_missing_pack_fails_only_the_requests_that_need_a_complete_result() {
    let dir = TempDir::new().unwrap();
    let serve = Serve::on(dir.path()).listing("");
    let node = serve.start();
    push(&node);
    count(&node, "query", "true", "").expect(200);
    node.stop();

    std::fs::remove_file(&packs(&dir.path().join("packs"))[0]).unwrap();
    let node = serve.start();
    for route in ["query", "query_range"] {
        for (from_alert, partial, status, text) in [
            ("", "", 200, "warnings"),
            ("false", "", 200, "warnings"),
            ("true", "true", 200, "warnings"),
            ("true", "", 500, "the result is incomplete"),
            ("", "False", 500, "the result is incomplete"),
            ("", "never", 400, "use true or false"),
        ] {
            let body = count(&node, route, from_alert, partial).expect(status).text();
            assert!(body.contains(text), "{body}");
        }
    }
}

#[test]
fn unreachable_nodes_fail_a_rule_only_if_ranges_have_no_replica_also_at_a_hub() {
    let dir = TempDir::new().unwrap();
    let hub = Serve::on(dir.path()).set("hub.site_timeout", "1m").listing("").start();
    let site = Site::new();
    let nodes = [site.serve(1), site.joining(2), site.joining(3)]
        .map(|serve| serve.set("cluster.replication_factor", "2").listing("").start_listening());
    agreed(&nodes);

    let [first, second, third] = nodes;
    let invitation = printed(&hub.run(&["site", "invite", "shop"]));
    printed(&first.run(&["site", "join", invitation.lines().last().unwrap()]));
    push(&first);
    let evaluate = |client: &Client, status: u16, text: &str| {
        until(text, || {
            Some(count(client, "query", "true", ""))
                .filter(|found| found.status == status && found.text().contains(text))
        })
    };
    evaluate(&hub, 200, r#""20""#);

    third.kill();
    for node in [&first, &second, &hub] {
        assert_eq!(evaluate(node, 200, "is unreachable").json()["data"]["result"][0]["value"][1], "20");
    }

    second.kill();
    for node in [&first, &hub] {
        count(node, "query", "true", "").expect(500);
        evaluate(node, 500, "is unreachable");
    }

    first.kill();
    evaluate(&hub, 500, "site `shop` is offline");
}
