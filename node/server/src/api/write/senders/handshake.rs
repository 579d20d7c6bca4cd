//! The requests that Elasticsearch clients make before they send documents.
//!
//! The node reports that every template, policy, pipeline, alias and index exists, and accepts and ignores their definitions.

use axum::http::Method;
use serde_json::{Value, json};

/// The version for clients that do not name a version of the Elastic Stack.
const DEFAULT_VERSION: &str = "8.19.0";
/// Clients take a different path for servers before this major version.
const MAJOR_MIN: u32 = 7;
const CLUSTER: &str = "grapevine";
/// The APIs for definitions that have no meaning here.
const DEFINITIONS: [&str; 11] = [
    "_alias",
    "_aliases",
    "_component_template",
    "_data_stream",
    "_ilm",
    "_index_template",
    "_ingest",
    "_logstash",
    "_mapping",
    "_settings",
    "_template",
];

/// The body of the response to a request with these path segments, or `None` if the API is not supported.
pub(super) fn respond(method: &Method, path: &[&str], user_agent: &str) -> Option<Value> {
    let reads = method == Method::GET || method == Method::HEAD;
    let definition = || if reads { json!({}) } else { json!({"acknowledged": true}) };
    let license = || json!({"uid": CLUSTER, "type": "basic", "mode": "basic", "status": "active"});
    Some(match path {
        [] => json!({
            "name": CLUSTER,
            "cluster_name": CLUSTER,
            "cluster_uuid": CLUSTER,
            "version": {
                "number": version(user_agent),
                "build_flavor": "default",
                "build_type": "tar",
                "build_hash": "unknown",
                "build_date": "2025-01-01T00:00:00Z",
                "build_snapshot": false,
                "lucene_version": "9.0.0",
                "minimum_wire_compatibility_version": "7.0.0",
                "minimum_index_compatibility_version": "7.0.0",
            },
            // Older clients compare this text.
            "tagline": "You Know, for Search",
        }),
        ["_license"] | ["_xpack", "license"] => json!({"license": license()}),
        ["_xpack"] => {
            json!({"license": license(), "features": {"ilm": {"available": true, "enabled": true}}})
        }
        ["_cluster", "health", ..] => json!({"cluster_name": CLUSTER, "status": "green", "timed_out": false}),
        ["_cat", "health"] => json!([{"cluster": CLUSTER, "status": "green"}]),
        ["_cat", "templates", name] => json!([{"name": name}]),
        // A client that looks for further nodes finds none, and keeps its configured address.
        ["_nodes", ..] => json!({"cluster_name": CLUSTER, "nodes": {}}),
        [api, ..] | [_, api, ..] if DEFINITIONS.contains(api) => definition(),
        ["_refresh" | "_flush"] | [_, "_refresh" | "_flush"] => {
            json!({"_shards": {"total": 1, "successful": 1, "failed": 0}})
        }
        // A POST would be a document, which must not be acknowledged without being stored.
        [index] if !index.starts_with('_') && method != Method::POST => definition(),
        _ => return None,
    })
}

/// The client's own version, as in `Elastic-winlogbeat/9.1.0 (windows)`, because Beats refuse a server that is older than
/// they are.
fn version(user_agent: &str) -> String {
    let own = || {
        let (product, version) = user_agent.split(' ').next()?.split_once('/')?;
        let product = product.to_ascii_lowercase();
        let mut numbers = version.split(['.', '-', '+']).map(|number| number.parse::<u32>().ok());
        let (major, minor, patch) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let is_elastic = ["elastic", "beat", "logstash"].iter().any(|name| product.contains(name));
        (is_elastic && major >= MAJOR_MIN).then(|| format!("{major}.{minor}.{patch}"))
    };
    own().unwrap_or_else(|| DEFAULT_VERSION.to_owned())
}
