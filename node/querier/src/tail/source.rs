//! Applies a tail's query to the pushes of this node: first to those that the tail has missed, and then to new ones.

use std::collections::VecDeque;
use std::sync::Arc;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::subscribers::{Arrival, Subscription, TooMany};
use grapevine_ingest::ingester::tail::backlog::Backlog;
use grapevine_ingest::ingester::tail::cursor::Cursor;
use grapevine_ingest::ingester::tail::memory::Pool;
use grapevine_ingest::ingester::tail::window::{Lease, TailStart};
use grapevine_ingest::push::batch::PushStream;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::pipeline::Options;
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::StreamId;
use tokio::sync::mpsc;

use super::filter::{Progress, TailFilter};
use super::wire::{Batch, Subscribed};
use crate::Querier;
use crate::response::error::QueryError;

/// The maximum size of a batch, apart from its last line. A small node has smaller ones.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// Tails the entries of a shard that this node receives.
pub(super) struct LocalTail {
    tenant: Arc<str>,
    filter: TailFilter,
    visible: StreamFilter,
    subscription: Subscription,
    pub(super) share: TokenRangeSet,
    exec: Exec,
    deletes: Arc<Deletes>,
    memory: Arc<Pool>,
    /// For a tail with positions, its lease and the last push before the live ones.
    positioned: Option<(Lease, Cursor)>,
    backlog: Option<Backlog>,
    /// The pushes that are being processed, and how far the first one is.
    arrivals: VecDeque<Arrival>,
    progress: Progress,
    /// Whether `arrivals` are from the backlog.
    is_catching_up: bool,
}

impl Querier {
    /// Subscribes to the entries that this node receives.
    pub(super) fn local_tail(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: Options,
        most: usize,
    ) -> Result<Result<LocalTail, TooMany>, QueryError> {
        let filter = TailFilter::new(log, options, self.view.clone())?;
        let subscribed = self.ingester.followers().subscribe(tenant, filter.matchers.clone(), most);

        Ok(subscribed.map(|subscription| LocalTail {
            tenant: tenant.clone(),
            filter,
            visible: self.visible(tenant),
            subscription: subscription.restricted(self.visible(tenant)),
            share: TokenRangeSet::all(),
            exec: self.env.exec.clone(),
            deletes: self.deletes.clone(),
            memory: self.tail_memory(),
            positioned: None,
            backlog: None,
            arrivals: VecDeque::new(),
            progress: Progress::default(),
            is_catching_up: false,
        }))
    }

    /// The memory for the lines of all tails.
    pub fn tail_memory(&self) -> Arc<Pool> {
        self.ingester.followers().memory.lines.clone()
    }
}

impl LocalTail {
    /// Makes the batches have cursors. They start after `from`, if the node still has those pushes.
    pub(super) async fn start_from(&mut self, querier: &Querier, from: Option<Cursor>) -> Subscribed {
        let TailStart { lease, latest, backlog } = querier.ingester.start_tail(from).await;
        let subscribed = Subscribed { latest, has_resumed: backlog.is_some() };

        (self.positioned, self.backlog) = (Some((lease, latest)), backlog);
        subscribed
    }

    /// Returns the next matches, which may be none, or `None` when the node shuts down.
    pub(super) async fn next(&mut self) -> Option<Batch> {
        let mut has_gap = false;
        while self.arrivals.is_empty() {
            self.is_catching_up = self.backlog.is_some();
            match self.backlog.take() {
                Some(backlog) => has_gap |= self.read_backlog(backlog).await,
                None => self.receive().await?,
            }
        }

        let mut batch = self.next_batch().charged(&self.memory);
        let mut dropped = self.subscription.take_dropped();
        let listed = std::mem::take(&mut dropped.listed).into_iter().filter(|missed| {
            self.share.holds(StreamId::of(&self.tenant, &missed.labels))
                && self.visible.allows(&missed.labels)
        });
        dropped.listed = listed.collect();
        dropped.listed.iter_mut().for_each(|missed| missed.labels = self.filter.view.labels(&missed.labels));

        batch.dropped.merge(dropped);
        batch.has_gap = has_gap;
        // Pushes without a match must not keep the thread from other tasks.
        tokio::task::yield_now().await;
        Some(batch)
    }

    /// Reads some missed pushes. Returns whether the backlog has ended with a gap.
    async fn read_backlog(&mut self, mut backlog: Backlog) -> bool {
        let tenant = self.tenant.clone();
        let read = move || (backlog.read(&tenant), backlog);
        let (pushes, backlog) = self.exec.run(Lane::Disk, read).await;
        self.arrivals.extend(pushes.into_iter().map(|(cursor, push)| self.subscription.admit(push, cursor)));

        if !backlog.is_done() {
            self.backlog = Some(backlog);
            return false;
        }
        let cursor = self.positioned.as_ref().map(|(_, latest)| *latest);
        self.arrivals.push_back(Arrival { push: None, cursor });
        backlog.has_gap()
    }

    async fn receive(&mut self) -> Option<()> {
        let mut arrival = self.subscription.next().await?;

        match self.positioned.as_ref().zip(arrival.cursor) {
            // The backlog or the client's history has had this push.
            Some(((_, start), cursor)) if cursor.sequence <= start.sequence => {
                arrival = Arrival { push: None, cursor: None };
            }
            Some(_) => {}
            None => arrival.cursor = None,
        }
        self.arrivals.push_back(arrival);
        Some(())
    }

    /// Processes a part of the first push.
    fn next_batch(&mut self) -> Batch {
        let mut batch = Batch::default();

        if let Some(push) = self.arrivals.front().and_then(|arrival| arrival.push.as_ref()) {
            let deletions = match self.is_catching_up {
                true => self.deletes.overlapping(&self.tenant, TimeRange { first: i64::MIN, last: i64::MAX }),
                false => Vec::new(),
            };
            let is_wanted =
                |stream: &PushStream| self.share.holds(stream.id()) && self.visible.allows(stream.labels());
            let bytes_max: usize = BATCH_BYTES_MAX.min(self.memory.limit() / 128);

            batch.lines =
                self.filter.next_lines(&push.batch, &mut self.progress, is_wanted, &deletions, bytes_max);
            if !self.progress.is_at_end_of(&push.batch) {
                return batch;
            }
        }

        self.progress = Progress::default();
        batch.cursor = self.arrivals.pop_front().and_then(|arrival| arrival.cursor);
        batch
    }

    /// Sends the batches as those of `node`, until the client disconnects or the node shuts down.
    pub(super) async fn forward(mut self, node: String, sender: mpsc::Sender<Batch>) {
        while let Some(batch) = self.next().await {
            if !batch.is_empty() && sender.send(Batch { node: node.clone(), ..batch }).await.is_err() {
                return;
            }
        }
    }
}
