//! Query fan-out: sends subqueries to one replica of each token range, or runs them locally on a single node.
//!
//! All shards run concurrently, and the local one runs in process. A shard's result is used only when it is
//! complete, so the shard of a node that fails or becomes unresponsive can be retried on the next replicas
//! without duplicates. Dropping the query cancels its calls and the remote work. While a node starts, stops, joins
//! or leaves, a subquery with warnings may be repeated as a whole (see [`super::retry`]).

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_base::runtime::budget;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::State;
use grapevine_gossip::ring::NodeId;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_storage::index::TimeRange;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::retry::Attempts;
use super::shard_reader::{ShardError, ShardReader, ShardResult};
use super::snapshot::{ClusterSnapshot, collect_unconfirmed};
use crate::Querier;
use crate::explain;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::warnings::{Kind, Warning, Warnings};
use crate::shard_assignment::ShardAssignment;
use crate::subquery::{Subquery, SubqueryContext};

/// The maximum number of multi-item responses that are received at once. The other nodes hold their results until
/// their turn, and this node holds the partly received ones. Single-item responses never wait.
const RECEIVING_MAX: usize = 2;

/// The state of a running query.
pub(crate) struct FanOut<'q> {
    querier: &'q Querier,
    query_context: Arc<QueryContext>,
    range: TimeRange,
    now: i64,
    deadline: Instant,
    fan: Option<ClusterSnapshot>,
    /// The diagnostics collected so far.
    pub(crate) diagnostics: QueryDiagnostics,
}

type Reading<'a, F> = Pin<Box<dyn Future<Output = ShardResult<F>> + Send + 'a>>;

impl<'q> FanOut<'q> {
    /// Starts a query over a time range: takes a snapshot of the cluster, and collects the unconfirmed pushes.
    pub(crate) async fn begin(querier: &'q Querier, context: &QueryContext, range: TimeRange) -> Self {
        let deadline = Instant::now() + context.timeout;
        querier.freshness().await_start(deadline - context.timeout / 2).await;

        let mut fan = None;
        if let Some(neighbours) = querier.neighbours.get() {
            fan = Some(
                Box::pin(ClusterSnapshot::take(neighbours.clone(), querier, context, range, deadline)).await,
            );
        }

        // Peers give memory to subqueries in the order of this time, so it stays the same when a query is repeated.
        let now = budget::current().map_or_else(|| querier.env.clock.now(), |account| account.arrived());
        let context = Arc::new(context.clone());
        FanOut {
            querier,
            query_context: context,
            range,
            now,
            deadline,
            fan,
            diagnostics: QueryDiagnostics::default(),
        }
    }

    /// The context of the next subquery, for the whole ring.
    pub(crate) fn context(&self) -> SubqueryContext {
        SubqueryContext {
            query: self.query_context.clone(),
            share: TokenRangeSet::all(),
            now: self.now,
            unconfirmed: self.fan.as_ref().map(|fan| fan.unconfirmed.clone()).unwrap_or_default(),
        }
    }

    /// Runs a subquery on all shards and merges the results.
    pub(crate) async fn ask<Q: Subquery>(&mut self, subquery: &Q) -> Result<Q::Found, QueryError> {
        self.run_through(self.querier, subquery).await
    }

