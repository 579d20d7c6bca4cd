//! Tests that the router, the lookup of classes and the route table agree.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Body;
use axum::http::{Method, Request, header};
use tower::ServiceExt;

use super::class::{Memory, Need};
use super::table::{class_at, endpoints, example_path};
use crate::api::server::routes;
use crate::api::state::ApiState;
use crate::testbed::{SECOND, Testbed};

/// The methods of each path.
type Methods = BTreeMap<String, BTreeSet<String>>;

/// axum cannot list its routes. The paths come from the router's `Debug` output, and the methods from the `Allow` header of
/// the response to a method that no route has.
async fn served() -> Methods {
    let bed = Testbed::new(SECOND, &[]).await;
    let debug = format!("{:?}", routes());
    let (debug, _) = debug.split_once("fallback_router").unwrap();
    let router: axum::Router = routes().with_state(ApiState(bed.node.clone()));
    let mut served = Methods::new();
    for found in regex::Regex::new(r#"RouteId\(\d+\): "([^"]+)""#).unwrap().captures_iter(debug) {
        let request = Request::builder().method(Method::TRACE).uri(example_path(&found[1]));
        let response = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        // `/` has no such header, because it responds to other methods with 404.
        let allowed = response.headers().get(header::ALLOW).map_or("GET", |value| value.to_str().unwrap());
        let methods = allowed.split(',').filter(|method| *method != "HEAD").map(str::to_owned);
        served.insert(found[1].to_owned(), methods.collect());
    }
    served
}

#[tokio::test]
async fn the_router_serves_exactly_the_routes_of_the_table() {
    let (served, mut declared) = (served().await, Methods::new());
    for (method, pattern, _) in endpoints() {
        declared.entry(pattern.to_owned()).or_default().insert(method.to_owned());
    }
    for path in served.keys().chain(declared.keys()) {
        assert_eq!(served.get(path), declared.get(path), "{path}");
    }
}

#[test]
fn a_path_has_the_class_of_its_route() {
    for (method, pattern, class) in endpoints() {
        assert_eq!(class_at(&method.parse().unwrap(), &example_path(pattern)), class, "{method} {pattern}");
    }
}

#[test]
fn only_routes_that_read_are_repeated_when_memory_runs_out() {
    for (method, pattern, class) in endpoints() {
        assert!(
            class.memory == Memory::Handler || matches!(class.need, Need::Read | Need::ReadOrAdmin),
            "{method} {pattern}"
        );
    }
}

#[test]
fn a_request_without_a_route_needs_the_permission_of_its_api_or_else_admin() {
    for (method, path, need) in [
        (Method::GET, "/loki/api/v1/push", Need::Push),
        (Method::PATCH, "/loki/api/v1/delete", Need::Delete),
        (Method::GET, "/loki/api/v1/optional", Need::Read),
        (Method::POST, "/loki/api/v1/rules/a/b/c", Need::Write),
        (Method::DELETE, "/elasticsearch/a/b", Need::Push),
        (Method::POST, "/", Need::Admin),
        (Method::GET, "/ready/x", Need::Admin),
        (Method::GET, "//config", Need::Admin),
        (Method::GET, "/pages", Need::Admin),
    ] {
        assert_eq!(class_at(&method, path).need, need, "{method} {path}");
    }
}
