//! The context of a query (its tenants and limits), and the label that distinguishes tenants in a
//! multi-tenant result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::{Limits, TenantLimits};
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_logql::level::LevelSources;
use grapevine_storage::stream::Labels;

/// The label that holds a stream's tenant in a multi-tenant query.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// The tenants and limits of a query.
#[derive(Clone, Debug)]
pub struct QueryContext {
    /// The tenants to query: at least one, sorted and unique.
    pub tenants: Vec<Arc<str>>,
    /// Where each tenant's `detected_level` comes from, or `None` if level detection is off.
    pub levels: BTreeMap<Arc<str>, Option<Arc<LevelSources>>>,
    /// The limits for metric queries.
    pub limits: EvalLimits,
    /// The query timeout.
    pub timeout: Duration,
    /// Whether the result includes the output of `explain`.
    pub explain: bool,
    /// The [comparable](grapevine_logql::labels::comparable_name) names of the parsed labels that a log query returns, or `None`
    /// for all.
    pub fields: Option<Arc<BTreeSet<String>>>,
}

impl QueryContext {
    /// Creates a context for these tenants, with the strictest of their limits.
    pub fn of(limits: &TenantLimits, tenants: &[Arc<str>]) -> Self {
        let all: Vec<&Arc<Limits>> = tenants.iter().map(|tenant| limits.of(tenant)).collect();
        let levels = |tenant: &Arc<str>| (tenant.clone(), limits.of(tenant).level_sources());
        QueryContext {
            tenants: tenants.to_vec(),
            levels: tenants.iter().map(levels).collect(),
            limits: EvalLimits {
                answer_series_max: all.iter().map(|limits| limits.max_query_series).min().unwrap_or(0),
                // The memory budget limits these.
                leaf_series_max: usize::MAX,
                leaf_bytes_max: usize::MAX,
                ..EvalLimits::default()
            },
            timeout: all.iter().map(|limits| limits.query_timeout.0).min().unwrap_or_default(),
            explain: false,
            fields: None,
        }
    }
}

/// Returns a stream's labels with the tenant label added.
pub(crate) fn with_tenant(labels: &Labels, tenant: &str) -> Labels {
    Labels::new(labels.iter().chain([(TENANT_LABEL, tenant)]))
}
