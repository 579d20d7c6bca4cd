//! Turns JSON documents and lines of text into entries, for JSON lines, Elasticsearch bulk and Splunk HEC.
//!
//! A document is scanned once (`document`). Its well-known fields (`roles`) become the line, the timestamp and the labels, and
//! the others become structured metadata. A document that has no message, or more fields than the limits allow, is stored as a
//! line of JSON. Input that is not JSON is stored as text, so no record is invalid.

pub mod body;
mod collector;
mod document;
mod framing;
mod host;
mod layout;
mod names;
pub mod options;
mod roles;
mod streams;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;

pub(crate) use self::collector::Collector;
use self::options::Options;
use crate::push::batch::PushBatch;
use crate::push::error::PushError;
use crate::push::receipt::Verdict;
use crate::push::request::Context;

/// Decodes a body of JSON documents, lines of text, or both. The body must come from [`body::text`].
///
/// # Errors
/// A limit on the size of a push is exceeded.
pub fn decode(
    body: &Bytes,
    options: &Options,
    context: &Context<'_>,
) -> Result<(PushBatch, Order), PushError> {
    let mut collector = Collector::new(body, options, context)?;
    framing::split(body, &mut collector)?;
    collector.finish()
}

/// For each entry of a batch, the position of its record in the request. A batch groups its entries by stream.
#[derive(Debug)]
pub struct Order {
    records: Vec<u32>,
    /// The number of records that are not an envelope of Splunk with an event.
    pub without_event: usize,
}

impl Order {
    /// Puts the verdicts of the entries into the order of the request, with one for each record.
    pub fn verdicts(&self, of_entries: &[Verdict]) -> Vec<Verdict> {
        let mut of_records = vec![Verdict::Accepted; self.records.len()];
        for (record, verdict) in self.records.iter().zip(of_entries) {
            of_records[*record as usize] = *verdict;
        }
        of_records
    }
}
