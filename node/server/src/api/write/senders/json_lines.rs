//! JSON lines and lines of text. The responses are those of a Loki push.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use grapevine_ingest::push::error::ErrorShape;
use grapevine_ingest::push::formats::records;
use grapevine_ingest::push::formats::records::options::Protocol;
use grapevine_ingest::push::receipt::Receipt;

use super::receive::{Counters, receive};
use crate::api::write::ingest::{Service, rejection_response};
use crate::node::Node;

/// `POST /ingest/jsonl`
pub(crate) async fn push(
    State(node): State<Arc<Node>>,
    State(service): State<Service>,
    Extension(counters): Extension<Counters>,
    request: Request,
) -> Response {
    let receipt = receive(&node, &service, &counters, Protocol::JsonLines, request, records::decode).await;
    match receipt.and_then(Receipt::into_result) {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => rejection_response(&service, &error, ErrorShape::Text),
    }
}
