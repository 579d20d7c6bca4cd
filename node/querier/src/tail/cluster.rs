//! Live tail across the cluster.
//!
//! The tail subscribes to every live node. Each node applies the query's pipeline to the entries that it
//! ingests and sends the matches. An acknowledged push has reached several replicas, so the failure of one
//! loses nothing and needs no failover. Duplicates are removed by entry ID. Entries that a replica receives
//! late, through anti-entropy or read repair, are not sent. The tail warns while a node is unreachable, unless
//! that node was stopped cleanly. In a tail with positions, each node first sends what arrived after its cursor.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_base::policy::selects_audit;
use grapevine_base::runtime::exec::lock;
use grapevine_ingest::ingester::subscribers::{Dropped, TooMany};
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::pipeline::Options;
use grapevine_macros::compile_once;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::dedup::SentLines;
use super::gaps::Gaps;
use super::peers::{PeerTail, PeerTails};
use super::position::{Cursors, Position, Start};
use super::sites::SiteTail;
use super::source::LocalTail;
use super::wire::Batch;
pub use super::wire::{TailRequest, TailResponse};
use crate::Querier;
use crate::response::error::QueryError;
use crate::response::result::LogLine;
use crate::response::warnings::Warning;
use crate::view::site_label::SiteLabel;

/// How long a new tail waits for the other nodes to confirm their subscriptions.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a tail on a node that has just started waits for it to find the other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of queued batches of one tail. Further entries wait at their source, which eventually drops
/// them.
const QUEUED_BATCHES_MAX: usize = 2;

/// New lines of a live tail, and dropped entries.
#[derive(Debug, Default)]
pub struct TailEvent {
    pub lines: Vec<LogLine>,
    pub dropped: Dropped,
}

/// Merges the tail entries of all nodes and sites. Dropping it unsubscribes everywhere.
#[derive(Debug)]
pub struct TailSubscription {
    incoming: mpsc::Receiver<Batch>,
    sent_lines: SentLines,
    gaps: Arc<Mutex<Gaps>>,
    /// `None` for a tail without positions.
    cursors: Option<Arc<Mutex<Cursors>>>,
    /// When its first connection began.
    began: i64,
    /// The subscriptions, which end when this is dropped.
    tasks: JoinSet<()>,
}

impl TailSubscription {
    /// Returns the next lines that have not been sent yet, or `None` when the node shuts down. It is cancel safe.
    pub async fn next(&mut self) -> Option<TailEvent> {
        loop {
            let Batch { mut lines, mut dropped, is_deduplicated, node, cursor, has_gap, .. } =
                self.incoming.recv().await?;
            lines.retain(|(id, _)| is_deduplicated || self.sent_lines.is_new(*id));
            dropped.listed.retain(|missed| self.sent_lines.is_newly_missed(missed));

            if let Some(mut cursors) = self.cursors.as_deref().map(lock) {
                cursors.set_generation(self.sent_lines.generation());
                cursor.into_iter().for_each(|cursor| cursors.set(&node, cursor));
            }
            if has_gap {
                lock(&self.gaps).on_backlog_gap(&node);
            }
            if !lines.is_empty() || !dropped.is_empty() {
                return Some(TailEvent { lines: lines.into_iter().map(|(_, line)| line).collect(), dropped });
            }
        }
    }

    /// The position after the lines that were returned, if the tail has positions.
    pub fn position(&self, now: i64) -> Option<Position> {
        let cursors = lock(self.cursors.as_deref()?).all();

        Some(Position { began: self.began, time: now, cursors })
    }

    /// Whether the next warnings say that the tail could not resume from its position.
    pub fn has_failed_to_resume(&self) -> bool {
        lock(&self.gaps).has_failed_to_resume()
    }

    /// Takes the warnings about gaps since the last call.
    pub fn take_warnings(&self) -> Vec<Warning> {
        lock(&self.gaps).take_warnings()
    }
}

