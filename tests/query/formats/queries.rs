//! Every kind of query applies the custom formats of its tenant.

use serde_json::json;
use tempfile::TempDir;

use super::{SWAPPED, TILL, large, put, search};
use crate::harness::client::{Client, target};
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::until;
use crate::sites::lines::{COPIES, DAY_NS, Tail, complete, push, wait_for_lines};
use crate::sites::setup::{invited, node, start_site};

const FIELDS: &str = r#"{app=~".+"} | __fields__="*""#;

/// Checks a search, and a filter after `__fields__`. The second round reads cached columns and results.
#[track_caller]
fn assert_lines(client: &Client, clerk: &str, expected: usize) {
    for _ in 0..2 {
        assert_eq!(complete(client, &search(&format!("clerk={clerk}"))).len(), expected);
        assert_eq!(complete(client, &format!("{FIELDS} | clerk={clerk:?}")).len(), expected);
    }
}

fn assert_tail_applies_formats(reader: &Client, writer: &Client) {
    push(writer, "pos", "till eve sold stored");
    let tail = Tail::start(reader, &search("clerk=eve"));
    tail.wait_for("sold stored");

    push(writer, "pos", "till bob sold eve");
    push(writer, "pos", "till eve sold live");
    tail.wait_for("sold live");
    assert_eq!(tail.finish().len(), 2);
}

#[test]
fn all_nodes_apply_the_current_definition_to_old_lines() {
    let site = Site::new();
    // The second node accepts a change while the third is stopped.
    let options = [site.serve(1), site.joining(2).listing("failed to sync log formats"), site.joining(3)];
    let nodes = options.map(|serve| serve.start_listening());
    agreed(&nodes);

    let [first, second, third] = nodes;
    let start = first.now_ns() - 3 * DAY_NS;
    let line = |n: i64| (start + n, format!("till {} sold item{n}", if n < 2 { "ann" } else { "bob" }));
    let stream = |app: usize| Push::new([("app", &app.to_string())], (0..4000).map(line).collect());
    first.push(Form::Json, &(0..10).map(stream).collect::<Vec<Push>>());
    first.flush();
    assert_lines(&first, "ann", 0);

    put(&first, "till", TILL).expect(204);
    for node in [&first, &second, &third] {
        assert_lines(node, "ann", 20);
    }
    assert_tail_applies_formats(&second, &third);

    third.stop();
    put(&second, "till", SWAPPED).expect(204);
    let nodes = [first, second, site.serve(3).start()];
    agreed(&nodes);
    for node in &nodes {
        wait_for_lines(node, &search("clerk=item7"), 10);
        assert_lines(node, "item7", 10);
        assert_lines(node, "ann", 0);
    }

    printed(&nodes[2].run(&["formats", "delete", "till"]));
    assert_lines(&nodes[0], "item7", 0);
}

#[test]
fn fields_patterns_tails_and_long_metric_queries_apply_formats_without_showing_them() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    push(&node, "pos", "till ann sold tea");
    put(&node, "till", TILL).expect(204);
    put(&node, "large", &large("large")).expect(204);

    let ann = search("clerk=ann");
    let counts =
        (0..8).map(|n| format!("sum(count_over_time({} [1h]))", search(&format!("clerk=ann -x{n}"))));
    let sum = counts.collect::<Vec<String>>().join("+");
    for (path, query, expected) in [
        ("query_range", ann.as_str(), "sold tea"),
        ("query", sum.as_str(), r#""8"]"#),
        ("patterns", ann.as_str(), "sold"),
        ("detected_fields", FIELDS, "clerk"),
        ("detected_field/item/values", FIELDS, "tea"),
    ] {
        let parameters = [("query", query), ("explain", "true"), ("min_lines", "1")];
        let text = node.ask(&format!("/loki/api/v1/{path}"), &parameters).expect(200).text();
        assert!(text.contains(expected) && !text.contains("__formats__"), "{path}: {text}");
    }
    assert_tail_applies_formats(&node, &node);

    let repeated = vec![format!("sum(rate({ann} [1h]))"); 6].join("+");
    let error = node.ask("/loki/api/v1/query", &[("query", &repeated)]).expect(400).text();
    assert!(error.contains("exceed 128 KiB together"), "{error}");

    let delete = [("query", r#"{app="pos"} | __formats__="[]""#), ("start", "1700000000")];
    let error =
        node.send(Request::post(target("/loki/api/v1/delete", &delete), "")).unwrap().expect(400).text();
    assert!(error.contains("cannot use"), "{error}");
}

#[test]
fn a_rule_and_its_preview_group_by_a_custom_field() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).listing("may never fire or notify").start();
    let line = (node.now_ns() - 60_000_000_000, "till ann sold tea".to_owned());
    node.push(Form::Json, &[Push::new([("app", "pos")], vec![line])]);
    put(&node, "till", TILL).expect(204);

    let rule =
        json!({"alert": "Sold", "expr": format!("sum by (clerk) (count_over_time({FIELDS} [1h])) > 0")});
    let group = json!({"name": "g", "interval": "1s", "rules": [rule]});
    let preview =
        Request::post("/prometheus/api/v1/rules/test?since=5m", json!({"groups": [group]}).to_string());
    let preview = node.send(preview).unwrap().expect(200).text();
    node.send(Request::post("/loki/api/v1/rules/n", group.to_string())).unwrap().expect(202);
    let alerts = until("an alert", || {
        Some(node.get("/prometheus/api/v1/alerts").text()).filter(|text| text.contains("firing"))
    });

    for text in [preview, alerts] {
        assert!(text.contains(r#""clerk":"ann""#) && !text.contains("__formats__"), "{text}");
    }
}

#[test]
fn each_tenant_of_a_query_has_its_own_formats() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).with("--tenancy=header").start();
    for tenant in ["a", "b", "c"] {
        push(&node.tenant(tenant), "pos", &format!("till ann sold {tenant}"));
        push(&node.tenant(tenant), "pos", &format!("till {tenant} sold ann"));
    }
    put(&node.tenant("a"), "till", TILL).expect(204);
    put(&node.tenant("b"), "till", SWAPPED).expect(204);

    let all = node.tenant("a|b|c");
    assert_eq!(complete(&all, &search("clerk=ann")), ["-: till ann sold a", "-: till b sold ann"]);
    assert_eq!(complete(&all, &search("ann")).len(), 6);
    assert!(!node.tenant("c").get("/formats").text().contains("clerk"));
    put(&all, "till", TILL).expect(400);
}

#[test]
fn a_hub_applies_its_own_formats_at_its_sites() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let site =
        start_site(&hub, "a", &invited(&hub, dir.path(), "a").set("site.forward", r#"['{app="sent"}']"#));
    push(&site, "pos", "till ann sold tea");
    push(&site, "sent", "till ann sold tea");
    wait_for_lines(&hub, COPIES, 1);

    put(&site, "till", SWAPPED).expect(204);
    assert_lines(&site, "tea", 2);
    assert_lines(&hub, "tea", 0);

    put(&hub, "till", TILL).expect(204);
    assert_lines(&hub, "ann", 2);
    assert_tail_applies_formats(&hub, &site);
}
