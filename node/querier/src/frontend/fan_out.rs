//! Query fan-out: sends subqueries to one replica of each token range, or runs them locally on a single node.
//!
//! All shards run concurrently, and the local one runs in process. A shard's result is used only when it is
//! complete, so the shard of a node that fails or becomes unresponsive can be retried on the next replicas
//! without duplicates. Dropping the query cancels its calls and the remote work.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_base::planted::{self, Bug};
use grapevine_base::runtime::budget;
use grapevine_cluster::failures::liveness::Liveness;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_storage::index::TimeRange;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::cluster_view::ClusterView;
use super::shard_assignment::{ShardAssigner, ShardAssignment};
use super::shard_reader::{ShardError, ShardReader, ShardResult};
use super::standby::Standby;
use crate::Querier;
use crate::gaps::{Cause, Gap, Scope};
use crate::read_repair::{Readers, Unconfirmed};
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::explain;
use crate::response::warnings::{Kind, Warning};
use crate::subquery::{Subquery, SubqueryContext};

/// The maximum number of multi-item responses that are received at once. The other nodes hold their results until
/// their turn, and this node holds the partly received ones. Single-item responses never wait.
const RECEIVING_MAX: usize = 2;

/// The state of a running query.
pub(crate) struct FanOut<'q> {
    querier: &'q Querier,
    asker: Arc<QueryContext>,
    range: TimeRange,
    now: i64,
    deadline: Instant,
    fan: Option<ClusterState>,
    unconfirmed: Arc<[Unconfirmed]>,
    /// The diagnostics collected so far.
    pub(crate) notes: QueryDiagnostics,
}

/// A query's snapshot of the cluster.
struct ClusterState {
    neighbours: Arc<dyn ClusterView>,
    view: Arc<View>,
    spread: ShardAssigner,
    pulse: Option<Arc<Liveness>>,
    /// The nodes whose absence does not make the result partial.
    stopped: Vec<NodeId>,
    /// The number of nodes that have not been seen since the start. Their token ranges are unknown.
    unheard: usize,
    /// The standby task, which is aborted when the query ends.
    standby: JoinSet<()>,
}

impl ClusterState {
    /// Takes a snapshot of the cluster, without the nodes that are known to be unresponsive or lagging.
    fn now(neighbours: Arc<dyn ClusterView>, querier: &Querier, range: TimeRange) -> Self {
        let (view, pulse, me) = (neighbours.view(), neighbours.pulse(), neighbours.me());
        let mut spread = ShardAssigner::new(me.clone(), &view, neighbours.replication_factor());
        spread.gaps = querier.freshness().gaps(&Scope::of(range));

        for peer in view.peers().values().filter(|peer| peer.live && peer.id != me) {
            let Some(pulse) = &pulse else { break };
            if pulse.is_silent(peer.address) && peer.profile.state != State::Left {
                spread.handle_failure(&peer.id, &TokenRangeSet::of([]), "the node is unresponsive");
            } else if pulse.is_spared(peer) {
                spread.pass_over(&peer.id, &TokenRangeSet::all());
            }
        }
        ClusterState {
            neighbours,
            view,
            spread,
            pulse,
            stopped: Vec::new(),
            unheard: 0,
            standby: JoinSet::new(),
        }
    }
}

type Reading<'a, F> = Pin<Box<dyn Future<Output = ShardResult<F>> + Send + 'a>>;

