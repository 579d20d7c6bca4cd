//! The querier: plans queries, selects streams and chunks, scans them, and merges the results.

pub mod changes;
pub mod columns;
pub mod errors;
mod explain;
pub mod export;
pub mod formats;
pub mod frontend;
pub mod gaps;
pub mod handler;
pub mod label_queries;
pub mod merge;
pub mod patterns;
mod plan;
pub mod read_repair;
pub mod request;
pub mod response;
pub mod scan;
pub mod select;
pub mod shard_assignment;
mod sharing;
pub mod sites;
pub mod subquery;
pub mod tail;
pub mod upgrade;
pub mod view;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::policy::Policy;
pub use grapevine_base::pushdown;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::Ingester;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::parse::parse;
use grapevine_storage::index::Index;
use tokio::sync::watch;

use self::columns::ColumnWorker;
use self::columns::cache::ColumnCache;
use self::columns::result_cache::ResultCache;
use self::export::summary::{SUMMARIES_CACHED_MAX, Summary};
use self::formats::FormatSource;
use self::frontend::cluster_view::ClusterView;
use self::gaps::Gap;
use self::read_repair::{NoReadRepair, ReadRepair};
pub use self::request::context::{QueryContext, TENANT_LABEL};
use self::response::error::QueryError;
use self::scan::lru::Cache;
use self::scan::packs::Packs;
use self::sharing::SHARED_BYTES_MIN;
use self::sharing::named_task::NamedTask;
use self::sites::links::SiteLinks;
use self::sites::progress::Progress;
use self::view::View;
use crate::columns::prebuild::ColumnPrebuilder;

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
    unfinished_restore: Arc<Mutex<Option<Gap>>>,
    /// The streams that it sees. `None` means all, except the audit trail.
    policy: Option<Arc<Policy>>,
    /// The sites that it asks besides its own ring.
    sites: Arc<Mutex<Option<Arc<dyn SiteLinks>>>>,
    view: Arc<View>,
    formats: Option<Arc<dyn FormatSource>>,
    progress: Option<watch::Sender<Progress>>,
    /// The amount of text from which the replicas of a stream share its scan.
    shared_bytes_min: Arc<AtomicU64>,
    /// If set, a subquery scans exactly these tasks for another replica.
    delegated: Option<Arc<[NamedTask]>>,
}

grapevine_base::thread_safe! {
    Querier: env ingester index packs columns results summaries deletes metrics neighbours freshness policy
    sites view formats progress shared_bytes_min delegated unfinished_restore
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
        let (columns, results) = (
            Arc::new(ColumnCache::new(index.clone(), env.exec.budget().cache_bytes())),
            Arc::new(ResultCache::new(0)),
        );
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
            unfinished_restore: Arc::default(),
            policy: None,
            sites: Arc::default(),
            view: Arc::default(),
            formats: None,
            progress: None,
            shared_bytes_min: Arc::new(AtomicU64::new(SHARED_BYTES_MIN.get())),
            delegated: None,
        }
    }

    /// Sets the gap that an interrupted restore has left on this node.
    pub fn set_unfinished_restore(&self, gap: Option<Gap>) {
        *lock(&self.unfinished_restore) = gap;
    }

    /// Caches partial results in at most `bytes` of memory, or less if the memory budget is small.
    pub fn with_result_cache(self, bytes: usize) -> Self {
        let results = Arc::new(ResultCache::new(bytes.min(self.env.exec.budget().cache_bytes())));
        Querier { results, ..self }
    }

    /// Sets the amount of text from which the replicas of a stream share its scan.
    pub fn share_scans_from(&self, bytes: u64) {
        self.shared_bytes_min.store(bytes, Ordering::Relaxed);
    }

    /// Fills the column cache, which stores nothing until the compactor gives it room.
    pub fn column_prebuilder(&self, limits: Arc<TenantLimits>) -> ColumnPrebuilder {
        ColumnPrebuilder {
            exec: self.env.exec.clone(),
            packs: self.packs.clone(),
            cache: self.columns.clone(),
            limits,
            ingester: self.ingester.clone(),
        }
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
    pub fn federate(&self, sites: Arc<dyn SiteLinks>) {
        *lock(&self.sites) = Some(sites);
    }

    /// A querier that asks no sites.
    pub fn local(&self) -> Querier {
        Querier { sites: Arc::default(), ..self.clone() }
    }

    /// A querier that reports the lines of a log query whenever a site has responded.
    pub fn with_progress(&self, progress: watch::Sender<Progress>) -> Querier {
        Querier { progress: Some(progress), ..self.clone() }
    }

    fn with_view(&self, view: View) -> Querier {
        Querier { view: Arc::new(view), ..self.clone() }
    }

    fn freshness(&self) -> &dyn ReadRepair {
        self.freshness.get().map_or(&NoReadRepair, |freshness| &**freshness)
    }
}
