//! Remembers which columns recent queries have used, so that they can be built ahead for new packs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use grapevine_logql::ast::Matcher;
use grapevine_logql::columns::ColumnPlan;
use tokio::time::Instant;

/// The maximum number of plans of a tenant, and of all tenants.
const TENANT_PLANS_MAX: usize = 16;
const PLANS_MAX: usize = 128;
/// A plan that takes more memory is not kept.
pub(super) const PLAN_BYTES_MAX: usize = 256 << 10;
/// A plan is forgotten after this time, which is longer than a weekend.
const UNUSED_MAX: Duration = Duration::from_secs(4 * 24 * 3600);

/// A plan, and the streams that it was used on.
#[derive(Clone, Debug)]
pub(super) struct UsedPlan {
    tenant: Arc<str>,
    pub(super) selector: Vec<Matcher>,
    pub(super) plan: Arc<ColumnPlan>,
    columns: String,
    at: Instant,
}

/// The plans in use, the most recent first.
#[derive(Debug, Default)]
pub(super) struct Usage(VecDeque<UsedPlan>);

impl Usage {
    pub(super) fn record(&mut self, tenant: &Arc<str>, selector: &[Matcher], plan: &Arc<ColumnPlan>) {
        let (columns, mut kept) = (plan.to_string(), 0_usize);
        self.0.retain(|used| used.tenant != *tenant || used.columns != columns || used.selector != selector);
        self.0.push_front(UsedPlan {
            tenant: tenant.clone(),
            selector: selector.to_vec(),
            plan: plan.clone(),
            columns,
            at: Instant::now(),
        });
        self.0.retain(|used| {
            kept += usize::from(used.tenant == *tenant);
            used.tenant != *tenant || kept <= TENANT_PLANS_MAX
        });
        self.0.truncate(PLANS_MAX);
    }

    pub(super) fn of(&self, tenant: &str) -> Vec<UsedPlan> {
        self.0
            .iter()
            .filter(|used| &*used.tenant == tenant && used.at.elapsed() < UNUSED_MAX)
            .cloned()
            .collect()
    }
}
