//! The streams that a request may access in each of its tenants.
//!
//! The API runs each request within its policy. The querier that a handler receives, and the distributor, take the policy
//! from there, so a handler neither passes it on nor can forget to.
//!
//! Full access is a policy too. A task that a handler spawns has no policy, and [`of_request`] gives it no access.

pub mod stream_filter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::ast::{Expr, MatchOp, Matcher, SampleExpr};
use xxhash_rust::xxh3::xxh3_64;

use self::stream_filter::StreamFilter;
use crate::config::sections::audit::{AUDIT_LABEL, AUDIT_TENANT, OTHER_TENANT};

/// The response header with the [`Policy::fingerprint`] of the request.
pub const FINGERPRINT_HEADER: &str = "x-grapevine-access";

tokio::task_local! {
    static POLICY: Arc<Policy>;
}

/// The policy of the request that the current task serves, or `None` in background work.
pub fn current() -> Option<Arc<Policy>> {
    POLICY.try_with(Arc::clone).ok()
}

/// The policy for code that runs only on behalf of a request. If the task has none, it allows nothing.
pub fn of_request() -> Arc<Policy> {
    current().unwrap_or_default()
}

/// Runs a request within a policy.
pub fn within<T>(policy: Arc<Policy>, request: impl Future<Output = T>) -> impl Future<Output = T> {
    POLICY.scope(policy, request)
}

/// Runs a request's call of a component that also serves background work, such as the distributor. The component would
/// take a task without a policy for such work.
pub fn enforced<T>(call: impl Future<Output = T>) -> impl Future<Output = T> {
    within(of_request(), call)
}

/// The streams that a request may access. By default there are none.
#[derive(Debug, Default)]
pub struct Policy {
    is_unrestricted: bool,
    filters: BTreeMap<Arc<str>, StreamFilter>,
    /// The tenants whose audit records it may read.
    audited: BTreeSet<Arc<str>>,
    /// The name of the user, for the audit trails of sites.
    pub user: Option<String>,
    /// The host whose credential the request has.
    pub host: Option<HostIdentity>,
}

/// A host that has presented its own credential.
#[derive(Clone, Debug)]
pub struct HostIdentity {
    pub tenant: String,
    pub name: String,
    /// Whether it may send lines under other names.
    pub is_relay: bool,
}

impl Policy {
    /// Allows all streams of all tenants.
    pub fn unrestricted() -> Self {
        Policy { is_unrestricted: true, ..Policy::default() }
    }

    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Allows access to some streams of a tenant. Tenants that are not added have no accessible streams.
    pub fn allow(&mut self, tenant: Arc<str>, filter: StreamFilter) {
        self.filters.insert(tenant, filter);
    }

    /// Allows reading the audit records of a tenant, and those that concern no tenant.
    pub fn allow_audit(&mut self, tenant: Arc<str>) {
        self.audited.insert(tenant);
    }

    pub fn filter(&self, tenant: &str) -> StreamFilter {
        if self.is_unrestricted {
            return StreamFilter::default();
        }
        self.filters.get(tenant).cloned().unwrap_or_else(StreamFilter::nothing)
    }

    /// A hash of its limits on streams, if it has any. It lets a client notice that they change between two pages of a result.
    pub fn fingerprint(&self) -> Option<u64> {
        let limits = self.filters.iter().filter(|(_, filter)| !filter.is_open());
        let texts = limits.map(|(tenant, filter)| {
            format!("{tenant}{:?}", Vec::from_iter(filter.conditions().map(Vec::from_iter)))
        });

        texts.map(|text| xxh3_64(text.as_bytes())).reduce(u64::wrapping_add)
    }

    /// The policy for reading the audit records of these tenants, or `None` if no tenant allows that.
    pub fn for_audit(&self, tenants: &[Arc<str>]) -> Option<Policy> {
        let audited: Vec<&str> =
            tenants.iter().filter(|tenant| self.audited.contains(*tenant)).map(|tenant| &**tenant).collect();
        audited.first()?;
        let other = self.audited.contains(OTHER_TENANT).then_some(OTHER_TENANT);
        let of_tenant = |tenant: &str| {
            vec![Matcher { name: "tenant".to_owned(), op: MatchOp::Equal, value: tenant.to_owned() }]
        };
        let (mut policy, mut filter) = (Policy::default(), StreamFilter::default());
        filter.narrow(audited.into_iter().chain([""]).chain(other).map(of_tenant).collect()).ok()?;
        policy.allow(AUDIT_TENANT.into(), filter);
        Some(policy)
    }

    /// Whether a query can only ever read streams that the policy allows.
    pub fn contains(&self, tenant: &str, expr: &Expr) -> bool {
        let filter = self.filter(tenant);
        selectors(expr).into_iter().all(|selector| match selects_audit(selector) {
            true => self.audited.contains(tenant),
            false => filter.contains(selector),
        })
    }
}

/// Whether a selector asks for audit records: it names their label, and does not just exclude them.
pub fn selects_audit(selector: &[Matcher]) -> bool {
    let excludes = |matcher: &Matcher| matcher.op == MatchOp::Equal && matcher.value.is_empty();
    selector.iter().any(|matcher| matcher.name == AUDIT_LABEL && !excludes(matcher))
}

/// All stream selectors of a query.
pub fn selectors(expr: &Expr) -> Vec<&[Matcher]> {
    let (mut found, mut pending): (Vec<&[Matcher]>, Vec<&SampleExpr>) = match expr {
        Expr::Log(log) => return vec![&log.selector],
        Expr::Sample(sample) => (Vec::new(), vec![sample]),
    };
    while let Some(sample) = pending.pop() {
        match sample {
            SampleExpr::Range(range) => found.push(&range.range.log.selector),
            SampleExpr::Vector(vector) => pending.push(&vector.inner),
            SampleExpr::LabelReplace(replace) => pending.push(&replace.inner),
            SampleExpr::Binary(binary) => {
                pending.push(&binary.lhs);
                pending.push(&binary.rhs);
            }
            SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
        }
    }
    found
}