impl<'q> FanOut<'q> {
    /// Starts a query over a time range: takes one snapshot of the cluster and collects the unconfirmed pushes.
    pub(crate) async fn begin(querier: &'q Querier, asker: &QueryContext, range: TimeRange) -> Self {
        let deadline = Instant::now() + asker.timeout;
        querier.freshness().await_start(deadline - asker.timeout / 2).await;

        let neighbours = querier.neighbours.get().cloned();
        // Check this before taking the view, because nodes may appear in between.
        let is_cut_off = neighbours.as_ref().is_some_and(|neighbours| neighbours.is_cut_off());
        let unheard = neighbours.as_ref().map(|neighbours| neighbours.unheard()).unwrap_or_default();
        let mut fan = neighbours.map(|cluster| ClusterState::now(cluster, querier, range));
        let mut notes = QueryDiagnostics::default();
        let mut unconfirmed: Arc<[Unconfirmed]> = Arc::default();
        if let Some(fan) = &mut fan {
            fan.stopped = querier.freshness().stopped(deadline).await;
            for node in &fan.stopped {
                fan.spread.handle_failure(node, &TokenRangeSet::of([]), "the node has stopped");
            }

            let standby = Standby { exec: querier.env.exec.clone(), ingester: querier.ingester.clone() };
            fan.standby.spawn(standby.watch(
                fan.neighbours.clone(),
                fan.spread.clone(),
                asker.tenants.clone(),
                range,
            ));
            if is_cut_off {
                notes.warnings.push(Warning::new(
                    Kind::RangesUnavailable,
                    "this node has not reached any other node since it started; results are missing entries \
                     that only other nodes have",
                ));
            }
            if let Some(text) = fan.neighbours.minority_warning(&fan.view, &unheard) {
                notes.warnings.push(Warning::about(Kind::Minority, fan.neighbours.me().as_str(), text));
            }
            for clone in fan.view.clones().iter().filter(|_| !planted::is(Bug::IgnoresClones)) {
                let name = &clone.id;
                let text =
                    format!("node `{name}` runs at two addresses; results may be missing recent entries");
                notes.warnings.push(Warning::about(Kind::DuplicateNode, name.as_str(), text));
            }
            // A node that is in the view by now is either queried or reported as unreachable.
            for member in unheard.iter().filter(|member| fan.view.peer(member).is_none()) {
                fan.unheard += 1;
                notes.warnings.add_unreachable(member);
            }

            // The readers may know less about the absent nodes than this one.
            let is_absence = |gap: &&Gap| matches!(gap.cause, Cause::AbsentNodes | Cause::UnknownMembers);
            notes.warnings.add_gaps(fan.spread.gaps.iter().filter(is_absence).cloned());
            unconfirmed = doubts(querier, asker, range, (&fan.spread, deadline), &mut notes).await;
        }
        // Peers give memory to subqueries in the order of this time, so it stays the same when a query is repeated.
        let now = budget::current().map_or_else(|| querier.env.clock.now(), |account| account.arrived());
        let asker = Arc::new(asker.clone());
        FanOut { querier, asker, range, now, deadline, fan, unconfirmed, notes }
    }

    /// The context of the next subquery, for the whole ring.
    pub(crate) fn context(&self) -> SubqueryContext {
        SubqueryContext {
            asker: self.asker.clone(),
            share: TokenRangeSet::all(),
            now: self.now,
            unconfirmed: self.unconfirmed.clone(),
        }
    }

    /// Runs a subquery on all shards and merges the results.
    pub(crate) async fn ask<Q: Subquery>(&mut self, question: &Q) -> Result<Q::Found, QueryError> {
        self.run_through(self.querier, question).await
    }

