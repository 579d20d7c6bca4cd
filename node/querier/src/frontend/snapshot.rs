//! A query's snapshot of the cluster: the replicas that it can read, what they may be missing, and the nodes that it lacks.

use std::sync::Arc;

use grapevine_cluster::failures::liveness::Liveness;
use grapevine_cluster::failures::minority::missing_node_warning;
use grapevine_cluster::failures::transitions::Transitions;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::TimeRange;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::retry::are_transient;
use super::standby::Standby;
use crate::Querier;
use crate::gaps::{Cause, Gap, Scope};
use crate::read_repair::{Readers, Unconfirmed};
use crate::request::context::QueryContext;
use crate::response::warnings::{Kind, Warning, Warnings};
use crate::shard_assignment::ShardAssigner;

/// The maximum number of missing nodes that a result names. More could exceed the limit of warnings, which stops alerts.
const MISSING_NODES_MAX: usize = 8;

pub(super) struct ClusterSnapshot {
    pub(super) neighbours: Arc<dyn ClusterView>,
    pub(super) view: Arc<View>,
    pub(super) spread: ShardAssigner,
    pub(super) liveness: Option<Arc<Liveness>>,
    pub(super) unconfirmed: Arc<[Unconfirmed]>,
    /// The warnings that apply to every subquery, apart from those about the unreachable nodes in `spread`.
    pub(super) warnings: Warnings,
    /// Whether they have been added to the result.
    pub(super) is_reported: bool,
    taken: Instant,
    /// The nodes whose absence does not make the result partial.
    stopped: Vec<NodeId>,
    /// The number of nodes that have not been seen since the start. Their token ranges are unknown.
    unheard: usize,
    /// The standby task, which is aborted with the snapshot.
    _standby: JoinSet<()>,
}

impl ClusterSnapshot {
    /// Takes a snapshot of the cluster, and collects the unconfirmed pushes.
    pub(super) async fn take(
        neighbours: Arc<dyn ClusterView>,
        querier: &Querier,
        context: &QueryContext,
        range: TimeRange,
        deadline: Instant,
    ) -> Self {
        let taken = Instant::now();
        // Check these before taking the view, because nodes may appear in between.
        let is_cut_off = neighbours.is_cut_off();
        let mut unheard = neighbours.unheard();
        let view = neighbours.view();

        let mut spread = assigner(&*neighbours, &view, querier.freshness().gaps(&Scope::of(range)));
        let stopped = querier.freshness().stopped(deadline).await;
        for node in &stopped {
            spread.handle_failure(node, &TokenRangeSet::of([]), "the node has stopped");
        }

        let standby = Standby { exec: querier.env.exec.clone(), ingester: querier.ingester.clone() };
        let mut tasks = JoinSet::new();
        tasks.spawn(standby.watch(neighbours.clone(), spread.clone(), context.tenants.clone(), range));

        let mut warnings = Warnings::default();
        if is_cut_off {
            warnings.push(Warning::new(
                Kind::RangesUnavailable,
                "this node has not reached any other node since it started; results are missing entries that only other \
                 nodes have",
            ));
        }
        if let Some(text) = neighbours.minority_warning(&view, &unheard) {
            warnings.push(Warning::about(Kind::Minority, neighbours.me().as_str(), text));
        } else if !injected::is("hides-missing-nodes")
            && !injected::is("hides-minority")
            && !injected::is("hides-half")
        {
            let is_affected = |node: &&NodeId| {
                querier.freshness().absent_since(node).is_none_or(|since| since <= range.last)
            };

            for node in neighbours.dropped(&view, &unheard).iter().filter(is_affected).take(MISSING_NODES_MAX)
            {
                warnings.push(Warning::about(Kind::MissingNode, node.as_str(), missing_node_warning(node)));
            }
        }
        for clone in view.clones().iter().filter(|_| !injected::is("ignores-clones")) {
            let name = &clone.id;
            let text = format!("node `{name}` runs at two addresses; results may be missing recent entries");
            warnings.push(Warning::about(Kind::DuplicateNode, name.as_str(), text));
        }

        // A node that is in the view by now is either queried or reported as unreachable.
        unheard.retain(|member| view.peer(member).is_none());
        unheard.iter().for_each(|member| warnings.add_unreachable(member));

        // The readers may know less about the absent nodes than this one.
        let is_absence = |gap: &&Gap| matches!(gap.cause, Cause::AbsentNodes | Cause::UnknownMembers);
        warnings.add_gaps(spread.gaps.iter().filter(is_absence).cloned());

        let unconfirmed =
            collect_unconfirmed(querier, context, range, (&spread, deadline), &mut warnings).await;
        ClusterSnapshot {
            liveness: neighbours.liveness(),
            neighbours,
            view,
            spread,
            unconfirmed,
            warnings,
            is_reported: false,
            taken,
            stopped,
            unheard: unheard.len(),
            _standby: tasks,
        }
    }

