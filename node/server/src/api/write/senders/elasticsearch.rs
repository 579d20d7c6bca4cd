//! Elasticsearch's document APIs below `/elasticsearch/`: bulk requests and single documents.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::push::error::{ErrorCode, ErrorShape, PushError};
use grapevine_ingest::push::formats::elasticsearch::{self, Action, Actions};
use grapevine_ingest::push::formats::records::options::{Options, Protocol};
use grapevine_ingest::push::receipt::{Receipt, Verdict};
use grapevine_ingest::push::request::Context;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::json;

use super::handshake;
use super::paths::ELASTICSEARCH;
use super::receive::{Counters, json_response, receive, retry_error};
use super::translate::{Client, error_type};
use crate::api::codec::header::text;
use crate::api::write::ingest::{Service, admit_body, rejection_response};
use crate::node::Node;

/// Maximum length of an index in the URL, as in Elasticsearch. It is repeated in every item of the response.
const INDEX_BYTES_MAX: usize = 255;

/// Fluent Bit sends a request again if the response, with its headers, exceeds 512,000 bytes.
const FLUENT_BIT_BYTES_MAX: usize = 500_000;

/// How much a bulk response says about each action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detail {
    Full,
    /// The status, and the reason for the first failure.
    Status,
}

/// What a request asks for.
#[derive(Debug)]
enum Operation {
    Bulk { index: String },
    Single { index: String, id: Option<String> },
}

impl Operation {
    /// Returns `None` if the request sends no documents.
    fn of(method: &Method, path: &[&str]) -> Option<Self> {
        let is_type = |name: &str| name == "_doc" || name == "_create" || !name.starts_with('_');
        match path {
            _ if method != Method::POST && method != Method::PUT => None,
            ["_bulk"] => Some(Operation::Bulk { index: String::new() }),
            [index, ..] if index.starts_with('_') || index.len() > INDEX_BYTES_MAX => None,
            [index, "_bulk"] | [index, _, "_bulk"] => Some(Operation::Bulk { index: (*index).to_owned() }),
            // rsyslog still sends a mapping type in place of `_doc` by default.
            [index, kind, id @ ..] if is_type(kind) && matches!(id, [] | [_] | [_, "_create"]) => {
                Some(Operation::Single {
                    index: (*index).to_owned(),
                    id: id.first().map(|id| (*id).to_owned()),
                })
            }
            _ => None,
        }
    }
}

/// Handles all requests below `/elasticsearch/`.
pub(crate) async fn handle(
    State(node): State<Arc<Node>>,
    State(service): State<Service>,
    Extension(counters): Extension<Counters>,
    request: Request,
) -> Response {
    let segments = request.uri().path().strip_prefix(ELASTICSEARCH).unwrap_or_default().split('/');
    let decode = |segment: &str| percent_decode_str(segment).decode_utf8_lossy().into_owned();
    let segments: Vec<String> = segments.filter(|segment| !segment.is_empty()).map(decode).collect();
    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let result = match Operation::of(request.method(), &path) {
        Some(operation) => ingest(&node, &service, &counters, operation, request).await,
        None => set_up(&service, &path, request).await,
    };
    result.unwrap_or_else(|error| {
        // A successful status without items would be an invalid response.
        let is_success = error.code.status() < 300;
        let code = if is_success { ErrorCode::Blocked(403) } else { error.code };
        rejection_response(&service, &PushError { code, ..error }, ErrorShape::Text)
    })
}

async fn set_up(service: &Service, path: &[&str], request: Request) -> Result<Response, PushError> {
    let user_agent = text(request.headers(), header::USER_AGENT.as_str()).unwrap_or_default();
    let response = handshake::respond(request.method(), path, user_agent).ok_or_else(|| {
        PushError::invalid(format!(
            "{} {} is not supported: Grapevine accepts documents at `_bulk` and `INDEX/_doc`, and is queried with LogQL",
            request.method(),
            request.uri().path()
        ))
    });
    // A client that is still sending a large template would see a closed connection instead of the response.
    if !axum::body::HttpBody::is_end_stream(request.body()) {
        drop(admit_body(service, request).await?);
    }
    Ok(json_response(StatusCode::OK, response?))
}

