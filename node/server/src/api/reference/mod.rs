//! Generates the manual's HTTP API reference, and checks that it describes exactly the routes of the router.

mod descriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use axum::body::Body;
use axum::http::{Method, Request, header};
use grapevine_test_support::assert_current;
use tower::ServiceExt;

use self::descriptions::{INTRODUCTION, SECTIONS};
use super::middleware::auth::needed;
use super::server::routes;
use super::state::ApiState;
use crate::testbed::{SECOND, Testbed};

/// The methods of each path.
type Methods = BTreeMap<String, BTreeSet<String>>;

/// The permission that all of these methods need on all of these paths.
fn permission(methods: &str, paths: &str) -> String {
    let mut found = BTreeSet::new();
    for path in paths.split(' ') {
        found.extend(methods.split(' ').map(|method| needed(&method.parse().unwrap(), path)));
    }
    assert_eq!(found.len(), 1, "{methods} {paths}: the permissions differ; use separate rows");
    found.pop_first().flatten().map_or("none".to_owned(), |permission| format!("`{}`", permission.name()))
}

fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for section in SECTIONS {
        write!(page, "\n## {}\n\n{}\n\n", section.title, section.introduction).unwrap();
        page += "| Path | Methods | Permission | Description |\n| --- | --- | --- | --- |\n";
        for (methods, paths, description) in section.routes {
            let permission = permission(methods, paths);
            let (methods, paths) = (methods.replace(' ', ", "), paths.replace(' ', "`, `"));
            writeln!(page, "| `{paths}` | {methods} | {permission} | {description} |").unwrap();
        }
    }
    page
}

fn described() -> Methods {
    let mut described = Methods::new();
    for (methods, paths, _) in SECTIONS.iter().flat_map(|section| section.routes) {
        for path in paths.split(' ') {
            described.entry(path.to_owned()).or_default().extend(methods.split(' ').map(str::to_owned));
        }
    }
    described
}

/// axum cannot list its routes. The paths come from the router's `Debug` output, and the methods from the `Allow` header of
/// the response to a method that no route has.
pub(super) async fn served() -> Methods {
    let bed = Testbed::new(SECOND, &[]).await;
    let debug = format!("{:?}", routes());
    let (debug, _) = debug.split_once("fallback_router").unwrap();
    let router: axum::Router = routes().with_state(ApiState(bed.node.clone()));
    let mut served = Methods::new();
    for found in regex::Regex::new(r#"RouteId\(\d+\): "([^"]+)""#).unwrap().captures_iter(debug) {
        let request = Request::builder().method(Method::TRACE).uri(found[1].replace(['{', '}'], ""));
        let response = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        // `/` has no such header, because it responds to other methods with 404.
        let allowed = response.headers().get(header::ALLOW).map_or("GET", |value| value.to_str().unwrap());
        let methods = allowed.split(',').filter(|method| *method != "HEAD").map(str::to_owned);
        served.insert(found[1].to_owned(), methods.collect());
    }
    served
}

#[test]
fn the_api_reference_is_current() {
    assert_current("api.md", &markdown());
}

#[tokio::test]
async fn the_reference_describes_exactly_the_routes_that_are_served() {
    let (served, described) = (served().await, described());
    for path in served.keys().chain(described.keys()) {
        assert_eq!(served.get(path), described.get(path), "{path}: update api/reference/descriptions.rs");
    }
}
