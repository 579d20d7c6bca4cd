//! Shares the scan of a large stream among its replicas.
//!
//! The replica that runs a subquery selects the scan tasks, and delegates some of them to other replicas, the *helpers*.
//!
//! **Invariant:** each task counts exactly once. A helper's result is used only if it is complete and has no warning.
//! Otherwise it is discarded, and its tasks are scanned locally.

mod assignment;
pub(crate) mod named_task;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grapevine_cluster::rpc::capabilities::is_earlier_release;
use grapevine_cluster::rpc::message::encode;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::{NodeId, TokenRange};
use grapevine_logql::formats::are_used_by;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use self::assignment::{Assignment, assign, large_streams, text_bytes};
use self::named_task::{NamedTask, ScanRequest};
use crate::columns::tables::{Batch, TableJob, read_tables};
use crate::frontend::cluster_view::ClusterView;
use crate::frontend::shard_reader::ShardReader;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::response::warnings::Warnings;
use crate::scan::executor::{Job, drive, uses_bloom_filters};
use crate::scan::scan_task::ScanTask;
use crate::select::batches::BatchCursor;
use crate::subquery::wire::Message;
use crate::subquery::{Subquery, SubqueryContext};
use crate::{Querier, QueryContext};

/// Less text than this is scanned locally, because a call would save little time.
pub(crate) const SHARED_BYTES_MIN: injected::Limit<u64> =
    injected::Limit { real: 32 << 20, simulated: 1 << 10 };
/// The maximum number of tasks in a shared round, which limits the size of a request.
const ROUND_TASKS_MAX: usize = 16_384;
/// A round of a log query covers at most this multiple of all earlier rounds.
const ROUND_GROWTH: u64 = 3;
/// After its own part, a replica waits for helpers twice as long as that took, plus the timeout divided by this.
const TIMEOUT_DIVISOR: u32 = 32;

/// Adds the result of a helper to the local result.
type Merge<'a, F> = dyn FnMut(F) -> Result<(), QueryError> + Send + 'a;

/// The scan of one subquery.
pub(crate) struct SharedScan<'a, Q, J: Job> {
    querier: &'a Querier,
    subquery: &'a Q,
    context: &'a SubqueryContext,
    job: &'a Arc<J>,
    workers: Vec<J::Local>,
    /// The line limit of a log query.
    limit: Option<u64>,
    /// The text of the completed tasks, including those that Bloom filters excluded.
    covered_bytes: u64,
    helped: BTreeMap<NodeId, Stats>,
    /// The helpers that are not called again.
    failed: BTreeSet<NodeId>,
}

impl<'a, Q: Subquery, J: Job> SharedScan<'a, Q, J> {
    pub(crate) fn new(
        querier: &'a Querier,
        (subquery, context): (&'a Q, &'a SubqueryContext),
        job: &'a Arc<J>,
        workers: Vec<J::Local>,
        limit: Option<u64>,
    ) -> Self {
        let (helped, failed) = (BTreeMap::new(), BTreeSet::new());
        SharedScan { querier, subquery, context, job, workers, limit, covered_bytes: 0, helped, failed }
    }

    /// Reads the tables of a batch on this node, and returns the tasks that are left.
    pub(crate) async fn read_tables(&mut self, batch: Batch) -> Result<Vec<ScanTask>, QueryError>
    where
        J: TableJob,
    {
        let (querier, workers) = (self.querier, std::mem::take(&mut self.workers));
        let (tasks, workers) =
            read_tables(&querier.env.exec, &querier.packs, self.job, batch, workers).await?;

        self.workers = workers;
        Ok(tasks)
    }

    /// Scans tasks on this node.
    pub(crate) async fn run_locally(
        &mut self,
        tasks: Vec<ScanTask>,
        warnings: &mut Warnings,
    ) -> Result<(), QueryError> {
        let (querier, workers) = (self.querier, std::mem::take(&mut self.workers));
        self.workers = drive(&querier.env.exec, &querier.packs, self.job, tasks, workers, warnings).await?;
        Ok(())
    }

