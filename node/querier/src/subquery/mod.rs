//! Subqueries: the part of a query that one node executes for one shard of the ring.
//!
//! Each kind of subquery defines how a node executes it, how its result is split into messages, and how the
//! results of several shards are merged. A single node executes the same subqueries locally.

pub(crate) mod client;
pub mod completeness;
pub(crate) mod failure;
mod retry_damaged;
pub mod selectors;
pub(crate) mod site;
pub mod wire;

use std::future::Future;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::rpc::Method;
use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Day, TimeRange};
use tokio::time::Instant;

use self::completeness::index_gaps;
use super::Querier;
use super::gaps::{Cause, Days, Gap, Scope};
use super::read_repair::Unconfirmed;
use super::request::context::QueryContext;
use super::response::diagnostics::QueryDiagnostics;
use super::response::error::QueryError;

/// The approximate memory size of one result item, in bytes.
pub const ITEM_BYTES: usize = 1 << 20;

/// The context of a subquery: its tenants, shard and time.
#[derive(Clone, Debug)]
pub struct SubqueryContext {
    /// The tenants and limits.
    pub query: Arc<QueryContext>,
    /// The token ranges to read.
    pub share: TokenRangeSet,
    /// The current time for pipeline stages, in nanoseconds. It is the same on all nodes.
    pub now: i64,
    /// The data that the replica may be missing.
    pub unconfirmed: Arc<[Unconfirmed]>,
}

/// The outcome of adding an item to a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The item was added, and more may follow.
    More,
    /// No further item can change the result.
    Enough,
    /// The item does not fit the subquery, for the given reason.
    Unfit(String),
}

/// A kind of subquery.
pub trait Subquery: Clone + Send + Sync + 'static {
    /// The RPC method that runs it on another node.
    const METHOD: Method;

    /// Whether [`Self::merge_overlapping`] counts data once that both results have.
    const MAY_OVERLAP: bool = false;

    /// The wire format of the subquery.
    type Wire: Encode + Decode<()> + Send;
    /// The result.
    type Found: Send + 'static;
    /// The wire format of part of the result.
    type Item: Encode + Decode<()> + Send + 'static;

    /// Converts the subquery to its wire format.
    fn wire(&self) -> Self::Wire;

    /// The time range that it reads.
    fn range(&self) -> TimeRange;

    /// Its selector and pipeline, if it has a pipeline.
    fn log(&self) -> Option<LogExpr> {
        None
    }

    /// The same subquery with another [`Self::log`]. Their results can be merged.
    fn with_log(&self, _log: LogExpr) -> Result<Self, QueryError> {
        Ok(self.clone())
    }

    /// Returns an empty result.
    fn nothing(&self, context: &QueryContext) -> Self::Found;

    /// Executes the subquery on the local data.
    fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> impl Future<Output = Result<Self::Found, QueryError>> + Send;

    /// Splits a result into items of about [`ITEM_BYTES`].
    fn items(found: Self::Found) -> impl Iterator<Item = Self::Item> + Send;

    /// Adds an item of another node's response to a result.
    ///
    /// # Errors
    /// The result exceeds a query limit.
    fn take(&self, item: Self::Item, into: &mut Self::Found) -> Result<Taken, QueryError>;

    /// Merges the result of another shard.
    ///
    /// # Errors
    /// As [`Self::take`].
    fn merge(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError>;

    /// Merges another node's result for token ranges that have been read already.
    fn merge_overlapping(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        self.merge(part, into)
    }
}

impl SubqueryContext {
    fn scope(&self, time: TimeRange) -> Scope<'_> {
        Scope { tenants: Some(&self.query.tenants), time, ranges: self.share.clone() }
    }
}

