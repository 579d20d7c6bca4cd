//! Tests of code that runs without a policy.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::http::request::Builder;
use grapevine_base::policy::{self, Policy};
use serde_json::{Value as Json, json};
use tower::ServiceExt;

use super::{NOW, Site, stream};
use crate::api::routes::class::Need;
use crate::api::routes::table::{endpoints, example_path};
use crate::api::server::routes;
use crate::api::state::ApiState;
use crate::api::stream_access::contains;
use crate::testbed::{SECOND, with_params};

const PUSH: &str = "/loki/api/v1/push";

/// Sends a request to the handlers without any middleware.
async fn send(site: &Site, request: Builder, body: &Json) -> (u16, String) {
    let handlers: Router = routes().with_state(ApiState(site.bed.node.clone()));
    let request = request.header("Content-Type", "application/json").body(Body::from(body.to_string()));
    let (head, body) = handlers.oneshot(request.unwrap()).await.unwrap().into_parts();
    (head.status.as_u16(), String::from_utf8_lossy(&to_bytes(body, usize::MAX).await.unwrap()).into_owned())
}

#[tokio::test]
async fn a_task_that_a_request_spawns_may_access_nothing() {
    let request = async { (contains("a", &[]), tokio::spawn(async { contains("a", &[]) }).await.unwrap()) };
    assert_eq!(policy::within(Arc::new(Policy::unrestricted()), request).await, (true, false));
}

#[tokio::test]
async fn no_handler_works_without_a_policy() {
    let site = Site::new(&[]).await;
    let push = json!({"streams": [stream(json!({"app": "hidden"}), NOW - SECOND, "hidden")]});
    let rule = json!({"alert": "A", "expr": r#"count_over_time({app="hidden"}[1m]) > 0"#});
    let group = json!({"name": "hidden", "rules": [rule]});
    assert_eq!(site.call("root", "POST", PUSH, &push.to_string()).await.0, 204);
    assert_eq!(site.call("root", "POST", "/loki/api/v1/rules/n", &group.to_string()).await.0, 202);

    assert_eq!(send(&site, Request::post(PUSH), &push).await.0, 403);
    assert_eq!(send(&site, Request::post("/ingest/jsonl"), &json!({"message": "x"})).await.0, 403);
    for (method, pattern, _) in endpoints().into_iter().filter(|(.., class)| class.need == Need::Read) {
        let uri = with_params(&example_path(pattern), &[("query", r#"{app=~".+"}"#)]);
        let request = Request::builder().method(method).uri(uri);
        let (_, text) = send(&site, request, &Json::Null).await;
        assert!(!text.contains("hidden"), "{method} {pattern}: {text}");
    }
}
