//! The handler of `POST /gelf`, for the API and for the GELF port.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::extract::{FromRef, Request, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, post};
use grapevine_base::policy;
use grapevine_ingest::push::batch::origin::Origin;
use grapevine_ingest::push::body::binary::check_text;
use grapevine_ingest::push::error::{ErrorCode, ErrorShape, PushError};
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::tenant;
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::listen::Splitter;

use crate::api::codec::header::{org_id, text};
use crate::api::state::ApiState;
use crate::api::transport::listen::Peer;
use crate::api::write::ingest::{Service, admit_body, idempotency_key, rejection_response};
use crate::listeners::gelf::frames::{Messages, UNPACKED_BYTES_MAX, unpack};
use crate::listeners::gelf::mapping::Mapping;
use crate::listeners::gelf::message::Message;
use crate::listeners::syslog::intake::{batch_of, report_loss};
use crate::node::Node;

/// Maximum number of messages in a request.
const MESSAGES_MAX: usize = 100_000;

/// Many senders ignore the response.
const REJECTED: Loss = Loss {
    effect: Effect::Dropped,
    reason: "rejected_request",
    message: "rejected all or some messages of a GELF request over HTTP",
};

/// `POST /gelf`. The tenant is `fixed_tenant`, or else that of the request.
pub(crate) fn route(fixed_tenant: Option<String>) -> MethodRouter<ApiState> {
    let mapping = Arc::new(Mapping::default());
    post(move |State(ApiState(node)): State<ApiState>, request: Request| async move {
        let sender = request.extensions().get::<Peer>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.0);
        let named = || tenant(node.config.server.tenancy, org_id(request.headers()));
        let stored = match fixed_tenant.map_or_else(named, Ok) {
            Ok(tenant) => store(&node, mapping, tenant, sender, request).await,
            Err(error) => Err(error),
        };
        let Err(error) = stored else { return StatusCode::ACCEPTED.into_response() };
        report_loss(
            &node.metrics,
            &REJECTED,
            &sender.to_string(),
            1,
            &format_args!("{:.300}", error.message),
        );
        rejection_response(&Service::from_ref(&node), &error, ErrorShape::Text)
    })
}

async fn store(
    node: &Arc<Node>,
    mapping: Arc<Mapping>,
    tenant: String,
    sender: IpAddr,
    request: Request,
) -> Result<(), PushError> {
    let encoding = text(request.headers(), header::CONTENT_ENCODING.as_str()).map(str::to_owned);
    let key = idempotency_key(request.headers());
    let (body, _room) = admit_body(&Service::from_ref(node), request).await?;
    let intake = node.intake(tenant.clone());
    let decode = move |context: &Context<'_>| {
        let body = unpack(&body, encoding.as_deref())?;
        check_text(&body, None)?;

        let mut origin = Origin::of_messages(rand::random(), true);
        origin.protocol = Some("gelf");
        origin.set_key(key.as_deref(), &body);

        let mut frames = Messages::new(body.into(), UNPACKED_BYTES_MAX);
        let (mut messages, mut invalid, mut first_error) = (Vec::new(), 0_usize, None);
        while let Some(frame) = frames.next_frame(true) {
            let number = messages.len() + invalid + 1;
            if number > MESSAGES_MAX {
                let text =
                    format!("request contains more than {MESSAGES_MAX} messages; send smaller batches");
                return Err(PushError::new(ErrorCode::TooLarge, text));
            }
            match Message::parse(&frame.bytes) {
                Ok(message) => messages.push((sender, message)),
                Err(error) => {
                    invalid += 1;
                    first_error.get_or_insert_with(|| format!("message {number} is not valid GELF: {error}"));
                }
            }
        }
        let error = first_error.map(|error| {
            PushError::invalid(format!("{error}; invalid messages: {invalid}, others: {}", messages.len()))
        });
        if messages.is_empty() {
            return Err(error.unwrap_or_else(|| PushError::invalid("the request contains no GELF message")));
        }
        Ok((batch_of(&mapping.streams(messages, &intake), origin, context)?, error))
    };
    let receipt = policy::enforced(node.distributor.ingest_records(tenant, decode)).await?;
    receipt
        .losses
        .iter()
        .for_each(|(loss, count)| report_loss(&node.metrics, loss, &sender.to_string(), *count, &""));
    receipt.error.or(receipt.decoded).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use grapevine_base::disk::Watermark;
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    async fn post(bed: &Testbed, body: &str) -> (u16, String) {
        let (status, text) = bed.call_text("POST", "/gelf", &[], body).await;
        (status.as_u16(), text)
    }

    #[tokio::test]
    async fn valid_messages_are_stored_and_invalid_ones_are_named() {
        let bed = Testbed::new(NOW, &[]).await;
        let message = |text: &str| json!({"host": "h", "short_message": text, "level": 3, "_user": "ada"});
        assert_eq!(post(&bed, &format!("{:#}", message("one"))).await, (202, String::new()));
        let (status, text) = post(&bed, &format!("{}\nbroken\n{}\n", message("two"), message("three"))).await;
        assert!(
            status == 400 && text.contains("message 2 is not valid") && text.contains("others: 2"),
            "{text}"
        );
        let query = r#"{job="gelf", host="h"} | user="ada" | detected_level="error""#;
        assert_eq!(bed.lines(query, NOW, NOW + SECOND).await, ["one", "two", "three"]);
        assert_eq!(post(&bed, "").await.0, 400);
        assert_eq!(post(&bed, &"{}".repeat(100_001)).await.0, 413);
    }

    #[tokio::test]
    async fn a_stack_trace_beyond_the_limit_on_metadata_is_kept_in_the_line() {
        let bed = Testbed::new(NOW, &[]).await;
        let message = json!({"short_message": "failed", "full_message": "at x ".repeat(20_000) + "cause"});
        assert_eq!(post(&bed, &message.to_string()).await.0, 202);
        assert_eq!(bed.lines(r#"{job="gelf"} |= "failed" |= "cause""#, NOW, NOW + SECOND).await.len(), 1);
    }

    #[tokio::test]
    async fn a_full_disk_is_retryable() {
        let bed = Testbed::new(NOW, &[]).await;
        bed.node.disk.set(Watermark::Refuse, "the disk is full".to_owned());
        assert_eq!(post(&bed, r#"{"short_message":"a"}"#).await, (429, "the disk is full\n".to_owned()));
    }
}