    /// Like [`Self::ask`], with a querier that has another view of the same data.
    pub(crate) async fn run_through<Q: Subquery>(
        &mut self,
        querier: &Querier,
        subquery: &Q,
    ) -> Result<Q::Found, QueryError> {
        // The other half of the time is for the remaining subqueries.
        let mut attempts = Attempts::until(self.deadline - self.query_context.timeout / 2);

        loop {
            // If the snapshot itself has a warning that will end, the scan would be wasted.
            let is_premature =
                |fan: &ClusterSnapshot| fan.is_outdated(&fan.warnings_with(Warnings::default()));
            if !(attempts.has_time() && self.fan.as_ref().is_some_and(is_premature)) {
                let held = budget::held();
                let (found, mut diagnostics) = self.read_shards(querier, subquery).await?;
                let Some(fan) = &mut self.fan else { return Ok(found) };

                let warnings = fan.warnings_with(std::mem::take(&mut diagnostics.warnings));
                if !(attempts.has_time() && fan.is_outdated(&warnings)) {
                    fan.report(warnings, &mut self.diagnostics.warnings);
                    self.diagnostics.stats.merge(&diagnostics.stats);
                    self.diagnostics.explain.extend(diagnostics.explain);
                    return Ok(found);
                }

                drop(found);
                budget::release(budget::held().saturating_sub(held));
            }

            tracing::debug!("the membership is changing; repeating the subquery");
            attempts.wait().await;
            if let Some(fan) = &mut self.fan {
                let neighbours = fan.neighbours.clone();
                let next = ClusterSnapshot::take(
                    neighbours,
                    self.querier,
                    &self.query_context,
                    self.range,
                    self.deadline,
                );
                *fan = Box::pin(next).await;
            }
        }
    }

