//! The push endpoints.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{FromRef, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::disk::{DiskGate, Gate};
use grapevine_base::policy;
use grapevine_ingest::push::error::{ErrorCode, ErrorShape, PushError};
use grapevine_ingest::push::formats::otlp::OtlpFormat;
use grapevine_ingest::push::request::Endpoint;
use grapevine_ingest::tenant::tenant;
use tokio::sync::OwnedSemaphorePermit;

use super::push_body;
use crate::api::codec::header::{org_id, text};
use crate::distributor::{Distributor, PushHeaders};
use crate::node::Node;

/// The response header of a Loki push that has the number of rejected lines, or `all`.
pub const REJECTED_LINES_HEADER: &str = "x-grapevine-rejected-lines";

/// `POST /loki/api/v1/push`. The response advertises stronger compression to clients that support it (RFC 7694).
pub async fn push(State(service): State<Service>, request: Request) -> Response {
    let answer = handle_push(&service, Endpoint::Loki, ErrorShape::Text, request).await;
    ([(header::ACCEPT_ENCODING, "gzip, snappy")], answer).into_response()
}

/// `POST /api/prom/push`
pub(crate) async fn push_prom(State(service): State<Service>, request: Request) -> Response {
    handle_push(&service, Endpoint::Prom, ErrorShape::Text, request).await
}

/// `POST /otlp/v1/logs`
pub async fn otlp(State(service): State<Service>, request: Request) -> Response {
    handle_push(&service, Endpoint::Otlp, ErrorShape::OtlpStatus, request).await
}

/// The components that the push handlers use.
#[derive(Clone, Debug)]
pub struct Service {
    pub(crate) distributor: Arc<Distributor>,
    disk: Arc<DiskGate>,
    pub(crate) tenancy: Tenancy,
}

impl FromRef<Arc<Node>> for Service {
    fn from_ref(node: &Arc<Node>) -> Self {
        Service {
            distributor: node.distributor.clone(),
            disk: node.disk.clone(),
            tenancy: node.config.server.tenancy,
        }
    }
}

async fn handle_push(service: &Service, endpoint: Endpoint, shape: ErrorShape, request: Request) -> Response {
    let owner = match tenant(service.tenancy, org_id(request.headers())) {
        Ok(owner) => owner,
        // Loki's auth middleware reports a missing tenant in plain text. The endpoint itself reports an invalid name.
        Err(error) if error.code == ErrorCode::Unauthenticated => {
            return rejection_response(service, &error, ErrorShape::Text);
        }
        Err(error) => return rejection_response(service, &error, shape),
    };
    let is_json =
        OtlpFormat::of(text(request.headers(), header::CONTENT_TYPE.as_str())) == Ok(OtlpFormat::Json);
    match try_push(service, endpoint, owner, request).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        // An OTLP response uses the same encoding as the request.
        Err(error) if endpoint == Endpoint::Otlp && is_json => match error.code {
            ErrorCode::Partial(refused) => {
                let body = serde_json::to_vec(&error.partial_success(refused)).unwrap_or_default();
                ([(header::CONTENT_TYPE, "application/json")], body).into_response()
            }
            _ => rejection_response(service, &error, shape),
        },
        Err(error) => {
            let rejected = match (shape, error.code) {
                (ErrorShape::Text, ErrorCode::Partial(count)) => Some(count.to_string()),
                (ErrorShape::Text, ErrorCode::Invalid) => Some("all".to_owned()),
                _ => None,
            };
            let headers = rejected.map(|count| [(REJECTED_LINES_HEADER, count)]);
            (headers, rejection_response(service, &error, shape)).into_response()
        }
    }
}

async fn try_push(
    service: &Service,
    endpoint: Endpoint,
    owner: String,
    request: Request,
) -> Result<(), PushError> {
    let headers = headers_of(request.headers());
    let key = idempotency_key(request.headers());
    let (body, _room) = admit_body(service, request).await?;
    match key {
        Some(key) => {
            policy::enforced(service.distributor.push_once(key, endpoint, owner, headers, body)).await
        }
        None => policy::enforced(service.distributor.push(endpoint, owner, headers, body)).await,
    }
}

/// Reads the body of a push within the memory limit. Hold the permit for as long as the body.
pub(crate) async fn admit_body(
    service: &Service,
    request: Request,
) -> Result<(Bytes, OwnedSemaphorePermit), PushError> {
    push_body::read(&service.distributor, request).await
}

pub(crate) fn idempotency_key(headers: &HeaderMap) -> Option<String> {
    text(headers, "Idempotency-Key").map(str::to_owned)
}

fn headers_of(headers: &HeaderMap) -> PushHeaders {
    let header = |name: &str| text(headers, name).map(str::to_owned);
    PushHeaders {
        content_type: header("Content-Type"),
        content_encoding: header("Content-Encoding"),
        backfill_shard: header("X-Loki-Backfill-Shard"),
    }
}

/// The response to a rejected push.
pub(crate) fn rejection_response(service: &Service, error: &PushError, shape: ErrorShape) -> Response {
    let answer = error.response(shape);
    let mut response = Response::builder().status(answer.status);
    if !answer.content_type.is_empty() {
        response = response.header(header::CONTENT_TYPE, answer.content_type);
    }
    if error.code.is_retryable() {
        let wait = service.disk.closed().map_or(1, |(_, seconds)| seconds);
        response = response.header(header::RETRY_AFTER, wait);
    }
    let built = response.body(Body::from(answer.body));
    built.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tower::ServiceExt;

    use super::{Body, REJECTED_LINES_HEADER};
    use crate::api::server::router;
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn a_header_has_the_number_of_rejected_lines() {
        const NOW: i64 = 1_700_000_000 * SECOND;
        let bed = Testbed::new(NOW, &[("limits.max_line_size", "3")]).await;
        for (lines, expected) in [(["ok", "long"], "1"), (["long", "longer"], "all")] {
            let values = lines.map(|line| json!([NOW.to_string(), line]));
            let body = json!({"streams": [{"stream": {"a": "b"}, "values": values}]}).to_string();
            let request =
                axum::http::Request::post("/loki/api/v1/push").header("content-type", "application/json");
            let response =
                router(bed.node.clone()).oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
            assert_eq!(response.headers()[REJECTED_LINES_HEADER], expected);
        }
    }
}