impl Querier {
    /// Subscribes to the new lines that match a query. With a `start`, the tail has positions.
    ///
    /// # Errors
    /// A matcher or a stage does not compile. The inner error means that the tenant has too many live tails.
    #[compile_once]
    pub async fn follow(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: Options,
        most: usize,
        start: Option<&Start>,
    ) -> Result<Result<TailSubscription, TooMany>, QueryError> {
        let audit = self.for_audit(std::slice::from_ref(tenant)).filter(|_| selects_audit(&log.selector));
        let (querier, tenant) = match &audit {
            Some(querier) => (querier, AUDIT_TENANT.into()),
            None => (self, tenant.clone()),
        };

        match querier.local_tail(&tenant, log, options.clone(), most)? {
            Ok(here) => Ok(Ok(querier.subscribe(&tenant, log, &options, here, start).await?)),
            Err(many) => Ok(Err(many)),
        }
    }

    async fn subscribe(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: &Options,
        mut here: LocalTail,
        start: Option<&Start>,
    ) -> Result<TailSubscription, QueryError> {
        let sites = self.targets(std::slice::from_ref(tenant), std::slice::from_ref(&log.selector))?;
        let (sender, incoming) = mpsc::channel(QUEUED_BATCHES_MAX);
        let mut tail = self.new_tail(incoming, start, !sites.is_empty());
        self.start_here(&mut here, &tail).await;

        let mut confirmations = Vec::new();
        let mut confirmation = || {
            let (ready, confirmed) = oneshot::channel();
            confirmations.push(confirmed);
            ready
        };
        let shared_log = Arc::new(log.clone());
        for target in sites {
            let (exec, label) = (self.env.exec.clone(), SiteLabel::after(&log.stages));
            let site = SiteTail {
                target,
                log: shared_log.clone(),
                options: options.clone(),
                label,
                exec,
                memory: self.tail_memory(),
                sender: sender.downgrade(),
                gaps: tail.gaps.clone(),
            };
            tail.tasks.spawn(site.run(confirmation()));
        }
        if let Some(neighbours) = self.neighbours.get().cloned() {
            let peers = PeerTails::new(PeerTail {
                querier: Arc::new(self.clone()),
                neighbours,
                request: TailRequest::new(tenant, log, options),
                sender,
                gaps: tail.gaps.clone(),
                cursors: tail.cursors.clone(),
            });
            peers.review_stopped_nodes().await;
            tail.tasks.spawn(peers.run(here, confirmation()));
        } else {
            tail.tasks.spawn(here.forward(String::new(), sender));
        }
        let _ = timeout(READY_TIMEOUT, join_all(confirmations)).await;

        self.freshness().await_start(Instant::now() + START_TIMEOUT).await;
        lock(&tail.gaps).on_begun();
        Ok(tail)
    }

    fn new_tail(
        &self,
        incoming: mpsc::Receiver<Batch>,
        start: Option<&Start>,
        has_sites: bool,
    ) -> TailSubscription {
        let (began, gaps) = match start {
            Some(Start::At(position)) => (position.began, Gaps::resuming(position, has_sites)),
            _ => (self.env.clock.now(), Gaps::default()),
        };

        TailSubscription {
            incoming,
            sent_lines: SentLines::new(self.ingester.followers().memory.ids.clone()),
            gaps: Arc::new(Mutex::new(gaps)),
            cursors: start.map(|start| Arc::new(Mutex::new(Cursors::new(start)))),
            began,
            tasks: JoinSet::new(),
        }
    }

    /// Starts the local part of a tail with positions at this node's cursor.
    async fn start_here(&self, here: &mut LocalTail, tail: &TailSubscription) {
        let Some(cursors) = &tail.cursors else { return };
        let me: String = self.neighbours.get().map(|cluster| cluster.me().to_string()).unwrap_or_default();

        let from = lock(cursors).resumable(&me);
        let subscribed = here.start_from(self, from).await;
        if !subscribed.has_resumed {
            lock(cursors).set(&me, subscribed.latest);
            lock(&tail.gaps).on_not_resumed(&me);
        }
        lock(&tail.gaps).settle(&me);
    }
}
