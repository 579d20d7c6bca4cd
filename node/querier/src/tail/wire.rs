//! The messages of a live tail, between nodes and between a hub and its sites.

use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::Refusal;
use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::pipeline::Options;
use grapevine_logql::print::to_query;
use grapevine_storage::stream::{Labels, StreamId};

use crate::merge::log_query::{FoundLines, in_items};
use crate::response::result::{LogLine, Pairs};
use crate::subquery::selectors::log_of;
use crate::subquery::wire::WireLevels;

/// The timeout of one subscription call. A tail ends before that.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// The maximum number of dropped entries that one message reports.
pub(super) const MISSED_MAX: usize = 1000;

/// A request to subscribe to a tail on another node.
#[derive(Clone, Debug, Encode, Decode)]
pub struct TailRequest {
    pub(super) tenant: String,
    query: String,
    levels: Option<WireLevels>,
    now: i64,
    pub(super) ranges: Vec<(u64, u64)>,
}

/// A message of a tail subscription. The first one has no lines, and confirms the subscription.
#[derive(Debug, Default, Encode, Decode)]
pub struct TailResponse {
    /// The lines, with entry IDs in place of stream IDs.
    lines: FoundLines,
    missed: Vec<(Pairs, i64)>,
}

/// A message from a site to a tail at its hub.
#[derive(Debug, Encode, Decode)]
pub(crate) enum SiteTailMessage {
    Subscribed,
    Entries(TailResponse),
    Warning(String),
}

/// The decoded entries of one message.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The lines, each with its entry ID. The ID is zero if the sender is a site.
    pub(crate) lines: Vec<(u128, LogLine)>,
    pub(crate) missed: Vec<Missed>,
    /// Whether the sender has removed the duplicates from its replicas, as a site does.
    pub(crate) is_deduplicated: bool,
}

impl TailRequest {
    pub(super) fn new(tenant: &str, log: &LogExpr, options: &Options) -> Self {
        TailRequest {
            tenant: tenant.to_owned(),
            query: to_query(&Expr::Log(log.clone())),
            levels: options.levels.as_deref().map(WireLevels::from),
            now: options.now,
            ranges: TokenRangeSet::all().arcs(),
        }
    }

    /// The query and the options of its pipeline.
    pub(crate) fn query(&self) -> Result<(LogExpr, Options), Refusal> {
        Ok((
            log_of(&self.query)?,
            Options { levels: self.levels.as_ref().map(WireLevels::received), now: self.now },
        ))
    }
}

impl TailResponse {
    /// The first message. Without the dropped entry, release 0.7.0 would take the sender for one without entry IDs.
    pub(super) fn first() -> Self {
        TailResponse { lines: FoundLines::default(), missed: vec![(Pairs::new(), 0)] }
    }

    pub(super) fn into_batch(self) -> Result<Batch, String> {
        let lines = self.lines.into_lines()?.into_iter().map(|(StreamId(name), line)| (name, line)).collect();
        let missed = self.missed.into_iter().take(MISSED_MAX);
        let missed = missed.map(|(labels, timestamp)| Missed { labels: Labels::new(labels), timestamp });
        Ok(Batch { lines, missed: missed.collect(), is_deduplicated: false })
    }
}

impl Batch {
    /// Splits the entries into messages. An empty batch needs none.
    pub(crate) fn into_responses(self) -> Vec<TailResponse> {
        let mut missed: Vec<(Pairs, i64)> = self.missed.iter().map(sent).collect();
        let items = in_items(self.lines.into_iter().map(|(name, line)| (StreamId(name), line)).collect());
        let mut responses: Vec<TailResponse> =
            items.map(|lines| TailResponse { lines, missed: std::mem::take(&mut missed) }).collect();
        if !missed.is_empty() {
            responses.push(TailResponse { lines: FoundLines::default(), missed });
        }
        responses
    }
}

fn sent(missed: &Missed) -> (Pairs, i64) {
    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    (missed.labels.iter().map(owned).collect(), missed.timestamp)
}
