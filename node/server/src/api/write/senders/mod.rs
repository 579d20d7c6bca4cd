//! The endpoints for senders that do not speak Loki's protocol: JSON lines, Elasticsearch bulk and Splunk HEC.
//!
//! Handlers and middleware report errors as plain text, and [`translate`] rewrites those in the format of the protocol.

mod elasticsearch;
mod handshake;
mod json_lines;
pub(crate) mod paths;
mod receive;
mod splunk;
#[cfg(test)]
mod tests;
pub(crate) mod translate;

use axum::routing::{get, post};
use axum::{Extension, Router};

use self::paths::{ELASTICSEARCH, JSON_LINES, SPLUNK};
use self::receive::Counters;
use crate::api::state::ApiState;

/// The routes. Unlike Loki's, they allow HEAD.
pub(crate) fn routes() -> Router<ApiState> {
    let elasticsearch = get(elasticsearch::handle).post(elasticsearch::handle).put(elasticsearch::handle);
    let mut routes = Router::new()
        .route(JSON_LINES, post(json_lines::push))
        .route(ELASTICSEARCH, get(elasticsearch::handle))
        .route(&format!("{ELASTICSEARCH}/"), get(elasticsearch::handle))
        .route(&format!("{ELASTICSEARCH}/{{*path}}"), elasticsearch);
    let splunk = [
        (&["", "/", "/event", "/event/1.0"][..], post(splunk::events).options(splunk::options)),
        (&["/raw", "/raw/1.0"], post(splunk::raw).options(splunk::options)),
        (&["/health", "/health/1.0"], get(splunk::health)),
        (&["/ack"], post(splunk::ack)),
    ];
    for (paths, methods) in splunk {
        for path in paths {
            routes = routes.route(&format!("{SPLUNK}{path}"), methods.clone());
        }
    }
    routes.route_layer(Extension(Counters::default()))
}
