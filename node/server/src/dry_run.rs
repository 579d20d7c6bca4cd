//! Passes a sample through the decoder of a protocol and a pipeline as a node does, for `grapevine pipeline test`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use grapevine_base::config::sections::collecting::Syslog;
use grapevine_base::runtime::env::SystemClock;
use grapevine_ingest::pipeline::Pipeline;
use grapevine_ingest::pipeline::apply::Report;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::batch::origin::Origin;
use grapevine_ingest::push::checks::fit::fit_entries;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::push::formats::records::options::{Options, Protocol};
use grapevine_ingest::push::formats::{elasticsearch, lines, records};
use grapevine_ingest::push::request::{self, Context, Endpoint, Headers};

use crate::listeners::gelf::mapping::Mapping;
use crate::listeners::gelf::message::Message;
use crate::listeners::syslog::intake::{Input, Intake, batch_of};
use crate::listeners::syslog::receiver::Receiver;

/// The protocols that [`decode`] knows.
pub const PROTOCOLS: [&str; 8] = ["loki", "jsonl", "bulk", "hec", "hec-raw", "otlp", "gelf", "syslog"];
const SENDER: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Decodes one sample. For Loki it is a line with the labels and the metadata. Protocols with URL parameters get the
/// labels as those.
///
/// # Errors
/// A node would reject the request.
pub fn decode(
    protocol: &str,
    sample: Line,
    labels: &[(String, String)],
    context: &Context<'_>,
) -> Result<PushBatch, PushError> {
    let (body, intake) = (
        Bytes::from(sample.text.clone()),
        Intake::for_dry_run(Arc::new(SystemClock), context.tenant.to_owned()),
    );
    let parameters: Vec<(String, String)> =
        labels.iter().map(|(name, value)| ("label".to_owned(), format!("{name}={value}"))).collect();
    let options = |protocol: Protocol| Options::new(protocol, &parameters, Arc::default());
    let text = || records::body::text(&body, None, None).map(|text| text.bytes);
    let of_records = |protocol: Protocol| Ok(records::decode(&text()?, &options(protocol)?, context)?.0);
    match protocol {
        "jsonl" => of_records(Protocol::JsonLines),
        "hec" => of_records(Protocol::SplunkEvents),
        "hec-raw" => of_records(Protocol::SplunkRaw),
        "bulk" => {
            Ok(elasticsearch::single(&text()?, "", None, &options(Protocol::Elasticsearch)?, context)?.0)
        }
        "otlp" => request::decode(
            Endpoint::Otlp,
            Headers { content_type: Some("application/json"), ..Headers::default() },
            &body,
            context,
        ),
        "gelf" => {
            let message = Message::parse(&body).map_err(PushError::invalid)?;
            batch_of(
                &Mapping::default().streams(vec![(SENDER, message)], &intake),
                Origin::of_messages(0, true),
                context,
            )
        }
        "syslog" => {
            let line = Receiver::new(&Syslog::default(), intake).line(&body.into(), SENDER, context.now);
            let input = line.map(|(labels, line)| Input {
                source: String::new(),
                stream: StreamLines { labels, lines: vec![line] },
            });
            batch_of(input.as_slice(), Origin::of_messages(0, false), context)
        }
        _ => lines::batch(
            &[StreamLines { labels: labels.to_vec(), lines: vec![sample] }],
            context.naming(),
            context.cache,
        ),
    }
}

/// Runs the pipeline, and fits its output to the limits.
///
/// # Errors
/// The output exceeds the size limits of a push.
pub fn process(
    pipeline: &Pipeline,
    mut batch: PushBatch,
    context: &Context<'_>,
) -> Result<(Vec<(String, PushBatch)>, Report), PushError> {
    let mut origin = std::mem::take(&mut *batch.origin);
    let (mut batches, mut report) = pipeline.apply(&batch, &mut origin, context)?;
    batches.iter_mut().try_for_each(|(_, batch)| fit_entries(batch, &mut origin, context, &|_| false))?;
    report.losses.append(&mut origin.losses);
    Ok((batches, report))
}