    /// Like [`Self::ask`], with a querier that has another view of the same data.
    pub(crate) async fn run_through<Q: Subquery>(
        &mut self,
        querier: &Querier,
        question: &Q,
    ) -> Result<Q::Found, QueryError> {
        let mut piece = self.context();
        let Some(fan) = &mut self.fan else {
            return querier.read_own(question, &piece, &mut self.notes).await;
        };
        let mut found = question.nothing(&self.asker);
        let receiving = Semaphore::new(RECEIVING_MAX);
        let ClusterState { neighbours, view, spread, pulse, .. } = fan;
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
                self.notes.warnings.push(Warning::new(Kind::RangesUnavailable, text));

                // A joining node is not on the ring yet, but has new pushes and the packs that it has synced.
                let is_joining = view.peer(&me).is_some_and(|own| own.profile.state == State::Joining);
                if is_joining && spread.is_live(&me) && !planted::is("waits-for-copies") {
                    readers.push((me.clone(), orphaned));
                }
            }
            for (node, share) in readers {
                let is_pressed = spread.is_last_resort(&node);
                if is_pressed {
                    let text =
                        format!("node `{node}` is still catching up; results may be missing recent entries");
                    self.notes.warnings.push(Warning::about(Kind::ReplicationLag, node.as_str(), text));
                }

                let piece = SubqueryContext { share, ..piece.clone() };
                let address = address(&node).filter(|_| node != me);
                let (peers, pulse) = (neighbours.peers(), pulse.clone());
                let reader = ShardReader { node, address, peers, pulse, deadline, is_pressed };
                reading.push(Box::pin(reader.read(querier, question, piece, &receiving)));
            }
            if read.is_empty() {
                read.extend(reading.next().await);
            }
            let Some(ShardResult { node, share, was_pressed, outcome }) = read.pop_front() else { break };
            assigned = ShardAssignment { readers: Vec::new(), orphaned: TokenRangeSet::of([]) };
            let fault = match outcome {
                Ok((part, notes)) => {
                    let is_partial = was_pressed || !notes.warnings.is_empty();
                    let lacking = is_partial.then(|| spread.lacking_ranges(&node, &share)).flatten();
                    partial.extend(lacking.map(|ranges| (node.clone(), ranges)));

                    self.notes.explain.extend(explain::of_reader(&node, &share, &notes));
                    self.notes.merge(notes);
                    question.merge(part, &mut found)?;
                    continue;
                }
                Err(ShardError::Query(error)) => return Err(error),
                Err(fault) => fault,
            };
            self.querier.metrics.pieces_retried.inc();
            assigned = match fault {
                ShardError::Busy(why) if !was_pressed => {
                    tracing::debug!(%node, why, "a replica is lagging; sending the subquery to the next replicas");
                    if let (Some(pulse), Some(address)) = (pulse.as_ref(), address(&node)) {
                        pulse.spare(address);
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
            let anew = (&*spread, self.deadline);
            let mut doubting = pin!(doubts(self.querier, &self.asker, self.range, anew, &mut self.notes));
            // Keep polling the other shards, because they may hold a permit that this call waits for.
            self.unconfirmed = loop {
                tokio::select! {
                    biased;
                    unconfirmed = &mut doubting => break unconfirmed,
                    Some(one) = reading.next() => read.push_back(one),
                }
            };
            piece.unconfirmed = self.unconfirmed.clone();
        }

        // Fallback replicas and former ones may have what a reader lacks. The result has a warning already, so their failures
        // add nothing, and they get only half of the remaining time.
        if Q::MAY_OVERLAP && !partial.is_empty() && !planted::is("reads-only-replicas") {
            let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            for (node, share) in spread.assign_to_others(&partial) {
                let address = address(&node).filter(|_| node != me);
                let reader = ShardReader {
                    node,
                    address,
                    peers: neighbours.peers(),
                    pulse: pulse.clone(),
                    deadline,
                    is_pressed: true,
                };
                let piece = SubqueryContext { share, ..piece.clone() };
                reading.push(Box::pin(reader.read(querier, question, piece, &receiving)));
            }

            while let Ok(Some(result)) = timeout_at(deadline, reading.next()).await {
                if let Ok((part, notes)) = result.outcome {
                    self.notes.stats.merge(&notes.stats);
                    question.merge_overlapping(part, &mut found)?;
                }
            }
        }
        Ok(found)
    }

    /// Adds a line to the output of `explain`, if that is on.
    pub(crate) fn explain(&mut self, line: impl FnOnce() -> String) {
        if self.asker.explain {
            self.notes.explain.push(line());
        }
    }

    /// Turns off `explain` for the remaining subqueries, which are like the earlier ones.
    pub(crate) fn explain_no_more(&mut self) {
        if self.asker.explain {
            Arc::make_mut(&mut self.asker).explain = false;
        }
    }

    /// Sets the limits of the following subqueries.
    pub(crate) fn set_limits(&mut self, limits: EvalLimits) {
        Arc::make_mut(&mut self.asker).limits = limits;
    }

    /// Returns the final diagnostics, including warnings about unreachable nodes.
    pub(crate) fn finish(self) -> QueryDiagnostics {
        let FanOut { mut notes, fan, .. } = self;
        let fan = fan.filter(|_| !planted::is(Bug::KeepsSilent));
        for (node, why) in fan.iter().flat_map(|fan| fan.spread.unreachable()) {
            if let Some(why) = why {
                tracing::debug!(%node, why, "a node was unreachable");
            }
            notes.warnings.add_unreachable(node);
        }
        fan.iter().flat_map(|fan| &fan.stopped).for_each(|node| notes.warnings.remove_unreachable(node));

        if !notes.warnings.is_empty()
            && fan.is_some_and(|fan| !fan.spread.has_replica_of_each_range(fan.unheard))
        {
            notes.warnings.mark_ranges_unavailable();
        }
        notes
    }
}

/// Collects the pushes that the assigned replicas may be missing, and adds any warnings from doing so.
async fn doubts(
    querier: &Querier,
    asker: &QueryContext,
    range: TimeRange,
    (spread, deadline): (&ShardAssigner, Instant),
    notes: &mut QueryDiagnostics,
) -> Arc<[Unconfirmed]> {
    let found =
        querier.freshness().collect_unconfirmed(&asker.tenants, range, Readers::All(spread), deadline).await;
    let (unconfirmed, warnings) = found.unwrap_or_default();

    notes.warnings.merge(warnings);
    unconfirmed.into()
}
