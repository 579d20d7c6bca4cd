//! Runs one shard of a query on one node, which may be the local node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::budget::{self, Busy};
use grapevine_cluster::failures::liveness::Liveness;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{CallError, Method, RefusalCode};
use grapevine_macros::compile_once;
use grapevine_storage::index::TimeRange;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::Querier;
use crate::read_repair::{Readers, UNCONFIRMED_MAX, UNCONFIRMED_USUAL, UnconfirmedItem};
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::warnings::Warnings;
use crate::subquery::wire::{Frame, Message};
use crate::subquery::{Subquery, SubqueryContext, Taken, client, failure};

/// A node that takes longer than this is logged as slow.
const SLOW: Duration = Duration::from_secs(1);

/// Why a shard has no result.
pub(crate) enum ShardError {
    /// The query would fail on every node.
    Query(QueryError),
    /// This node failed.
    Reader(String),
    /// This node is too busy, and has already reported the data that only it holds.
    Busy(String),
}

impl From<QueryError> for ShardError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Unlearnt(why) => ShardError::Busy(why),
            error if error.is_of_one_node() => ShardError::Reader(error.to_string()),
            error => ShardError::Query(error),
        }
    }
}

impl From<CallError> for ShardError {
    /// The deadline applies to the whole query, so once it has passed, no other replica is tried.
    fn from(error: CallError) -> Self {
        let refused = match &error {
            CallError::DeadlinePassed { .. } => Some(RefusalCode::DeadlinePassed),
            CallError::Refused { refusal, .. } => Some(refusal.code),
            _ => None,
        };
        match refused {
            Some(RefusalCode::DeadlinePassed) => ShardError::Query(QueryError::TimedOut),
            Some(RefusalCode::Busy) => ShardError::Busy(error.to_string()),
            _ => ShardError::Reader(error.to_string()),
        }
    }
}

/// The outcome of running a shard on a node.
pub(crate) struct ShardResult<F> {
    pub(crate) node: NodeId,
    pub(crate) share: TokenRangeSet,
    pub(crate) was_pressed: bool,
    pub(crate) outcome: Result<(F, QueryDiagnostics), ShardError>,
}

/// A client for the node that runs a shard.
pub(crate) struct ShardReader {
    pub(crate) node: NodeId,
    /// `None` for the local node.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) peers: Peers,
    pub(crate) liveness: Option<Arc<Liveness>>,
    pub(crate) deadline: Instant,
    /// The node is busy, but no other replicas cover the shard, so it must respond with the data that it has.
    pub(crate) is_pressed: bool,
}

impl ShardReader {
    pub(crate) async fn read<Q: Subquery>(
        self,
        querier: &Querier,
        subquery: &Q,
        mut context: SubqueryContext,
        receiving: &Semaphore,
    ) -> ShardResult<Q::Found> {
        let warnings = self.narrow(querier, subquery.range(), &mut context).await;
        let began = Instant::now();
        let mut outcome = match self.address {
            None => read_here(querier, subquery, &context, self.deadline).await,
            Some(address) => {
                let call = self.call(querier, address, subquery, &context, receiving);
                match &self.liveness {
                    Some(liveness) => liveness
                        .while_alive(address, call)
                        .await
                        .unwrap_or_else(|why| Err(ShardError::Reader(why))),
                    None => call.await,
                }
            }
        };
        if began.elapsed() >= SLOW {
            tracing::debug!(node = %self.node, took = ?began.elapsed(), pushes = pushes(&context), "a subquery was slow");
        }
        if let Ok((_, diagnostics)) = &mut outcome {
            diagnostics.warnings.merge(warnings);
            diagnostics.warnings.attribute_to(&self.node);
        }
        ShardResult { node: self.node, share: context.share, was_pressed: self.is_pressed, outcome }
    }

