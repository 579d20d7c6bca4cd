//! Queriers that see only the streams of a policy, and the routing of queries to the audit trail.
//!
//! A restricted subquery travels in an RPC method of its own. A node that cannot enforce the restriction does not know the
//! method, so it fails instead of returning too much.

use std::sync::Arc;

use bincode::{Decode, Encode};
use bytes::Bytes;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::policy::{Policy, selects_audit};
use grapevine_cluster::rpc::message::{MessageError, decode, encode};
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal, Request};
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_logql::ast::Matcher;

use super::View;
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::error::QueryError;
use crate::subquery::selectors::{invalid, selector_of, selector_text};

/// The request of [`methods::RESTRICTED`]: another request, and the streams that it may read.
#[derive(Debug, Encode, Decode)]
struct RestrictedRequest {
    /// For each tenant, the selectors of each condition of its filter.
    filters: Vec<(String, Vec<Vec<String>>)>,
    /// The ID and the version of the other request's method.
    method: (u16, u16),
    body: Vec<u8>,
}

/// The request of [`methods::VIEWED`]: a view, and the method and the body of another request.
type ViewedRequest = (Arc<View>, (u16, u16), Vec<u8>);

/// Narrows a filter by conditions in their wire format.
pub(crate) fn narrow(mut filter: StreamFilter, conditions: &[Vec<String>]) -> Result<StreamFilter, Refusal> {
    for any_of in conditions {
        let any_of = any_of.iter().map(|text| selector_of(text)).collect::<Result<_, _>>()?;
        filter.narrow(any_of).map_err(|error| invalid(&error))?;
    }
    Ok(filter)
}

impl Querier {
    /// A querier over the same data that behaves as if only the streams of a policy existed.
    pub fn restricted(&self, policy: Arc<Policy>) -> Querier {
        Querier { policy: Some(policy), ..self.clone() }
    }

    /// The streams of a tenant that this querier sees. Everything that selects streams must apply it.
    pub(crate) fn visible(&self, tenant: &str) -> StreamFilter {
        self.policy.as_ref().map(|policy| policy.filter(tenant)).unwrap_or_default()
    }

    /// The querier and the context that run a query with these selectors: those of the audit trail if the selectors ask
    /// for it and the policy allows that, and otherwise the given ones.
    pub(crate) fn route<'s>(
        &self,
        context: &QueryContext,
        selectors: impl IntoIterator<Item = &'s [Matcher]>,
    ) -> Result<(Querier, QueryContext), QueryError> {
        let is_audit: Vec<bool> = selectors.into_iter().map(selects_audit).collect();
        let Some(querier) = self.for_audit(&context.tenants).filter(|_| is_audit.contains(&true)) else {
            return Ok((self.clone(), context.clone()));
        };
        if is_audit.contains(&false) {
            return Err(QueryError::Bad(
                "a query cannot combine audit records with other streams; name `__audit__` in all selectors or in none"
                    .to_owned(),
            ));
        }
        let tenant: Arc<str> = AUDIT_TENANT.into();
        let levels = [(tenant.clone(), context.levels.values().next().cloned().flatten())].into();
        Ok((querier, QueryContext { tenants: vec![tenant], levels, ..context.clone() }))
    }

    /// A querier for the audit records of these tenants, if the policy allows reading them.
    pub(crate) fn for_audit(&self, tenants: &[Arc<str>]) -> Option<Querier> {
        Some(self.restricted(Arc::new(self.policy.as_ref()?.for_audit(tenants)?)))
    }

    /// Wraps a request for another node in the view, and in the restriction if one of these tenants has any.
    pub(crate) fn restrict_request(
        &self,
        tenants: &[Arc<str>],
        method: Method,
        body: Bytes,
    ) -> Result<(Method, Bytes), MessageError> {
        let (method, body) = match self.view.is_stored() {
            true => (method, body),
            false => {
                let request: ViewedRequest = (self.view.clone(), (method.id, method.version), body.into());
                (methods::VIEWED, encode(&request)?)
            }
        };
        if tenants.iter().all(|tenant| self.visible(tenant).is_open()) {
            return Ok((method, body));
        }
        let filter_of = |tenant: &Arc<str>| -> (String, Vec<Vec<String>>) {
            let filter = self.visible(tenant);
            (
                tenant.to_string(),
                filter.conditions().map(|any_of| any_of.map(selector_text).collect()).collect(),
            )
        };
        let filters = tenants.iter().map(filter_of).collect();
        let request = RestrictedRequest { filters, method: (method.id, method.version), body: body.into() };
        Ok((methods::RESTRICTED, encode(&request)?))
    }

    /// Unwraps a request from another node. Returns it with the querier that must run it.
    pub(crate) fn unwrap_request(&self, mut request: Request) -> Result<(Querier, Request), Refusal> {
        let mut querier = self.local();
        if request.method == methods::RESTRICTED {
            let RestrictedRequest { filters, method: (id, version), body } = decode(&request.body)?;
            let mut policy = Policy::default();
            for (tenant, conditions) in filters {
                policy.allow(tenant.into(), narrow(StreamFilter::default(), &conditions)?);
            }
            (querier.policy, request.method, request.body) =
                (Some(Arc::new(policy)), Method { id, version }, body.into());
        }
        if request.method == methods::VIEWED {
            let (view, (id, version), body): ViewedRequest = decode(&request.body)?;
            (querier.view, request.method, request.body) = (view, Method { id, version }, body.into());
        }
        Ok((querier, request))
    }
}
