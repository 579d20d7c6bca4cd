//! The gRPC pushes: OTLP's `LogsService` and Loki's `Pusher`.
//!
//! They are ordinary routes, so they pass the same middleware as other pushes, and fail with an HTTP status. [`translate`] then
//! turns that into a gRPC status. Their one message is not read with tonic's server, which would decompress it on the runtime and
//! outside the memory limit for pushes.

use std::convert::Infallible;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_base::policy;
use grapevine_ingest::push::error::{ErrorCode, ErrorShape, PushError};
use grapevine_ingest::push::formats::{otlp, protobuf};
use grapevine_ingest::push::request::{Context, Endpoint};
use grapevine_ingest::tenant::tenant;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tonic::{Code, Status};

use super::ingest::{Service, admit_body, idempotency_key, rejection_response};
use crate::api::codec::error::ApiError;
use crate::api::codec::header::{org_id, text};
use crate::distributor::PushHeaders;

/// The path of OTLP's method.
pub(crate) const OTLP_PATH: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
/// The path of Loki's method.
pub(crate) const LOKI_PATH: &str = "/logproto.Pusher/Push";

const CONTENT_TYPE: &str = "application/grpc";
/// The size of a message's prefix: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// Maximum length of a status message. It grows by percent-encoding, and clients accept 8 KiB of headers.
const MESSAGE_BYTES_MAX: usize = 2000;

/// The method at [`OTLP_PATH`].
pub(crate) async fn export(State(service): State<Service>, request: Request) -> Response {
    call(&service, Endpoint::Otlp, request).await
}

/// The method at [`LOKI_PATH`].
pub(crate) async fn push(State(service): State<Service>, request: Request) -> Response {
    call(&service, Endpoint::Loki, request).await
}

async fn call(service: &Service, endpoint: Endpoint, request: Request) -> Response {
    if !is_grpc(request.headers()) {
        let text = "this path is a gRPC method; send OTLP over HTTP to /v1/logs\n";
        return ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text).into_response();
    }
    let Err(error) = store(service, endpoint, request).await else { return success(&[]) };
    match error.code {
        ErrorCode::Partial(rejected) if endpoint == Endpoint::Otlp => {
            success(&error.partial_success(rejected).encode_to_vec())
        }
        // An empty request is valid, and the operator may have chosen to drop a tenant's pushes.
        ErrorCode::NoStreams | ErrorCode::Blocked(200..300) => success(&[]),
        _ => rejection_response(service, &error, ErrorShape::Text),
    }
}

async fn store(service: &Service, endpoint: Endpoint, request: Request) -> Result<(), PushError> {
    let tenant = tenant(service.tenancy, org_id(request.headers()))?;
    let encoding = text(request.headers(), "grpc-encoding").map(str::to_owned);
    let key = idempotency_key(request.headers());
    let (body, _room) = admit_body(service, request).await?;
    let (is_compressed, message) = only_message(&body)?;
    let content_encoding = encoding.filter(|_| is_compressed);
    if endpoint == Endpoint::Otlp {
        let content_type = Some("application/x-protobuf".to_owned());
        let headers = PushHeaders { content_type, content_encoding, backfill_shard: None };
        return policy::enforced(service.distributor.push_with_key(key, endpoint, tenant, headers, message))
            .await
            .map(drop);
    }
    // Unlike over HTTP, this message is not in Snappy's format by default.
    let decode = move |context: &Context<'_>| {
        let message = otlp::unpack(&message, content_encoding.as_deref())?;
        Ok((protobuf::decode(message, context.naming(), context.cache)?, ()))
    };
    policy::enforced(service.distributor.ingest_records(tenant, decode)).await?.into_result()
}

/// Whether the message in a request body is compressed, and the message.
fn only_message(body: &Bytes) -> Result<(bool, Bytes), PushError> {
    match body.split_first_chunk::<PREFIX_BYTES>() {
        Some(([flag @ (0 | 1), length @ ..], message))
            if u32::from_be_bytes(*length) as usize == message.len() =>
        {
            Ok((*flag == 1, body.slice(PREFIX_BYTES..)))
        }
        _ => Err(PushError::invalid("the request body is not exactly one gRPC message")),
    }
}

fn success(message: &[u8]) -> Response {
    let data = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from(Code::Ok as i32));
    let frames = [Frame::data(Bytes::from(data)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    // Some clients offer HTTP/1.1 too, where trailers must be announced.
    let headers = [(header::CONTENT_TYPE, CONTENT_TYPE), (header::TRAILER, "grpc-status")];
    (headers, Body::new(StreamBody::new(futures_util::stream::iter(frames)))).into_response()
}

fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = text(headers, header::CONTENT_TYPE.as_str()).and_then(|kind| kind.strip_prefix(CONTENT_TYPE));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("+proto") || rest.starts_with(';'))
}

/// Middleware that turns the HTTP error of a gRPC request into a gRPC status with the same text.
pub(crate) async fn translate(request: Request, next: Next) -> Response {
    let is_grpc = is_grpc(request.headers());
    let response = next.run(request).await;
    if !is_grpc || response.status().as_u16() < 400 {
        return response;
    }
    let code = match response.status().as_u16() {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 | 405 => Code::Unimplemented,
        // Without `RetryInfo`, clients do not retry this code.
        413 => Code::ResourceExhausted,
        // This is the only code that every client retries.
        408 | 429 | 500.. => Code::Unavailable,
        _ => Code::InvalidArgument,
    };
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&body[..body.len().min(MESSAGE_BYTES_MAX)]);
    Status::new(code, text.trim_end()).into_http()
}

#[cfg(test)]
mod tests;
