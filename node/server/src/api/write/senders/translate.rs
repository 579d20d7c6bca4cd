//! Rewrites plain-text errors in the format that Elasticsearch and Splunk clients act on.
//!
//! Some clients ignore the HTTP status. Splunk's JavaScript library reports an error only if the body has a `code`. rsyslog
//! 8.2302 retries properly only after a network error: after a complete 429 or 503 it drops the batch, or adds a further copy
//! of each message to it with every attempt.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use serde_json::json;

use super::paths::{ELASTICSEARCH, SPLUNK, is_below};
use crate::api::codec::header::text;

/// Maximum size of an error text that is rewritten. No error is this long.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// The kind of client that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Client {
    Elasticsearch,
    Rsyslog,
    Splunk,
    Other,
}

impl Client {
    /// Recognizes the client from the path, without `http.path_prefix`, and from the headers.
    pub(in crate::api) fn of(path: &str, headers: &HeaderMap) -> Self {
        if is_below(path, SPLUNK) {
            return Client::Splunk;
        }
        if !is_below(path, ELASTICSEARCH) {
            return Client::Other;
        }
        // rsyslog is the only known client that does not name itself.
        let content_type = text(headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
        match !headers.contains_key(header::USER_AGENT) && content_type.ends_with("/json; charset=utf-8") {
            true => Client::Rsyslog,
            false => Client::Elasticsearch,
        }
    }

    /// Like [`Client::of`], for a path that may still have a prefix.
    pub(in crate::api) fn of_prefixed(path: &str, headers: &HeaderMap) -> Self {
        let start = [ELASTICSEARCH, SPLUNK].into_iter().filter_map(|root| path.find(root)).min();
        Client::of(&path[start.unwrap_or_default()..], headers)
    }

    /// Adapts a response to the client. The status and the other headers stay.
    pub(in crate::api) async fn adapt(self, mut response: Response) -> Response {
        if matches!(self, Client::Elasticsearch | Client::Rsyslog) {
            response.headers_mut().insert("X-Elastic-Product", HeaderValue::from_static("Elasticsearch"));
        }
        let is_json = text(response.headers(), header::CONTENT_TYPE.as_str()) == Some("application/json");
        if self == Client::Other || is_json || response.status() == StatusCode::OK {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, TEXT_BYTES_MAX).await.unwrap_or_default();
        let (status, message) = (parts.status, String::from_utf8_lossy(body.trim_ascii_end()));
        let message =
            if message.is_empty() { status.canonical_reason().unwrap_or_default() } else { &message };
        let json = match self {
            Client::Splunk => json!({"text": message, "code": splunk_code(status)}),
            _ => {
                let cause = json!({"type": error_type(status), "reason": message});
                let error = json!({"type": cause["type"], "reason": message, "root_cause": [cause]});
                json!({"error": error, "status": status.as_u16()})
            }
        };
        parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        parts.headers.remove(header::CONTENT_LENGTH);
        let is_temporary = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
        let body = match self == Client::Rsyslog && is_temporary {
            true => interrupted(json.to_string()),
            false => Body::from(json.to_string()),
        };
        Response::from_parts(parts, body)
    }
}

/// Middleware that adapts all responses on the paths of these protocols.
pub(in crate::api) async fn responses(request: Request, next: Next) -> Response {
    let client = Client::of(request.uri().path(), request.headers());
    client.adapt(next.run(request).await).await
}

/// A body that makes the server close the connection before the response is complete.
fn interrupted(text: String) -> Body {
    let parts = [Ok(Bytes::from(text)), Err(std::io::Error::other("the client must retry"))];
    Body::from_stream(futures_util::stream::iter(parts))
}

/// The name that Elasticsearch has for an error with this status.
pub(super) fn error_type(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 | 403 => "security_exception",
        429 => "es_rejected_execution_exception",
        500.. => "unavailable_shards_exception",
        _ => "illegal_argument_exception",
    }
}

/// The code that Splunk has for an error with this status.
fn splunk_code(status: StatusCode) -> u8 {
    const INVALID_TOKEN: u8 = 4;
    const INVALID_DATA: u8 = 6;
    const INTERNAL_ERROR: u8 = 8;
    const BUSY: u8 = 9;
    match status.as_u16() {
        401 | 403 => INVALID_TOKEN,
        429 | 503 => BUSY,
        500.. => INTERNAL_ERROR,
        _ => INVALID_DATA,
    }
}