    /// Scans the tasks that `cursor` returned last, with helpers where that saves time.
    pub(crate) async fn run(
        &mut self,
        tasks: Vec<ScanTask>,
        cursor: &BatchCursor<'_>,
        warnings: &mut Warnings,
        merge: &mut Merge<'_, Q::Found>,
    ) -> Result<(), QueryError> {
        let querier = self.querier;
        let cluster = match querier.neighbours.get() {
            Some(cluster) if self.job.reads_text() => &**cluster,
            _ => return self.run_locally(tasks, warnings).await,
        };
        let bytes_min = querier.shared_bytes_min.load(Ordering::Relaxed);
        let large = large_streams(&tasks, bytes_min, cursor);
        if large.is_empty() || cluster.replication_factor() < 2 || cluster.view().peers().len() < 2 {
            self.covered_bytes += text_bytes(&tasks);
            return self.run_locally(tasks, warnings).await;
        }
        let mut tasks = VecDeque::from(tasks);
        while tasks.front().is_some_and(|next| !self.job.is_done_before(next)) {
            let (count, is_shared) = self.next_round(tasks.make_contiguous(), bytes_min);
            let mut round: Vec<ScanTask> = tasks.drain(..count).collect();
            self.covered_bytes += text_bytes(&round);
            if is_shared {
                let assignments =
                    assign(cluster, &large, &self.failed, querier.packs.is_remote(), bytes_min, &mut round);
                round = self.run_with_helpers(cluster, round, assignments, warnings, merge).await?;
            }
            self.run_locally(round, warnings).await?;
        }
        Ok(())
    }

    /// Returns the number of tasks to scan next, and whether to share them. If a line limit or Bloom filters may save most
    /// of the work, a local first round shows how much is left.
    fn next_round(&mut self, tasks: &[ScanTask], bytes_min: u64) -> (usize, bool) {
        let mut stats = Stats::default();
        self.workers.iter_mut().for_each(|worker| stats.merge(&J::scanner(worker).stats));
        self.helped.values().for_each(|helped| stats.merge(helped));
        let count_for = |bytes: u64| {
            let mut sum = 0;
            let last = tasks.chunks(1).position(|task| {
                sum += text_bytes(task);
                sum >= bytes
            });
            last.map_or(tasks.len(), |last| last + 1).min(ROUND_TASKS_MAX)
        };
        let sample_bytes = bytes_min.div_ceil(2);
        if self.covered_bytes < sample_bytes && (self.limit.is_some() || uses_bloom_filters(&**self.job)) {
            return (count_for(sample_bytes), false);
        }
        let scanned_part = 1.0 - stats.chunks_skipped as f64 / stats.chunks.max(1) as f64;
        let is_large = |tasks: &[ScanTask]| text_bytes(tasks) as f64 * scanned_part >= bytes_min as f64;
        let missing_lines = self.limit.map(|limit| limit.saturating_sub(stats.lines_passed));
        if missing_lines == Some(0) || !is_large(tasks) {
            return (tasks.len(), false);
        }
        // A round ends where the limit is expected, because helpers do not know each other's lines.
        let count = count_for(missing_lines.map_or(u64::MAX, |missing| {
            let expected = self.covered_bytes.saturating_mul(missing).checked_div(stats.lines_passed);
            expected.unwrap_or(u64::MAX).min(self.covered_bytes * ROUND_GROWTH).max(sample_bytes)
        }));
        (count, is_large(&tasks[..count]))
    }