    /// Runs a subquery once, with the current snapshot. Returns the result, and the diagnostics of this attempt.
    async fn read_shards<Q: Subquery>(
        &mut self,
        querier: &Querier,
        subquery: &Q,
    ) -> Result<(Q::Found, QueryDiagnostics), QueryError> {
        let mut context = self.context();
        let mut diagnostics = QueryDiagnostics::default();
        let Some(fan) = &mut self.fan else {
            return Ok((querier.read_own(subquery, &context, &mut self.diagnostics).await?, diagnostics));
        };
        let mut found = subquery.nothing(&self.query_context);
        let receiving = Semaphore::new(RECEIVING_MAX);
        let ClusterSnapshot { neighbours, view, spread, liveness, unconfirmed, warnings, .. } = fan;
        let address = |node: &NodeId| view.peer(node).map(|peer| peer.address);

        let (me, deadline) = (neighbours.me(), self.deadline);
        let mut reading: FuturesUnordered<Reading<'_, Q::Found>> = FuturesUnordered::new();
        let mut assigned = spread.assign(&TokenRangeSet::all());
        let mut read = VecDeque::new();
        let mut partial = Vec::new();
        loop {
            let ShardAssignment { mut readers, orphaned } = assigned;
            if !orphaned.is_empty() {
                let percent = orphaned.fraction() * 100.0;
                let text = format!(
                    "no replica is available for {percent:.1}% of the ring; its lines are missing from the \
                     results"
                );
                diagnostics.warnings.push(Warning::new(Kind::RangesUnavailable, text));

                // A joining node is not on the ring yet, but has new pushes and the packs that it has synced.
                let is_joining = view.peer(&me).is_some_and(|own| own.profile.state == State::Joining);
                if is_joining && spread.is_live(&me) && !injected::is("waits-for-copies") {
                    readers.push((me.clone(), orphaned));
                }
            }
            for (node, share) in readers {
                let is_pressed = spread.is_last_resort(&node);
                if is_pressed {
                    let text =
                        format!("node `{node}` is still catching up; results may be missing recent entries");
                    diagnostics.warnings.push(Warning::about(Kind::ReplicationLag, node.as_str(), text));
                }

                let context = SubqueryContext { share, ..context.clone() };
                let address = address(&node).filter(|_| node != me);
                let (peers, liveness) = (neighbours.peers(), liveness.clone());
                let reader = ShardReader { node, address, peers, liveness, deadline, is_pressed };
                reading.push(Box::pin(reader.read(querier, subquery, context, &receiving)));
            }
            if read.is_empty() {
                read.extend(reading.next().await);
            }
            let Some(ShardResult { node, share, was_pressed, outcome }) = read.pop_front() else { break };
            assigned = ShardAssignment { readers: Vec::new(), orphaned: TokenRangeSet::of([]) };
            let fault = match outcome {
                Ok((part, shard_diagnostics)) => {
                    let is_partial = was_pressed || !shard_diagnostics.warnings.is_empty();
                    let lacking = is_partial.then(|| spread.lacking_ranges(&node, &share)).flatten();
                    partial.extend(lacking.map(|ranges| (node.clone(), ranges)));

                    diagnostics.explain.extend(explain::of_reader(&node, &share, &shard_diagnostics));
                    diagnostics.merge(shard_diagnostics);
                    subquery.merge(part, &mut found)?;
                    continue;
                }
                Err(ShardError::Query(error)) => return Err(error),
                Err(fault) => fault,
            };
            self.querier.metrics.pieces_retried.inc();
            assigned = match fault {
                ShardError::Busy(why) if !was_pressed => {
                    tracing::debug!(%node, why, "a replica is lagging; sending the subquery to the next replicas");
                    if let (Some(liveness), Some(address)) = (liveness.as_ref(), address(&node)) {
                        liveness.spare(address);
                    }
                    spread.handle_lag(&node, &share)
                }
                ShardError::Busy(why) | ShardError::Reader(why) => {
                    tracing::warn!(%node, why, "a subquery failed; retrying on the next replicas");
                    spread.handle_failure(&node, &share, why)
                }
                ShardError::Query(error) => return Err(error),
            };
            // The unconfirmed pushes of the replacement replicas have not been collected yet.
            let readers = (&*spread, self.deadline);
            let mut collecting =
                pin!(collect_unconfirmed(self.querier, &self.query_context, self.range, readers, warnings));
            // Keep polling the other shards, because they may hold a permit that this call waits for.
            *unconfirmed = loop {
                tokio::select! {
                    biased;
                    collected = &mut collecting => break collected,
                    Some(one) = reading.next() => read.push_back(one),
                }
            };
            context.unconfirmed = unconfirmed.clone();
        }

        // Fallback replicas and former ones may have what a reader lacks. The result has a warning already, so their failures
        // add nothing, and they get only half of the remaining time.
        if Q::MAY_OVERLAP && !partial.is_empty() && !injected::is("reads-only-replicas") {
            let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            for (node, share) in spread.assign_to_others(&partial) {
                let address = address(&node).filter(|_| node != me);
                let reader = ShardReader {
                    node,
                    address,
                    peers: neighbours.peers(),
                    liveness: liveness.clone(),
                    deadline,
                    is_pressed: true,
                };
                let context = SubqueryContext { share, ..context.clone() };
                reading.push(Box::pin(reader.read(querier, subquery, context, &receiving)));
            }

            while let Ok(Some(result)) = timeout_at(deadline, reading.next()).await {
                if let Ok((part, shard_diagnostics)) = result.outcome {
                    diagnostics.stats.merge(&shard_diagnostics.stats);
                    subquery.merge_overlapping(part, &mut found)?;
                }
            }
        }
        Ok((found, diagnostics))
    }

    /// Adds a line to the output of `explain`, if that is on.
    pub(crate) fn explain(&mut self, line: impl FnOnce() -> String) {
        if self.query_context.explain {
            self.diagnostics.explain.push(line());
        }
    }

    /// Turns off `explain` for the remaining subqueries, which are like the earlier ones.
    pub(crate) fn explain_no_more(&mut self) {
        if self.query_context.explain {
            Arc::make_mut(&mut self.query_context).explain = false;
        }
    }

    /// Sets the limits of the following subqueries.
    pub(crate) fn set_limits(&mut self, limits: EvalLimits) {
        Arc::make_mut(&mut self.query_context).limits = limits;
    }

    /// Returns the final diagnostics, including warnings about unreachable nodes.
    pub(crate) fn finish(mut self) -> QueryDiagnostics {
        if let Some(fan) = self.fan.as_mut().filter(|fan| !fan.is_reported) {
            let warnings = fan.warnings_with(Warnings::default());
            fan.report(warnings, &mut self.diagnostics.warnings);
        }
        self.diagnostics
    }
}
