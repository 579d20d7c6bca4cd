//! Tests of editing single rules. `tests/browser/alerts.cjs` covers rule files, receivers, users and clusters.

use futures_util::future::join_all;
use serde_json::{Value as Json, json};

use crate::testbed::{SECOND, Testbed};

const GROUP: &str = "name: g\ninterval: 10s\nquery_offset: 1m\nlimit: 7\nlabels: {team: db}\nrules:\n\
    - {record: 'r:x', expr: vector(2)}\n\
    - {alert: A, expr: 'r:x > 1', for: 90s, keep_firing_for: 1h, labels: {a: b}, annotations: {c: \"d\\ne\"}}\n";

/// A node that is at its limit of groups, which must not prevent edits.
async fn bed() -> Testbed {
    let bed = Testbed::new(1_700_000_000 * SECOND, &[("limits.ruler_max_rule_groups_per_tenant", "1")]).await;
    assert_eq!(bed.call_text("POST", "/loki/api/v1/rules/n", &[], GROUP).await.0.as_u16(), 202);
    bed
}

async fn rules(bed: &Testbed) -> Json {
    bed.get("/alerts/rules", &[]).await["groups"][0]["rules"].clone()
}

async fn yaml(bed: &Testbed) -> String {
    bed.call("GET", "/loki/api/v1/rules/n/g", None).await.1
}

/// Replaces the listed rule `old`, or adds a rule if that is null. Without `new`, it deletes the rule.
async fn change(bed: &Testbed, old: &Json, new: Option<Json>) -> u16 {
    let id = old["id"].as_str().map(|id| format!("&id={id}")).unwrap_or_default();
    let method = if new.is_some() { "POST" } else { "DELETE" };
    bed.call(method, &format!("/alerts/rules?namespace=n&group=g{id}"), new).await.0.as_u16()
}

#[tokio::test]
async fn an_edit_changes_nothing_else_and_an_outdated_one_is_rejected() {
    let bed = bed().await;
    let (before, rule) = (yaml(&bed).await, rules(&bed).await[1].take());
    let mut edited = rule["definition"].clone();
    edited["expr"] = json!("r:x > 5");
    assert_eq!(change(&bed, &rule, Some(edited)).await, 204);
    assert_eq!(change(&bed, &rule, Some(rule["definition"].clone())).await, 409);
    assert_eq!(change(&bed, &rule, None).await, 409);
    assert_eq!(yaml(&bed.restart().await).await, before.replace("> 1", "> 5"));
}

#[tokio::test]
async fn concurrent_additions_are_all_kept_and_the_last_deletion_removes_the_group() {
    let bed = bed().await;
    let add =
        |n: usize| change(&bed, &Json::Null, Some(json!({"alert": format!("N{n}"), "expr": "vector(1)"})));
    assert_eq!(join_all((0..8).map(add)).await, [204; 8]);
    let all = rules(&bed).await;
    assert_eq!(all.as_array().unwrap().len(), 10);
    for rule in all.as_array().unwrap().iter().rev() {
        assert_eq!(change(&bed, rule, None).await, 204);
    }
    assert_eq!(yaml(&bed).await, "group does not exist\n");
}

#[tokio::test]
async fn an_invalid_change_leaves_the_group_as_it_was() {
    let bed = bed().await;
    let before = yaml(&bed).await;
    for (rule, status) in [
        (json!({"alert": "B", "expr": "sum("}), 400),
        (json!({"alert": "B", "expr": "vector(1)", "for": "soon"}), 400),
        (json!({"alert": "B", "expr": "vector(1)", "label": {}}), 400),
        (json!({"expr": "vector(1)"}), 400),
        (json!({"alert": "A", "expr": "vector(1)", "labels": {"a": "b"}}), 409),
    ] {
        assert_eq!(change(&bed, &Json::Null, Some(rule.clone())).await, status, "{rule}");
    }
    assert_eq!(change(&bed, &Json::Null, None).await, 400);
    let rule = json!({"alert": "B", "expr": "vector(1)"});
    let (_, text) = bed.call("POST", "/alerts/rules?namespace=n&group=second", Some(rule)).await;
    assert!(text.contains("rule groups limit"), "{text}");
    assert_eq!(yaml(&bed).await, before);
}
