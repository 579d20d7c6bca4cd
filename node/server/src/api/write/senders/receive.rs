//! Passes the records of a request to the distributor, in the same way for all of these protocols.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::policy;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::body::charset::INVALID_BODY;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::records;
use grapevine_ingest::push::formats::records::options::{Options, Protocol};
use grapevine_ingest::push::receipt::Receipt;
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::tenant;
use grapevine_pipeline::clock::Stamps;

use super::host_limit::{limit_hosts, sender_address};
use crate::api::codec::header::{org_id, text};
use crate::api::transport::long_query::query_string;
use crate::api::write::ingest::{Service, admit_body, idempotency_key};
use crate::listeners::syslog::intake::report_loss;
use crate::node::Node;

/// The counters that all requests to these routes share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    /// The timestamps of records that have none.
    arrivals: Arc<Stamps>,
    /// The acknowledgement IDs of Splunk HEC.
    pub(super) ack_ids: Arc<Stamps>,
}

/// Reads the body of a request, and ingests the batch that `decode` builds from its text.
pub(super) async fn receive<T: Send + 'static>(
    node: &Node,
    service: &Service,
    counters: &Counters,
    protocol: Protocol,
    request: Request,
    decode: impl FnOnce(&Bytes, &Options, &Context<'_>) -> Result<(PushBatch, T), PushError> + Send + 'static,
) -> Result<Receipt<T>, PushError> {
    let owner = tenant(service.tenancy, org_id(request.headers()))?;
    let query = query_string(request.uri(), request.headers()).as_bytes();
    let parameters: Vec<(String, String)> = url::form_urlencoded::parse(query).into_owned().collect();
    let mut options = Options::new(protocol, &parameters, counters.arrivals.clone())?;
    limit_hosts(&mut options, node, &owner, &request);
    let [encoding, content_type] = [header::CONTENT_ENCODING, header::CONTENT_TYPE]
        .map(|name| text(request.headers(), name.as_str()).map(str::to_owned));
    let key = idempotency_key(request.headers());
    let (metrics, sender) = (node.metrics.clone(), sender_address(node, &request));
    let (body, _room) = admit_body(service, request).await?;
    let decode = move |context: &Context<'_>| {
        let text = records::body::text(&body, encoding.as_deref(), content_type.as_deref())?;
        let (mut batch, decoded) = decode(&text.bytes, &options, context)?;
        batch.origin.set_key(key.as_deref(), &text.bytes);
        if text.has_replacements {
            report_loss(&metrics, &INVALID_BODY, &sender.to_string(), 1, &"");
        }
        Ok((batch, decoded))
    };
    policy::enforced(service.distributor.ingest_records(owner, decode)).await
}

/// The error that makes a sender repeat its request, if a temporary limit has rejected some records.
pub(super) fn retry_error<T>(receipt: &Receipt<T>) -> Option<PushError> {
    receipt.error.clone().filter(|error| error.code.is_retryable())
}

pub(super) fn json_response(status: StatusCode, body: impl ToString) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