    /// Narrows the unconfirmed pushes to those of this replica. Nodes first list what any replica may be missing. If
    /// that list is long, it is collected again for this replica alone, which would otherwise mistake another
    /// replica's backlog for its own. Returns warnings about data that may be missing.
    #[compile_once]
    async fn narrow(&self, querier: &Querier, range: TimeRange, context: &mut SubqueryContext) -> Warnings {
        if self.is_pressed {
            context.unconfirmed = Arc::default();
        }
        let mut warnings = Warnings::default();
        if pushes(context) > UNCONFIRMED_USUAL {
            let reader = Readers::One(self.node.clone(), context.share.clone());
            let found = querier
                .freshness()
                .collect_unconfirmed(&context.query.tenants, range, reader, self.deadline)
                .await;
            if let Some((unconfirmed, found)) = found {
                context.unconfirmed = unconfirmed.into();
                warnings = found;
            }
        }
        if context.unconfirmed.len() > UNCONFIRMED_MAX {
            context.unconfirmed = context.unconfirmed[..UNCONFIRMED_MAX].into();
            warnings.add_replication_lag(
                "too many pushes are not fully replicated yet; results may be missing recent entries",
            );
        }
        warnings
    }

    async fn call<Q: Subquery>(
        &self,
        querier: &Querier,
        address: SocketAddr,
        subquery: &Q,
        context: &SubqueryContext,
        receiving: &Semaphore,
    ) -> Result<(Q::Found, QueryDiagnostics), ShardError> {
        let body = encode(&Message::new(context, subquery.wire()))
            .map_err(|error| ShardError::Reader(error.to_string()))?;

        self.exchange(querier, address, (Q::METHOD, body), subquery, context, receiving).await
    }

    /// Sends an encoded subquery with the querier's view and restriction, and receives its result.
    pub(crate) async fn exchange<Q: Subquery>(
        &self,
        querier: &Querier,
        address: SocketAddr,
        (method, body): (Method, Bytes),
        subquery: &Q,
        context: &SubqueryContext,
        receiving: &Semaphore,
    ) -> Result<(Q::Found, QueryDiagnostics), ShardError> {
        let request = querier.restrict_request(&context.query.tenants, method, body).and_then(client::wrap);
        let (method, body) = request.map_err(|error| ShardError::Reader(error.to_string()))?;
        let call = self.peers.stream(address, method, body, self.deadline).await;
        let mut call = call.map_err(ShardError::from)?;
        let mut found = subquery.nothing(&context.query);
        let mut diagnostics = None;
        let mut kinds = None;
        let mut place = None;
        let mut items = 0;
        while let Some(bytes) = call.next().await.map_err(ShardError::from)? {
            match open::<Q>(&bytes)? {
                Frame::Diagnostics(sent) => kinds = diagnostics.replace(sent),
                Frame::Failed { status, text } => {
                    if let Some(account) = budget::current().filter(|_| status == Busy::STATUS) {
                        account.on_busy_peer();
                    }
                    let next = call.next().await.ok().flatten();
                    return Err(failure::received(status, text, next.as_deref()).into());
                }
                Frame::Item(item) => {
                    items += 1;
                    if items > 1 && place.is_none() {
                        place = receiving.acquire().await.ok();
                    }
                    match subquery.take(item, &mut found)? {
                        Taken::More => {}
                        Taken::Enough => break,
                        Taken::Unfit(why) => return Err(ShardError::Reader(why)),
                    }
                }
            }
        }
        let diagnostics = diagnostics
            .ok_or_else(|| ShardError::Reader("the subquery response has no statistics".into()))?;
        Ok((found, QueryDiagnostics::received(kinds, diagnostics)))
    }
}

/// The number of pushes that the shard's replica may be missing.
fn pushes(context: &SubqueryContext) -> usize {
    let items = context.unconfirmed.iter().map(|one| one.item);
    items
        .filter(|item| matches!(item, UnconfirmedItem::Push(_) | UnconfirmedItem::Beyond(_)))
        .collect::<BTreeSet<_>>()
        .len()
}

fn open<Q: Subquery>(bytes: &Bytes) -> Result<Frame<Q::Item>, ShardError> {
    decode(bytes).map_err(|error| ShardError::Reader(error.to_string()))
}

/// Runs a shard on the local node, after read repair.
async fn read_here<Q: Subquery>(
    querier: &Querier,
    subquery: &Q,
    context: &SubqueryContext,
    deadline: Instant,
) -> Result<(Q::Found, QueryDiagnostics), ShardError> {
    let mut diagnostics = QueryDiagnostics::default();
    let found = querier.read_shard(subquery, context, deadline, &mut diagnostics).await?;
    Ok((found, diagnostics))
}
