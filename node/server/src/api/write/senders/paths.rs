//! The paths of these protocols, for the router and for the middleware that checks permissions.

use axum::http::Method;

pub(super) const JSON_LINES: &str = "/ingest/jsonl";
pub(super) const ELASTICSEARCH: &str = "/elasticsearch";
pub(super) const SPLUNK: &str = "/services/collector";

/// Whether a path is the root itself or one below it.
pub(super) fn is_below(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a path belongs to one of these protocols.
pub(in crate::api) fn is_sender_path(path: &str) -> bool {
    path == JSON_LINES || is_below(path, ELASTICSEARCH) || is_below(path, SPLUNK)
}

/// Whether a request needs no credentials. Docker and load balancers send Splunk's probes without a token.
pub(in crate::api) fn is_public_probe(method: &Method, path: &str) -> bool {
    let is_health = matches!(path.strip_prefix(SPLUNK), Some("/health" | "/health/1.0"));
    is_health || method == Method::OPTIONS && is_below(path, SPLUNK)
}
