//! The querier: plans queries, selects streams and chunks, scans them, and merges the results.

pub(crate) mod columns;
pub mod context;
pub mod diagnostics;
pub mod error;
pub mod explain;
pub(crate) mod export;
pub mod frontend;
pub mod label_queries;
pub(crate) mod memory;
pub mod merge;
pub mod patterns;
mod pipeline_options;
pub mod read_repair;
mod restriction;
pub mod result;
mod result_cache;
pub mod scan;
pub mod select;
pub(crate) mod sites;
pub mod subquery;
pub mod tail;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, OnceLock};

use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::parse::parse;
use grapevine_storage::index::Index;
use tokio::sync::watch;

use self::columns::ColumnWorker;
use self::columns::cache::ColumnCache;
pub use self::context::{QueryContext, TENANT_LABEL};
use self::error::QueryError;
use self::export::summary::{SUMMARIES_CACHED_MAX, Summary};
use self::frontend::cluster_view::ClusterView;
use self::read_repair::{NoReadRepair, ReadRepair};
use self::result_cache::ResultCache;
use self::scan::lru::Cache;
use self::scan::packs::Packs;
use self::sites::links::SiteLinks;
use self::sites::progress::Progress;
use self::sites::view::View;
use crate::access::policy::Policy;
#[doc(hidden)]
pub use crate::compat::querier::*;
use crate::deletes::Deletes;
use crate::env::Env;
use crate::exec::lock;
use crate::ingester::Ingester;
use crate::metrics::Metrics;
pub use crate::pushdown;

/// Executes queries.
#[derive(Clone, Debug)]
pub struct Querier {
    env: Env,
    ingester: Arc<Ingester>,
    index: Arc<Index>,
    packs: Arc<Packs>,
    columns: Arc<ColumnCache>,
    results: Arc<ResultCache>,
    /// The summaries of scan tasks that forwarding has read.
    summaries: Arc<Mutex<Cache<u64, Summary>>>,
    deletes: Arc<Deletes>,
    metrics: Arc<Metrics>,
    /// The cluster view. Unset on a single node.
    neighbours: OnceLock<Arc<dyn ClusterView>>,
    freshness: OnceLock<Arc<dyn ReadRepair>>,
    /// The streams that it sees. `None` means all, except the audit trail.
    policy: Option<Arc<Policy>>,
    /// The sites that it asks besides its own ring.
    sites: Arc<Mutex<Option<Arc<dyn SiteLinks>>>>,
    view: Arc<View>,
    progress: Option<watch::Sender<Progress>>,
}

/// A log query.
#[derive(Clone, Debug)]
pub struct LogQuery {
    /// The LogQL expression.
    pub log: LogExpr,
    /// The start of the time range in nanoseconds, inclusive.
    pub start: i64,
    /// The end of the time range in nanoseconds, exclusive.
    pub end: i64,
    /// The maximum number of lines.
    pub limit: usize,
    /// Whether to return the oldest line first.
    pub forward: bool,
    /// The minimum time between returned lines, in nanoseconds.
    pub interval: i64,
}

impl Querier {
    /// Creates a querier that reads an ingester's heads, an index and packs, and hides entries that match delete
    /// requests.
    pub fn new(
        env: Env,
        ingester: Arc<Ingester>,
        index: Arc<Index>,
        packs: Arc<Packs>,
        deletes: Arc<Deletes>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (neighbours, freshness) = (OnceLock::new(), OnceLock::new());
        let (columns, results) = (Arc::new(ColumnCache::new(index.clone())), Arc::new(ResultCache::new(0)));
        Querier {
            env,
            ingester,
            index,
            packs,
            columns,
            results,
            summaries: Arc::new(Mutex::new(Cache::new(SUMMARIES_CACHED_MAX))),
            deletes,
            metrics,
            neighbours,
            freshness,
            policy: None,
            sites: Arc::default(),
            view: Arc::default(),
            progress: None,
        }
    }

    /// Caches partial results in at most `bytes` of memory, or less if the memory budget is small.
    pub(crate) fn with_result_cache(self, bytes: usize) -> Self {
        let results = Arc::new(ResultCache::new(bytes.min(self.env.exec.budget().cache_bytes())));
        Querier { results, ..self }
    }

    /// The column cache, which stores nothing until the compactor gives it room.
    pub(crate) fn column_cache(&self) -> Arc<ColumnCache> {
        self.columns.clone()
    }

    /// Creates a worker's state for columns. All workers of a query together may use an eighth of its memory to be faster.
    fn column_worker(&self) -> ColumnWorker {
        ColumnWorker::new(self.env.exec.budget().query_bytes_max() / 8 / self.worker_count())
    }

    /// Parses a query, and checks that its stages compile.
    ///
    /// # Errors
    /// The query is invalid. The message matches Loki's.
    pub fn parse(query: &str) -> Result<Expr, QueryError> {
        parse(query).map_err(|error| QueryError::Bad(error.to_string()))
    }

    /// Switches to cluster mode, in which queries are sent to the replicas of the requested data.
    pub fn join(&self, neighbours: Arc<dyn ClusterView>, freshness: Arc<dyn ReadRepair>) {
        let joined = self.neighbours.set(neighbours).and_then(|()| {
            self.freshness.set(freshness).map_err(|_| unreachable!("it is set right after the neighbours"))
        });
        assert!(joined.is_ok(), "a node joins one cluster, once");
    }

    /// From now on, also sends queries to these sites.
    pub(crate) fn federate(&self, sites: Arc<dyn SiteLinks>) {
        *lock(&self.sites) = Some(sites);
    }

    /// A querier that asks no sites.
    pub(crate) fn local(&self) -> Querier {
        Querier { sites: Arc::default(), ..self.clone() }
    }

    /// A querier that reports the lines of a log query whenever a site has responded.
    pub(crate) fn with_progress(&self, progress: watch::Sender<Progress>) -> Querier {
        Querier { progress: Some(progress), ..self.clone() }
    }

    fn with_view(&self, view: View) -> Querier {
        Querier { view: Arc::new(view), ..self.clone() }
    }

    fn freshness(&self) -> &dyn ReadRepair {
        self.freshness.get().map_or(&NoReadRepair, |freshness| &**freshness)
    }
}
