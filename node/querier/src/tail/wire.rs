//! The messages of a live tail, between nodes and between a hub and its sites.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::Refusal;
use grapevine_ingest::ingester::subscribers::{Dropped, MISSED_MAX, Missed};
use grapevine_ingest::ingester::tail::cursor::Cursor;
use grapevine_ingest::ingester::tail::memory::{Charge, Pool};
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::pipeline::Options;
use grapevine_logql::print::to_query;
use grapevine_storage::stream::{Labels, StreamId};

use super::filter::line_bytes;
use crate::merge::found_lines::{FoundLines, in_items};
use crate::response::result::{LogLine, Pairs};
use crate::subquery::selectors::log_of;
use crate::subquery::wire::WireLevels;

/// The timeout of one subscription call. A tail ends before that.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3600);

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

/// The first message of a subscription with cursors.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct Subscribed {
    /// The cursor before the live entries.
    pub(super) latest: Cursor,
    /// Whether the entries after the requested cursor come first.
    pub(super) has_resumed: bool,
}

/// Any later message. The fields are those of a [`Batch`].
#[derive(Debug, Default, Encode, Decode)]
pub(super) struct CursorResponse {
    entries: TailResponse,
    unlisted: u64,
    cursor: Option<Cursor>,
    has_gap: bool,
}

/// A message from a site to a tail at its hub.
#[derive(Debug, Encode, Decode)]
pub(crate) enum SiteTailMessage {
    Subscribed,
    Entries(TailResponse),
    Warning(String),
}

/// The decoded entries of one message.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The lines, each with its entry ID. The ID is zero if the sender is a site.
    pub(crate) lines: Vec<(u128, LogLine)>,
    pub(crate) dropped: Dropped,
    /// Whether the sender has removed the duplicates from its replicas, as a site does.
    pub(crate) is_deduplicated: bool,
    /// The name of the sender, if it is a node of a cluster.
    pub(crate) node: String,
    /// The sender's cursor after these entries.
    pub(crate) cursor: Option<Cursor>,
    /// Whether the sender could not read some entries before the cursor.
    pub(crate) has_gap: bool,
    /// The memory of the lines.
    pub(crate) charge: Option<Charge>,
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
        Ok(Batch { lines, dropped: Dropped { listed: missed.collect(), unlisted: 0 }, ..Batch::default() })
    }
}

impl CursorResponse {
    pub(super) fn into_batch(self) -> Result<Batch, String> {
        let mut batch = self.entries.into_batch()?;

        (batch.dropped.unlisted, batch.cursor, batch.has_gap) = (self.unlisted, self.cursor, self.has_gap);
        Ok(batch)
    }
}

/// Describes a line that is dropped.
pub(super) fn missed(line: &LogLine) -> Missed {
    Missed { labels: Labels::of_borrowed(line.labels.stream.iter().collect()), timestamp: line.timestamp }
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.dropped.is_empty() && self.cursor.is_none() && !self.has_gap
    }

    /// Charges the lines to the memory of tails, or else drops them.
    pub(super) fn charged(mut self, memory: &Arc<Pool>) -> Self {
        self.charge = memory.charge(self.lines.iter().map(|(_, line)| line_bytes(line)).sum());

        if self.charge.is_none() {
            std::mem::take(&mut self.lines).iter().for_each(|(_, line)| self.dropped.add(|| missed(line)));
        }
        self
    }

    /// Like [`Self::into_responses`]. The last message has the cursor.
    pub(super) fn into_cursor_responses(self) -> Vec<CursorResponse> {
        let (is_empty, unlisted) = (self.is_empty(), self.dropped.unlisted);
        let last =
            CursorResponse { unlisted, cursor: self.cursor, has_gap: self.has_gap, ..Default::default() };
        let mut all = self.into_responses();

        let last = CursorResponse { entries: all.pop().unwrap_or_default(), ..last };
        let others = all.into_iter().map(|entries| CursorResponse { entries, ..Default::default() });
        others.chain((!is_empty).then_some(last)).collect()
    }

    /// Splits the entries into messages. An empty batch needs none.
    pub(crate) fn into_responses(self) -> Vec<TailResponse> {
        let mut missed: Vec<(Pairs, i64)> = self.dropped.listed.iter().map(sent).collect();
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