async fn ingest(
    node: &Node,
    service: &Service,
    counters: &Counters,
    operation: Operation,
    request: Request,
) -> Result<Response, PushError> {
    let is_bulk = matches!(operation, Operation::Bulk { .. });
    let is_rsyslog = Client::of(request.uri().path(), request.headers()) == Client::Rsyslog;
    let user_agent = text(request.headers(), header::USER_AGENT.as_str()).unwrap_or_default();
    let is_fluent_bit = user_agent.to_ascii_lowercase().contains("fluent-bit");
    let decode = move |body: &Bytes, options: &Options, context: &Context<'_>| {
        let (mut batch, actions) = match &operation {
            Operation::Bulk { index } => elasticsearch::bulk(body, index, options, context),
            Operation::Single { index, id } => {
                elasticsearch::single(body, index, id.as_deref(), options, context)
            }
        }?;
        batch.origin.retries_entries &= !is_fluent_bit;
        Ok((batch, actions))
    };
    let receipt = receive(node, service, counters, Protocol::Elasticsearch, request, decode).await?;
    // rsyslog, Vector and most releases of Fluent Bit retry only whole requests by default.
    let is_all_limited = receipt
        .verdicts
        .iter()
        .all(|verdict| matches!(verdict, Verdict::RateLimited | Verdict::TooManyStreams));
    if let Some(error) = retry_error(&receipt).filter(|_| is_all_limited || is_rsyslog || is_fluent_bit) {
        return Err(error);
    }
    if is_bulk {
        let respond = move || match is_fluent_bit {
            true => fluent_bit_response(&receipt),
            false => Ok(bulk_response(&receipt, Detail::Full)),
        };
        let body = node.env.exec.run(Lane::Decode, respond).await?;
        return Ok(json_response(StatusCode::OK, body));
    }
    let Receipt { decoded, error, .. } = receipt;
    let Some(Action { index, id, problem, .. }) = decoded.actions.first() else {
        return Err(PushError::no_streams());
    };
    if let Some(error) = problem.map(PushError::invalid).or(error) {
        return Err(error);
    }
    let body = json!({
        "_index": &**index,
        "_id": id.as_deref().unwrap_or_default(),
        "_version": 1,
        "result": "created",
        "_shards": {"total": 1, "successful": 1, "failed": 0},
        "_seq_no": 0,
        "_primary_term": 1,
    });
    Ok(json_response(StatusCode::CREATED, body))
}

/// The result of one action.
#[derive(Serialize)]
struct Item<'a> {
    #[serde(rename = "_index", skip_serializing_if = "Option::is_none")]
    index: Option<&'a str>,
    #[serde(rename = "_id", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ItemError<'a>>,
}

#[derive(Serialize)]
struct ItemError<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    reason: &'a str,
}

/// A response that fits into Fluent Bit's buffer. Unlike other clients, it reads the items only if `errors` is true.
fn fluent_bit_response(receipt: &Receipt<Actions>) -> Result<String, PushError> {
    const SUCCESS: &str = r#"{"took":0,"errors":false,"items":[]"#;

    let actions: &[Action] = &receipt.decoded.actions;
    let problems = || actions.iter().filter_map(|action| action.problem);
    let rejected: usize =
        problems().count() + receipt.verdicts.iter().filter(|verdict| **verdict != Verdict::Accepted).count();
    if rejected == 0 {
        return Ok(format!("{SUCCESS}}}"));
    }

    let items: String = bulk_response(receipt, Detail::Status);
    if items.len() <= FLUENT_BIT_BYTES_MAX {
        return Ok(items);
    }

    let reason = receipt.error.as_ref().map(|error| error.message.as_str()).or_else(|| problems().next());
    let reason: String = format!("{:.2000}", reason.unwrap_or_default());
    if rejected >= actions.len() {
        return Err(PushError::invalid(reason));
    }

    // Any error without all items would make it send the stored documents again.
    Ok(format!(r#"{SUCCESS},"rejected":{rejected},"reason":{}}}"#, json!(reason)))
}

/// One item for each action, in order. Clients retry the items that have the status 429.
fn bulk_response(receipt: &Receipt<Actions>, detail: Detail) -> String {
    let is_full = detail == Detail::Full;
    let mut verdicts = receipt.decoded.order.verdicts(&receipt.verdicts).into_iter();
    // The distributor's text describes all rejected documents and can be long, so it is sent only once.
    let mut details = receipt.error.as_ref().map(|error| error.message.as_str());
    let (mut body, mut has_errors) = (Vec::new(), false);
    for (at, action) in receipt.decoded.actions.iter().enumerate() {
        let failure = match action.problem {
            Some(problem) => Some((StatusCode::BAD_REQUEST, problem)),
            None => match verdicts.next() {
                None | Some(Verdict::Accepted) => None,
                Some(Verdict::RateLimited | Verdict::TooManyStreams) => {
                    Some((StatusCode::TOO_MANY_REQUESTS, "the stream exceeded limits.per_stream_rate_limit"))
                }
                Some(Verdict::Invalid | Verdict::TooLate) => Some((
                    StatusCode::BAD_REQUEST,
                    details
                        .take()
                        .unwrap_or("a limit rejected the document; see the first rejected document"),
                )),
            },
        };
        let explained = failure.filter(|_| is_full || !has_errors);
        has_errors |= failure.is_some();
        let item = Item {
            index: is_full.then_some(&*action.index),
            id: action.id.as_deref().filter(|_| is_full),
            status: failure.map_or(StatusCode::CREATED, |(status, _)| status).as_u16(),
            result: (is_full && failure.is_none()).then_some("created"),
            error: explained.map(|(status, reason)| ItemError { kind: error_type(status), reason }),
        };
        for part in [if at == 0 { "{\"" } else { ",{\"" }, action.verb, "\":"] {
            body.extend_from_slice(part.as_bytes());
        }
        serde_json::to_writer(&mut body, &item).expect("an item has only strings and numbers");
        body.push(b'}');
    }
    // Old releases of Fluent Bit expect this order of fields.
    format!(r#"{{"took":0,"errors":{has_errors},"items":[{}]}}"#, String::from_utf8_lossy(&body))
}