    /// Scans `own` while the helpers scan their tasks. Returns the tasks that no helper completed, in scan order.
    async fn run_with_helpers(
        &mut self,
        cluster: &dyn ClusterView,
        own: Vec<ScanTask>,
        mut assignments: BTreeMap<NodeId, Assignment>,
        warnings: &mut Warnings,
        merge: &mut Merge<'_, Q::Found>,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let (began, mut calls, mut responses) = (Instant::now(), FuturesUnordered::new(), Vec::new());
        let (querier, subquery, context) = (self.querier, self.subquery, self.context);
        for (node, assignment) in &assignments {
            calls.push(call(querier, cluster, (subquery, context), node.clone(), assignment));
        }
        {
            let mut local = pin!(self.run_locally(own, warnings));
            loop {
                tokio::select! {
                    biased;
                    Some(response) = calls.next() => responses.extend(response),
                    done = &mut local => break done?,
                }
            }
        }
        let deadline = Instant::now() + began.elapsed() * 2 + context.query.timeout / TIMEOUT_DIVISOR;
        while let Ok(Some(response)) = timeout_at(deadline, calls.next()).await {
            responses.extend(response);
        }
        drop(calls);
        for (node, found, stats) in responses {
            if !injected::is("scans-shared-chunks-twice") {
                assignments.remove(&node);
            }
            self.helped.entry(node).or_default().merge(&stats);
            merge(found)?;
        }
        let mut remaining = BTreeMap::new();
        for (node, assignment) in assignments {
            tracing::debug!(%node, "a replica did not scan its part of a large stream; scanning it locally");
            self.failed.insert(node);
            remaining.extend(assignment.tasks);
        }
        Ok(remaining.into_values().collect())
    }

    /// Adds the statistics of the helpers, and returns the local workers.
    pub(crate) fn finish(self, diagnostics: &mut QueryDiagnostics) -> Vec<J::Local> {
        self.helped.values().for_each(|stats| diagnostics.stats.merge(stats));
        if self.context.query.explain {
            diagnostics.explain.extend(self.helped.iter().map(|(node, stats)| {
                format!("chunk sections delegated to replica `{node}`: {}", stats.chunks)
            }));
            diagnostics.explain.extend(self.failed.iter().map(|node| {
                format!("replica `{node}` did not complete its part, which was scanned locally")
            }));
        }
        self.workers
    }
}

/// Runs a subquery on a helper's tasks. Returns `None` after any failure.
async fn call<Q: Subquery>(
    querier: &Querier,
    cluster: &dyn ClusterView,
    (subquery, context): (&Q, &SubqueryContext),
    node: NodeId,
    assignment: &Assignment,
) -> Option<(NodeId, Q::Found, Stats)> {
    // The previous release gives some lines other fields, and a stream must not mix them.
    let is_older = cluster.view().peer(&node).is_some_and(|peer| is_earlier_release(&peer.profile.build));
    if is_older && subquery.log().is_some_and(|log| are_used_by(&log.stages)) {
        return None;
    }

    let context = SubqueryContext {
        query: Arc::new(QueryContext { explain: false, ..(*context.query).clone() }),
        share: TokenRangeSet::of(
            assignment.tokens.iter().map(|token| TokenRange { first: *token, last: *token }),
        ),
        now: context.now,
        unconfirmed: Arc::default(),
    };
    let request = ScanRequest {
        tasks: assignment.tasks.values().map(NamedTask::of).collect::<Option<_>>()?,
        method: (Q::METHOD.id, Q::METHOD.version),
        body: encode(&Message::new(&context, subquery.wire())).ok()?.into(),
    };
    let request = (methods::SCAN_CHUNKS, encode(&request).ok()?);
    let (address, receiving) = (assignment.address, Semaphore::new(1));
    let reader = ShardReader {
        node: node.clone(),
        address: Some(address),
        peers: cluster.peers(),
        liveness: cluster.liveness(),
        deadline: Instant::now() + context.query.timeout,
        is_pressed: false,
    };
    let response = Box::pin(reader.exchange(querier, address, request, subquery, &context, &receiving));
    let response = match &reader.liveness {
        Some(liveness) => liveness.while_alive(address, response).await.ok()?,
        None => response.await,
    };
    let (found, diagnostics) = response.ok()?;
    diagnostics.warnings.is_empty().then_some((node, found, diagnostics.stats))
}
