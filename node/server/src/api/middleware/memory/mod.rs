//! Runs query requests within the memory budget, from parsing to the last byte of the response.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::principal::Principal;
use grapevine_base::runtime::budget::{self, Account, Busy};
use grapevine_base::runtime::scan_queue::Client;
use grapevine_ingest::tenant::tenants;
use grapevine_logql::reservation::MemoryExhausted;
use grapevine_logql::series::{QueryValue, SeriesLabels};
use grapevine_querier::merge::log_query::lines_bytes;
use grapevine_querier::request::memory::admission;
use grapevine_querier::response::result::{LogLine, QueryResult, Value};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::org_id;
use crate::api::routes::class::{Class, Memory};
use crate::node::Node;

/// The largest body that a query route accepts.
const BODY_BYTES_MAX: usize = 1 << 20;
/// A body up to this size is no larger than the buffers of its connection, and is not counted.
const SMALL_BODY_BYTES: usize = 16 << 10;
/// A larger response is sent in pieces of this size, and stays charged to the budget until the last one is sent.
const PIECE_BYTES: usize = 256 << 10;
/// A response is abandoned if the client takes longer to read one piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// The memory of one value in a `serde_json::Value` that is copied once and then encoded, without its text.
const JSON_VALUE_BYTES: usize = 160;

impl From<MemoryExhausted> for ApiError {
    fn from(error: MemoryExhausted) -> Self {
        ApiError::bad(error.to_string())
    }
}

impl From<Busy> for ApiError {
    fn from(error: Busy) -> Self {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
    }
}

/// Middleware that gives each query request a memory account.
pub(crate) async fn within_budget(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    if Class::of(request.extensions()).memory != Memory::QueryBudget {
        return next.run(request).await;
    }
    run(&node, request, next).await.unwrap_or_else(|error| {
        let is_busy = error.status == StatusCode::SERVICE_UNAVAILABLE;
        let mut response = error.into_response();
        if is_busy {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
        }
        response
    })
}

async fn run(node: &Arc<Node>, request: Request, next: Next) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    // Invalid tenants are rejected by the handler.
    let tenants = tenants(node.config.server.tenancy, org_id(&parts.headers)).unwrap_or_default();
    let timeouts = tenants.iter().map(|tenant| node.limits.of(tenant).query_timeout.0);
    let admission = admission(&node.env, timeouts.min().unwrap_or(node.limits.everyone().query_timeout.0));
    let budget = node.env.exec.budget();
    let declared =
        body.size_hint().upper().map_or(BODY_BYTES_MAX, |bytes| bytes.min(BODY_BYTES_MAX as u64) as usize);
    let _room = match declared > SMALL_BODY_BYTES {
        true => Some(budget.admit_body(declared, admission.deadline).await?),
        false => None,
    };
    let body = read_body(Request::from_parts(parts.clone(), body), BODY_BYTES_MAX).await?;
    let client = Client::user(parts.extensions.get::<Arc<Principal>>().map_or("", |user| &user.name));
    let attempt = move || next.clone().run(Request::from_parts(parts.clone(), body.clone().into()));
    let (response, account) = client.scope(budget.run(admission, attempt)).await?;
    if !response.status().is_success() {
        account.on_failure();
    }
    if response.body().size_hint().lower() <= PIECE_BYTES as u64 {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|error| ApiError::internal(error.to_string()))?;
    account.keep_response(body.len());
    head.headers.insert(header::CONTENT_LENGTH, body.len().into());
    Ok(Response::from_parts(head, in_pieces(body, account)))
}

/// A body whose memory is released when it has been sent, or when the client stops reading.
fn in_pieces(body: Bytes, account: Arc<Account>) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    let mut left = body.len();
    tokio::spawn(async move {
        for piece in body.chunks(PIECE_BYTES) {
            // A slice would keep the whole body in memory.
            if !matches!(timeout(PIECE_TIMEOUT, sender.send(Bytes::copy_from_slice(piece))).await, Ok(Ok(())))
            {
                break;
            }
        }
        drop((body, account));
    });
    Body::from_stream(futures_util::stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|piece: Option<Bytes>| match piece {
            Some(piece) => {
                left -= piece.len();
                Some(Ok(piece))
            }
            None => (std::mem::take(&mut left) > 0).then(|| Err(io::Error::from(io::ErrorKind::TimedOut))),
        })
    }))
}

/// Charges the query for a response of so many bytes, whose buffer has spare capacity or is compressed into another.
pub(crate) fn hold_text(bytes: usize) -> Result<(), ApiError> {
    Ok(budget::hold(bytes.saturating_mul(2))?)
}

/// Charges the query for a response that is built as a tree of so many JSON values with so much text.
pub(crate) fn hold_tree(values: usize, text_bytes: usize) -> Result<(), ApiError> {
    Ok(budget::hold(values.saturating_mul(JSON_VALUE_BYTES).saturating_add(text_bytes.saturating_mul(4)))?)
}

/// An upper bound on the length of a text as a JSON string.
pub(crate) fn json_bytes_of(text: &[u8]) -> usize {
    let extra = |byte: &u8| match byte {
        0..0x20 => 5,
        b'"' | b'\\' => 1,
        _ => 0,
    };
    // Each invalid byte becomes a replacement character.
    let length = if str::from_utf8(text).is_ok() { text.len() } else { 3 * text.len() };
    3 + length + text.iter().map(extra).sum::<usize>()
}

/// An upper bound on the length of labels as a JSON object.
pub(crate) fn labels_json_bytes<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> usize {
    32 + labels.map(|(name, value)| name.len() + 3 + json_bytes_of(value.as_bytes())).sum::<usize>()
}

/// The approximate length of an encoded query result.
pub(crate) fn encoded_bytes(answer: &QueryResult) -> usize {
    let labels = |list: &SeriesLabels| labels_json_bytes(list.iter());
    // Values are written without an exponent.
    let point = |value: f64| if value == 0.0 || (1e-4..1e15).contains(&value.abs()) { 40 } else { 350 };
    let line = |line: &LogLine| {
        let shared = &line.labels;
        let stream = labels(&shared.stream) / Arc::strong_count(shared);
        32 + json_bytes_of(&line.line) + stream + labels(&shared.metadata) + labels(&shared.parsed)
    };
    match &answer.value {
        Value::Lines(lines) => match lines_bytes(lines) {
            // For a small result, its size in memory is close enough and saves the scan for escapes.
            bytes if bytes <= 512 << 10 => bytes,
            _ => lines.iter().map(line).sum(),
        },
        Value::Numbers(QueryValue::Scalar { .. }) => 0,
        Value::Numbers(QueryValue::Vector(samples)) => {
            samples.iter().map(|sample| labels(&sample.labels) + point(sample.value)).sum()
        }
        Value::Numbers(QueryValue::Matrix(all)) => {
            let points = all.iter().flat_map(|series| &series.points).map(|(_, value)| point(*value));
            points.sum::<usize>() + all.iter().map(|series| labels(&series.labels)).sum::<usize>()
        }
    }
}

#[cfg(test)]
mod tests;
