//! Lists all routes, and finds the class of a request.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::extract::{MatchedPath, Request};
use axum::http::Method;

use super::class::{Audit, Class, Need};
use super::route::{Route, Section};
use super::{admin, alerting, hosts, ingestion, queries, ui};
use crate::api::write::senders::paths::{SPLUNK, is_below};

/// All routes, in the order of the API reference.
pub(crate) static SECTIONS: [&Section; 12] = [
    &ingestion::NATIVE,
    &ingestion::OTHER_PROTOCOLS,
    &queries::QUERIES,
    &queries::DELETION,
    &alerting::RULES,
    &ui::WEB_UI,
    &hosts::HOSTS,
    &admin::HUB,
    &admin::NODE,
    &admin::CLUSTER,
    &admin::BACKUP,
    &queries::LEGACY,
];

/// The classes of requests that match no route: a root path, the class for GET, and that for other methods. The first
/// match applies, and any other path needs `admin`. A client that probes for an optional part of an API thus gets 404
/// instead of 403.
const UNROUTED: [(&str, Class, Class); 12] = [
    ("/loki/api/v1/rules", Class::LISTING, Class::new(Need::Write, Audit::Rules)),
    ("/api/prom/rules", Class::LISTING, Class::new(Need::Write, Audit::Rules)),
    ("/alertmanager/api/v2", Class::LISTING, Class::new(Need::Write, Audit::Silence)),
    ("/searches", Class::LISTING, Class::new(Need::Write, Audit::Search)),
    ("/dashboards", Class::LISTING, Class::new(Need::Write, Audit::Dashboard)),
    ("/formats", Class::LISTING, Class::new(Need::Write, Audit::Format)),
    ("/loki/api/v1", Class::UNBUDGETED_QUERY, Class::UNBUDGETED_QUERY),
    ("/api/prom", Class::UNBUDGETED_QUERY, Class::UNBUDGETED_QUERY),
    ("/prometheus/api/v1", Class::LISTING, Class::LISTING),
    (SPLUNK, Class::PUSH, Class::PUSH),
    ("/page", Class::PUBLIC, Class::ADMIN),
    // This matches only the root itself.
    ("/", Class::PUBLIC, Class::ADMIN),
];

static BY_PATTERN: LazyLock<BTreeMap<&str, Vec<&Route>>> = LazyLock::new(|| {
    let mut by_pattern: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
    for route in all() {
        for pattern in route.paths.split(' ') {
            by_pattern.entry(pattern).or_default().push(route);
        }
    }
    by_pattern
});

pub(crate) fn all() -> impl Iterator<Item = &'static Route> {
    SECTIONS.iter().flat_map(|section| section.routes)
}

/// The method, the path pattern and the class of everything that the router serves.
#[cfg(test)]
pub(crate) fn endpoints() -> Vec<(&'static str, &'static str, Class)> {
    let mut endpoints = Vec::new();
    for route in all() {
        for pattern in route.paths.split(' ') {
            endpoints.extend(route.methods.split(' ').map(|method| (method, pattern, route.class)));
        }
    }
    endpoints
}

/// A path that matches a pattern.
#[cfg(test)]
pub(crate) fn example_path(pattern: &str) -> String {
    pattern.replace("{name}", "app").replace(['{', '*', '}'], "")
}

/// The class of a request, before or after routing, and also in a router that another program has assembled.
pub(crate) fn class_of(request: &Request) -> Class {
    let matched = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let pattern = matched.filter(|pattern| BY_PATTERN.contains_key(*pattern));
    class_at(request.method(), pattern.unwrap_or(request.uri().path()))
}

/// The class for a method and a path. A method that the path lacks gets the most restricted class of the path.
pub(crate) fn class_at(method: &Method, path: &str) -> Class {
    let routes = routes_at(path);
    if let Some(route) = routes.iter().find(|route| route.serves(method)) {
        return route.class;
    }
    let classes = unrouted(method, path).into_iter().chain(routes.iter().map(|route| route.class));
    classes.max_by_key(|class| class.need).unwrap_or(Class::ADMIN)
}

/// Whether a path belongs to one of the node's APIs.
pub(crate) fn is_api_path(path: &str) -> bool {
    unrouted(&Method::GET, path).is_some() || !routes_at(path).is_empty()
}

fn unrouted(method: &Method, path: &str) -> Option<Class> {
    let covers = |root: &str| if root == "/" { path == root } else { is_below(path, root) };
    let (_, get, other) = UNROUTED.into_iter().find(|(root, ..)| covers(root))?;
    Some(if method == Method::GET || method == Method::HEAD { get } else { other })
}

/// As in the router, a literal path takes precedence over a pattern.
fn routes_at(path: &str) -> &'static [&'static Route] {
    let matching =
        || BY_PATTERN.iter().find(|(pattern, _)| is_match(pattern, path)).map(|(_, routes)| routes);
    BY_PATTERN.get(path).or_else(matching).map(Vec::as_slice).unwrap_or_default()
}

fn is_match(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        match segments.next() {
            Some(_) if expected.starts_with("{*") => return true,
            Some(segment) if segment == expected || expected.starts_with('{') && !segment.is_empty() => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}
