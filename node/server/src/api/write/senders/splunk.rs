//! Splunk's HTTP Event Collector (HEC).

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::disk::Gate;
use grapevine_ingest::push::error::{ErrorCode, ErrorShape, PushError};
use grapevine_ingest::push::formats::records;
use grapevine_ingest::push::formats::records::options::{Options, Protocol};
use grapevine_ingest::push::receipt::Verdict;
use grapevine_ingest::push::request::Context;
use grapevine_pipeline::loss::{Effect, Loss};
use serde::Deserialize;
use serde_json::json;

use super::receive::{Counters, json_response, receive, retry_error};
use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::transport::listen::Peer;
use crate::api::transport::long_query::query_string;
use crate::api::write::ingest::{Service, rejection_response};
use crate::listeners::syslog::intake::report_loss;
use crate::node::Node;

/// Maximum size of a request for acknowledgements, which is enough for 15,000 IDs.
const ACK_BYTES_MAX: usize = 256 << 10;
/// Splunk's code for a healthy collector.
const HEALTHY: u8 = 17;
/// Splunk's code for an empty request.
const NO_DATA: u8 = 5;

const INVALID_EVENT: Loss = Loss {
    effect: Effect::Altered,
    reason: "invalid_event",
    message: "a part of a Splunk HEC request is not a JSON object with an event; storing it as text",
};

/// `POST /services/collector/event`
pub(crate) async fn events(
    State(node): State<Arc<Node>>,
    State(service): State<Service>,
    Extension(counters): Extension<Counters>,
    request: Request,
) -> Response {
    collect(&node, &service, &counters, Protocol::SplunkEvents, request).await
}

/// `POST /services/collector/raw`
pub(crate) async fn raw(
    State(node): State<Arc<Node>>,
    State(service): State<Service>,
    Extension(counters): Extension<Counters>,
    request: Request,
) -> Response {
    collect(&node, &service, &counters, Protocol::SplunkRaw, request).await
}

async fn collect(
    node: &Node,
    service: &Service,
    counters: &Counters,
    protocol: Protocol,
    request: Request,
) -> Response {
    let has_channel = request.headers().contains_key("X-Splunk-Request-Channel")
        || query_string(request.uri(), request.headers()).split('&').any(|pair| pair.starts_with("channel="));
    let (sender, has_envelopes) =
        (request.extensions().get::<Peer>().copied(), protocol == Protocol::SplunkEvents);
    let decode = move |body: &Bytes, options: &Options, context: &Context<'_>| {
        let (batch, order) = records::decode(body, options, context)?;
        match batch.entry_count() {
            0 => Err(PushError::no_streams()),
            count if has_envelopes && count == order.without_event => Err(PushError::invalid(
                "the request has no JSON object with a field `event` that is not blank; send plain text to \
                 /services/collector/raw",
            )),
            _ => Ok((batch, order)),
        }
    };
    let receipt = receive(node, service, counters, protocol, request, decode).await;
    let mut body = json!({"text": "Success", "code": 0});
    let invalid = receipt.as_ref().map_or(0, |receipt| receipt.decoded.without_event);
    if has_envelopes && invalid > 0 {
        let sender = sender.map(|Peer(address)| address.to_string()).unwrap_or_default();
        report_loss(&node.metrics, &INVALID_EVENT, &sender, invalid as u64, &"");
        body["invalid"] = invalid.into();
    }
    let result = receipt.and_then(|receipt| match (retry_error(&receipt), receipt.error) {
        (Some(error), _) => Err(error),
        // After an error, clients would drop the stored events too, or send them again.
        (None, Some(error)) if receipt.verdicts.contains(&Verdict::Accepted) => {
            body["rejected"] =
                receipt.verdicts.iter().filter(|verdict| **verdict != Verdict::Accepted).count().into();
            body["reason"] = error.message.into();
            Ok(())
        }
        (None, error) => error.map_or(Ok(()), Err),
    });
    match result {
        Ok(()) | Err(PushError { code: ErrorCode::Blocked(200), .. }) => {}
        Err(PushError { code: ErrorCode::NoStreams, .. }) => {
            return json_response(StatusCode::BAD_REQUEST, json!({"text": "No data", "code": NO_DATA}));
        }
        // All clients retry after Splunk's "server is busy", but not all after a 429.
        Err(error) if error.code.is_retryable() => {
            return rejection_response(
                service,
                &PushError { code: ErrorCode::Unavailable, ..error },
                ErrorShape::Text,
            );
        }
        Err(error) => return rejection_response(service, &error, ErrorShape::Text),
    }
    if has_channel {
        // Microseconds do not repeat after a restart, and are exact as numbers in JavaScript.
        body["ackId"] = counters.ack_ids.take(node.env.clock.now() / 1000, 1).into();
    }
    json_response(StatusCode::OK, body)
}

/// `POST /services/collector/ack`. An ID is issued only once its events are durable, so every ID is confirmed.
pub(crate) async fn ack(request: Request) -> Result<Response, ApiError> {
    #[derive(Deserialize)]
    struct Query {
        acks: Vec<u64>,
    }
    let query: Query = serde_json::from_slice(&read_body(request, ACK_BYTES_MAX).await?)
        .map_err(|error| ApiError::bad(format!("invalid request: {error}; send `{{\"acks\":[ID]}}`")))?;
    let acks: BTreeMap<String, bool> = query.acks.iter().map(|id| (id.to_string(), true)).collect();
    Ok(json_response(StatusCode::OK, json!({"acks": acks})))
}

/// `GET /services/collector/health`
pub(crate) async fn health(State(node): State<Arc<Node>>) -> Result<Response, ApiError> {
    match node.disk.closed() {
        Some(_) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the node's disk cannot store events")),
        None => Ok(json_response(StatusCode::OK, json!({"text": "HEC is healthy", "code": HEALTHY}))),
    }
}

/// `OPTIONS`, with which Docker checks the address before it starts a container.
pub(crate) async fn options() -> Response {
    [(header::ALLOW, "POST,OPTIONS")].into_response()
}
