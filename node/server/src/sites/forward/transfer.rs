//! Delivers the matching lines of some windows to the hub.

use std::collections::{BTreeMap, VecDeque};

use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_querier::export::page::{PageLine, PageSubquery, weight};
use grapevine_querier::export::request::{Lines, Selection};
use grapevine_querier::export::revisions::TenantDay;
use grapevine_querier::export::summaries::SummarySubquery;
use grapevine_querier::export::summary::{Digest, Summaries};
use grapevine_querier::export::window::{Position, Window};
use grapevine_querier::response::result::Pairs;
use grapevine_querier::scan::lru::Cache;
use grapevine_querier::subquery::Subquery;
use grapevine_querier::{Querier, QueryContext};
use grapevine_storage::index::Day;
use tokio::time::Instant;

use super::batch::Batch;
use super::message::{Comparison, DIGESTS_MAX, Operation, Response, Verdict, parts};
use super::sender::{Failure, Sender};
use super::status::{Loss, Reporter};
use crate::distributor::forwarded::BEYOND_RETENTION;

/// A window that differs is sent if it has at most this many lines. Another comparison would cost about as much.
const RESENT_LINES_MAX: u64 = 32;
/// The maximum number of parts into which a window that differs is split. More parts save round trips but cost bytes.
const PARTS_MAX: u64 = 16;

/// For each stream, the lines that the hub has or that were reported as lost.
pub(super) type Delivered = BTreeMap<u64, Digest>;

/// Reads and sends lines of one tenant and day.
pub(super) struct Transfer<'a> {
    pub(super) querier: &'a Querier,
    pub(super) context: QueryContext,
    pub(super) sender: &'a mut Sender,
    /// The hashes of recently acknowledged lines, which are not sent again as the neighbors of a late line.
    pub(super) recent: &'a mut Cache<u64, ()>,
    pub(super) reporter: &'a Reporter,
    pub(super) day: &'a TenantDay,
    pub(super) hub_tenant: &'a str,
    pub(super) rules: &'a [String],
    /// The first warning of a read that may have been partial.
    pub(super) warning: Option<String>,
}

