//! Selects the sites that a query is sent to.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grapevine_base::clock::rfc3339;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::message::{MessageError, compressed, encode};
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::Method;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_logql::ast::Matcher as AstMatcher;
use grapevine_ruler::recorded::LABEL as RECORDED;
use grapevine_storage::index::Matcher;
use tokio::time::Instant;

use super::links::{CallKind, SiteError, SiteLinks, SiteResponse};
use super::request::SiteRequest;
use crate::Querier;
use crate::response::error::QueryError;
use crate::response::site_warning::{Kind, SiteWarning, printable};
use crate::select::compile_for;
use crate::subquery::selectors::selector_text;
use crate::view::labels::{FORWARDED_LABEL, SITE_LABEL, filter_at_site};

/// One tenant of a site that a query reads.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) links: Arc<dyn SiteLinks>,
    pub(crate) site: Arc<str>,
    pub(crate) tenant: Arc<str>,
    has_tenant_label: bool,
    user: Option<String>,
    conditions: Vec<Vec<String>>,
}

impl Querier {
    /// The sites that may have streams which match one of the selectors and which this querier sees.
    pub(crate) fn targets(
        &self,
        tenants: &[Arc<str>],
        selectors: &[Vec<AstMatcher>],
    ) -> Result<Vec<Target>, QueryError> {
        let Some(links) = lock(&self.sites).clone() else { return Ok(Vec::new()) };
        let mut targets = Vec::new();
        for tenant in tenants.iter().filter(|tenant| ***tenant != *AUDIT_TENANT) {
            let (sites, visible) = (links.sites(tenant), self.visible(tenant));
            let mut any_of: Vec<Vec<Matcher>> = Vec::new();
            for selector in selectors.iter().filter(|_| !sites.is_empty()) {
                let (selected, matchers) = compile_for(tenants, selector)?;
                any_of.extend(selected.contains(tenant).then_some(matchers));
            }
            for site in sites.into_iter().filter(|site| any_of.iter().any(|matchers| selects(matchers, site)))
            {
                let Some(conditions) = filter_at_site(&visible, &site) else { continue };
                targets.push(Target {
                    links: links.clone(),
                    site,
                    tenant: tenant.clone(),
                    has_tenant_label: tenants.len() > 1,
                    user: self.policy.as_ref().and_then(|policy| policy.user.clone()),
                    conditions: conditions
                        .iter()
                        .map(|any_of| any_of.iter().map(|selector| selector_text(selector)).collect())
                        .collect(),
                });
            }
        }
        Ok(targets)
    }
}

/// Whether matchers can select streams of a site. Copies and recorded series are read only at the hub.
fn selects(matchers: &[Matcher], site: &str) -> bool {
    matchers.iter().all(|matcher| match matcher.name.as_str() {
        SITE_LABEL => matcher.matches(site),
        FORWARDED_LABEL | RECORDED => matcher.matches(""),
        _ => true,
    })
}

impl Target {
    /// Sends the site the request of an RPC method.
    pub(crate) fn call(
        &self,
        method: Method,
        message: &impl bincode::Encode,
        deadline: Instant,
    ) -> SiteResponse {
        let kind = if method == methods::TAIL { CallKind::Tail } else { CallKind::Query };
        match encode(message).and_then(|body| self.wrap(method, body, deadline)) {
            Ok(body) => self.links.call(&self.site, kind, compressed(body)),
            Err(error) => stream::iter([Err(SiteError::Failed(error.to_string()))]).boxed(),
        }
    }

    /// The warning that the site did not respond. `effect` says what is missing.
    pub(crate) fn absence(&self, error: &SiteError, effect: &str) -> SiteWarning {
        let last_seen = self.links.last_seen(&self.site).map(rfc3339);
        let (kind, state, reason) = match error {
            SiteError::Offline => (Kind::Offline, "is offline", String::new()),
            SiteError::Silent => (Kind::NotResponding, "is not responding", String::new()),
            SiteError::Failed(why) => (Kind::Failed, "failed", format!(": {}", printable(why))),
        };
        let seen = last_seen.as_deref().unwrap_or("at an unknown time");
        let detail = format!("{state} (last seen {seen}){reason}; {effect}");

        let mut warning = SiteWarning::new(&self.site, kind, &detail);
        warning.last_seen = last_seen;
        warning
    }

    fn wrap(&self, method: Method, body: Bytes, deadline: Instant) -> Result<Bytes, MessageError> {
        encode(&SiteRequest {
            tenant: self.tenant.to_string(),
            has_tenant_label: self.has_tenant_label,
            user: self.user.clone(),
            conditions: self.conditions.clone(),
            timeout: deadline.saturating_duration_since(Instant::now()),
            method: (method.id, method.version),
            body: body.into(),
        })
    }
}