    /// All warnings of a subquery whose shards have returned these.
    pub(super) fn warnings_with(&self, of_shards: Warnings) -> Warnings {
        let mut warnings = self.warnings.clone();
        warnings.merge(of_shards);
        if injected::is("keeps-silent") {
            return warnings;
        }

        self.spread.unreachable().for_each(|(node, _)| warnings.add_unreachable(node));
        self.stopped.iter().for_each(|node| warnings.remove_unreachable(node));
        self.mark_unavailable_ranges(&mut warnings);
        warnings
    }

    /// Whether a new snapshot may soon avoid some of these warnings.
    pub(super) fn is_outdated(&self, warnings: &Warnings) -> bool {
        self.liveness
            .as_ref()
            .is_some_and(|liveness| are_transient(warnings, Transitions::of(liveness), self.taken))
    }

    /// Adds the outcome of [`Self::warnings_with`] to the warnings of the query.
    pub(super) fn report(&mut self, warnings: Warnings, of_query: &mut Warnings) {
        for (node, why) in self.spread.unreachable().filter_map(|(node, why)| Some((node, why?))) {
            tracing::debug!(%node, why, "a node was unreachable");
        }

        self.is_reported = true;
        of_query.merge(warnings);
        // An earlier subquery may have had the same warning while other replicas were still available.
        self.mark_unavailable_ranges(of_query);
    }

    fn mark_unavailable_ranges(&self, warnings: &mut Warnings) {
        if !warnings.is_empty() && !self.spread.has_replica_of_each_range(self.unheard) {
            warnings.mark_ranges_unavailable();
        }
    }
}

/// An assigner that avoids the nodes that are known to be unresponsive or lagging.
fn assigner(neighbours: &dyn ClusterView, view: &View, gaps: Vec<Gap>) -> ShardAssigner {
    let me = neighbours.me();
    let mut spread = ShardAssigner::new(me.clone(), view, neighbours.replication_factor());
    spread.gaps = gaps;

    let Some(liveness) = neighbours.liveness() else { return spread };
    for peer in view.peers().values().filter(|peer| peer.live && peer.id != me) {
        if liveness.is_silent(peer.address) && peer.profile.state != State::Left {
            spread.handle_failure(&peer.id, &TokenRangeSet::of([]), "the node is unresponsive");
        } else if liveness.is_spared(peer) {
            spread.pass_over(&peer.id, &TokenRangeSet::all());
        }
    }
    spread
}

/// Collects the pushes that the assigned replicas may be missing, and adds any warnings from doing so.
pub(super) async fn collect_unconfirmed(
    querier: &Querier,
    context: &QueryContext,
    range: TimeRange,
    (spread, deadline): (&ShardAssigner, Instant),
    warnings: &mut Warnings,
) -> Arc<[Unconfirmed]> {
    let found = querier
        .freshness()
        .collect_unconfirmed(&context.tenants, range, Readers::All(spread), deadline)
        .await;
    let (unconfirmed, found) = found.unwrap_or_default();

    warnings.merge(found);
    unconfirmed.into()
}