impl Transfer<'_> {
    /// Summarizes all selected streams, without applying filters to their lines.
    pub(super) async fn summarize_unfiltered(&mut self, windows: Vec<Window>) -> Result<Summaries, Failure> {
        self.read(SummarySubquery(Selection {
            lines: Lines::Unfiltered(self.rules.to_vec()),
            day: self.day.0,
            windows,
        }))
        .await
    }

    pub(super) async fn summarize(&mut self, windows: &[Window]) -> Result<Summaries, Failure> {
        if windows.is_empty() {
            return Ok(Summaries::new());
        }
        self.read(SummarySubquery(self.matching(windows))).await
    }

    fn matching(&self, windows: &[Window]) -> Selection {
        Selection { lines: Lines::Matching(self.rules.to_vec()), day: self.day.0, windows: windows.to_vec() }
    }

    async fn read<Q: Subquery>(&mut self, subquery: Q) -> Result<Q::Found, Failure> {
        let (found, warnings) = self.querier.export(&self.context, &subquery).await?;
        self.warning = self.warning.take().or(warnings.into_iter().next());
        Ok(found)
    }

    /// Sends the lines of the windows that the hub does not have, and a few around them.
    pub(super) async fn reconcile(
        &mut self,
        windows: Vec<Window>,
        delivered: &mut Delivered,
    ) -> Result<(), Failure> {
        let mut pending: VecDeque<(Window, u8)> = windows.into_iter().map(|window| (window, 1)).collect();
        while !pending.is_empty() {
            let compared = next_comparison(&mut pending);
            let windows: Vec<Window> = parts(&compared).collect();
            let summaries = self.summarize(&windows).await?;
            let verdicts = self.compare(compared, &summaries).await?;
            let (mut missing, mut expired) = (Vec::new(), 0);
            // Going backward and depth first keeps the queue sorted and short.
            for (window, verdict) in windows.into_iter().zip(verdicts).rev() {
                let summary = summaries.get(&window.start()).copied().unwrap_or_default();
                let (lines, occupied) =
                    (summary.matching.lines, Window { first: summary.first, last: summary.last, ..window });
                match verdict {
                    _ if lines == 0 => {}
                    Verdict::Different if lines > RESENT_LINES_MAX && occupied.first < occupied.last => {
                        pending.push_front((
                            occupied,
                            PARTS_MAX.min(lines.div_ceil(RESENT_LINES_MAX / 2)) as u8,
                        ));
                    }
                    Verdict::Different | Verdict::Empty => missing.push(occupied),
                    Verdict::Equal | Verdict::Expired => {
                        expired += if verdict == Verdict::Expired { lines } else { 0 };
                        delivered.entry(window.stream).or_default().merge(summary.matching);
                    }
                }
            }
            self.reporter.on_loss(self.day, expired, Loss::Rejected(BEYOND_RETENTION));
            missing.reverse();
            self.send(missing, delivered).await?;
        }
        Ok(())
    }

    async fn compare(
        &mut self,
        windows: Vec<(Window, u8)>,
        summaries: &Summaries,
    ) -> Result<Vec<Verdict>, Failure> {
        let digests = parts(&windows)
            .map(|part| summaries.get(&part.start()).map_or(0, |summary| summary.matching.xor))
            .collect();
        let comparison = Comparison { tenant_at_site: self.day.1.clone(), windows, digests };
        loop {
            let operation = Operation::Compare(comparison.clone());
            match self.sender.call(self.hub_tenant, self.day.0, move || operation).await? {
                Some(Response::Compared(verdicts)) if verdicts.len() == comparison.digests.len() => {
                    return Ok(verdicts);
                }
                Some(_) => return Err(Failure::invalid_response()),
                None => {}
            }
        }
    }

    /// Sends all matching lines of the windows.
    pub(super) async fn send(
        &mut self,
        mut windows: Vec<Window>,
        delivered: &mut Delivered,
    ) -> Result<(), Failure> {
        while !windows.is_empty() {
            let mut page = self.read(PageSubquery(self.matching(&windows))).await?;
            let mut lines = page.take_lines();
            let positions: Vec<Position> = lines.iter().map(|(position, _)| *position).collect();
            lines.retain(|((stream, key), _)| self.recent.get(&(stream ^ key.entry_hash())).is_none());
            let oversized = lines.extract_if(.., |(_, line)| line.is_oversized).count();
            self.store(&page.labels, &lines).await?;
            self.reporter.on_loss(self.day, oversized as u64, Loss::Oversized);
            for (stream, key) in positions {
                self.recent.put(stream ^ key.entry_hash(), (), 1);
                delivered.entry(stream).or_default().merge(Digest::of(key));
            }
            let Some(next) = page.next else { break };
            windows.retain(|window| window.end() >= next);
            if let Some(window) = windows.first_mut().filter(|window| window.start() < next) {
                window.first = next.1;
            }
        }
        Ok(())
    }

    async fn store(
        &mut self,
        labels: &BTreeMap<u64, Pairs>,
        mut lines: &[(Position, PageLine)],
    ) -> Result<(), Failure> {
        while !lines.is_empty() {
            let (streams, day, started) =
                (next_batch(labels, lines, self.sender.batch_bytes()), self.day.0, Instant::now());
            let count: usize = streams.iter().map(|stream| stream.lines.len()).sum();
            let build = move || Operation::Store(Box::new(Batch::new(Day(day), &streams)));
            let Some(response) = self.sender.call(self.hub_tenant, day, build).await? else { continue };
            let Response::Stored(rejected) = response else { return Err(Failure::invalid_response()) };
            for (reason, lines) in rejected {
                self.reporter.on_loss(self.day, lines, Loss::Rejected(&reason));
            }
            self.reporter.metrics.forward_lines.inc_by(count as u64);
            lines = &lines[count..];
            self.sender.on_stored(!lines.is_empty(), started.elapsed());
        }
        Ok(())
    }
}

/// Removes as many windows from the queue as fit in one request.
fn next_comparison(pending: &mut VecDeque<(Window, u8)>) -> Vec<(Window, u8)> {
    let mut digests = 0;
    let fitting = pending.iter().take_while(|(_, parts)| {
        digests += usize::from(*parts);
        digests <= DIGESTS_MAX
    });
    let count = fitting.count();
    pending.drain(..count).collect()
}

/// The first lines up to a weight, and at least one.
fn next_batch(
    labels: &BTreeMap<u64, Pairs>,
    lines: &[(Position, PageLine)],
    bytes_max: usize,
) -> Vec<StreamLines> {
    let (mut streams, mut bytes): (BTreeMap<u64, StreamLines>, usize) = (BTreeMap::new(), 0);
    for ((stream, key), line) in lines {
        bytes += weight(&line.text, &line.metadata)
            + if streams.contains_key(stream) { 0 } else { weight(&[], &labels[stream]) };
        if bytes > bytes_max && !streams.is_empty() {
            break;
        }
        let stream = streams
            .entry(*stream)
            .or_insert_with(|| StreamLines { labels: labels[stream].clone(), lines: Vec::new() });
        stream.lines.push(Line {
            timestamp: key.timestamp(),
            text: line.text.clone(),
            metadata: line.metadata.clone(),
        });
    }
    streams.into_values().collect()
}