impl Querier {
    /// Runs read repair for a shard, and then executes a subquery on the local data.
    pub(crate) async fn read_shard<Q: Subquery>(
        &self,
        subquery: &Q,
        context: &SubqueryContext,
        deadline: Instant,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Q::Found, QueryError> {
        let freshness = self.freshness();
        let began = Instant::now();

        // The querying node sends no unconfirmed items if it has found no better replica.
        let unsynced =
            match freshness.unreadable(&context.share).or_else(|| freshness.behind(&context.unconfirmed)) {
                Some(why) if !context.unconfirmed.is_empty() => return Err(QueryError::Unlearnt(why)),
                Some(why) => Some(freshness.unsynced_warning().ok_or(QueryError::Unlearnt(why))?),
                None => None,
            };

        let missing =
            freshness.catch_up_within(&context.share, subquery.range(), &context.unconfirmed, deadline).await;
        if !missing.is_empty()
            && let Some(why) = freshness.behind(&context.unconfirmed)
        {
            return Err(QueryError::Unlearnt(why));
        }

        let scope = context.scope(subquery.range());
        diagnostics.warnings.add_gaps(self.reported_gaps(&scope));
        unsynced.into_iter().chain(missing).for_each(|text| diagnostics.warnings.add(text));
        let found = self.read_own(subquery, context, diagnostics).await?;

        // Copies can go during the read. A change of the ring matters only if packs were released for it.
        let mut later = self.reported_gaps(&scope);
        later.retain(|gap| !matches!(gap.cause, Cause::Unsynced | Cause::NotAReplica));
        diagnostics.warnings.add_gaps(later);
        if freshness.has_released(&context.share, began) {
            return Err(QueryError::Unlearnt("the node handed packs off during the query".to_owned()));
        }
        Ok(found)
    }

    fn reported_gaps(&self, scope: &Scope<'_>) -> Vec<Gap> {
        let me = self.neighbours.get().map(|cluster| cluster.me());
        let is_hidden = |gap: &Gap| gap.cause == Cause::NoRoom && injected::is("hides-waiting-copies");

        let mut gaps = self.freshness().gaps(scope);
        gaps.retain(|gap| me.as_ref().is_none_or(|me| gap.is_reported_by(me)) && !is_hidden(gap));
        gaps
    }

    /// Executes a subquery on the local data, and adds warnings about stored data that may be missing.
    pub(crate) async fn read_own<Q: Subquery>(
        &self,
        subquery: &Q,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Q::Found, QueryError> {
        let began = self.index.moment();
        let found = self.read_with_repair(subquery, context, diagnostics).await?;
        self.warn_about_storage(subquery.range(), context, began, diagnostics).await?;
        Ok(found)
    }

    /// `began` is the moment of the index before the read.
    #[compile_once]
    async fn warn_about_storage(
        &self,
        range: TimeRange,
        context: &SubqueryContext,
        began: u64,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<(), QueryError> {
        for loss in self.packs.damage().wal_losses(range) {
            let days = Days::Span(loss.first.map(|time| Day::of(time).0), Some(Day::of(loss.last).0));
            diagnostics.warnings.add_gaps([Gap::new(Cause::DamagedWal, days).naming([loss.description()])]);
        }

        let restore = lock(&self.unfinished_restore).clone();
        diagnostics.warnings.add_gaps(restore.and_then(|gap| context.scope(range).overlap(gap)));

        let is_read = |tenant: &str, held: TimeRange| {
            context.query.tenants.iter().any(|read| **read == *tenant)
                && held.first <= range.last
                && range.first <= held.last
        };
        self.deletes.held(is_read).into_iter().for_each(|text| diagnostics.warnings.add(text));

        // Check after the read, so that days that it found corrupt are reported as incomplete.
        let index = self.index.clone();
        let context = context.clone();
        let look = move || index_gaps(&index, &context.scope(range), began);
        diagnostics.warnings.add_gaps(self.env.exec.run(Lane::Disk, look).await?);
        Ok(())
    }
}

/// Splits values into batches of about [`ITEM_BYTES`].
pub fn runs<T, I>(values: I, weight: impl Fn(&T) -> usize) -> impl Iterator<Item = Vec<T>>
where
    I: IntoIterator<Item = T>,
{
    let mut values = values.into_iter();
    std::iter::from_fn(move || {
        let mut run = Vec::new();
        let mut bytes = 0;
        while bytes < ITEM_BYTES {
            let Some(value) = values.next() else { break };
            bytes += size_of::<T>() + weight(&value);
            run.push(value);
        }
        (!run.is_empty()).then_some(run)
    })
}

/// The memory of string pairs, without the list that holds them.
pub(crate) fn pairs_weight(pairs: &[(String, String)]) -> usize {
    pairs.iter().map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::{ITEM_BYTES, runs};

    #[test]
    fn runs_are_bounded_and_lose_nothing() {
        let values: Vec<usize> = (0..100).collect();
        let cut: Vec<Vec<usize>> = runs(values.clone(), |_| ITEM_BYTES / 10).collect();
        assert!(cut.iter().all(|run| run.len() == 10), "{cut:?}");
        assert_eq!(cut.concat(), values);
        assert_eq!(runs(Vec::<usize>::new(), |_| 1).count(), 0);
    }
}
