//! Middleware that runs each request within its policy, which comes from the user's selectors and from the header
//! `X-Prom-Label-Policy`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::sections::audit::OTHER_TENANT;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::policy::{self, HostIdentity, Policy};
use grapevine_ingest::tenant::tenants;
use grapevine_logql::ast::Matcher;
use grapevine_logql::parse::parse_matchers;
use grapevine_logql::regex_cost::{self, QUERY_REGEX_BYTES_MAX};
use percent_encoding::percent_decode_str;

use crate::api::codec::error::ApiError;
use crate::api::codec::header::org_id;
use crate::api::routes::class::Class;
use crate::api::stream_access::{LABEL_POLICY, MayNotRead};
use crate::node::Node;

/// Maximum number of policies in the header. Each stream that a query finds is checked against all of them.
const HEADER_POLICIES_MAX: usize = 100;

/// For each tenant, the selectors of which a stream must match at least one.
type HeaderPolicies = BTreeMap<String, Vec<Vec<Matcher>>>;

/// Runs a request within its policy.
pub(crate) async fn apply(State(node): State<Arc<Node>>, mut request: Request, next: Next) -> Response {
    let policy = match policy_of(&node, &mut request) {
        Ok(policy) => policy,
        Err(error) => return error.into_response(),
    };
    let fingerprint = if Class::of(request.extensions()).is_push() { None } else { policy.fingerprint() };

    let mut response = policy::within(Arc::new(policy), next.run(request)).await;
    if let Some(fingerprint) = fingerprint {
        response.headers_mut().insert(policy::FINGERPRINT_HEADER, fingerprint.into());
    }
    response
}

/// The policy of a request. Public routes and those for the whole node get no streams.
fn policy_of(node: &Node, request: &mut Request) -> Result<Policy, ApiError> {
    let class = Class::of(request.extensions());
    let Some(needed) = class.need.privilege().filter(|needed| needed.is_per_tenant()) else {
        return Ok(Policy::default());
    };
    let mut from_header =
        if class.is_push() { HeaderPolicies::new() } else { header_policies(request.headers())? };
    let user = request.extensions().get::<Arc<Principal>>().cloned();
    if user.is_none() && node.access.is_some() {
        return Ok(Policy::default());
    }
    if user.is_none() && from_header.is_empty() {
        return Ok(Policy::unrestricted());
    }
    // The handler rejects invalid tenants with Loki's error message.
    let tenants = tenants(node.config.server.tenancy, org_id(request.headers())).unwrap_or_default();
    if !tenants.is_empty()
        && !from_header.is_empty()
        && !tenants.iter().any(|name| from_header.contains_key(name))
    {
        return Err(ApiError::bad(format!(
            "the `{LABEL_POLICY}` header has no policy for tenant `{}`\n",
            tenants.join("|")
        )));
    }
    let mut policy = Policy::default();
    policy.user = user.as_ref().map(|user| user.name.clone());
    policy.host = request.extensions().get::<HostIdentity>().cloned();
    // This is no valid tenant name, so only a grant for all tenants covers it.
    if user.as_ref().is_some_and(|user| user.has_for(Privilege::Audit, OTHER_TENANT)) {
        policy.allow_audit(OTHER_TENANT.into());
    }
    for tenant in tenants {
        let mut conditions: Vec<Vec<Vec<Matcher>>> = from_header.remove(&tenant).into_iter().collect();
        if let Some(user) = &user {
            if conditions.is_empty() && user.has_for(Privilege::Audit, &tenant) {
                policy.allow_audit(tenant.as_str().into());
            }
            conditions.extend(user.selectors(needed, &tenant));
            // Saving a rule reads streams too.
            if needed == Privilege::Write {
                if user.has_for(Privilege::Read, &tenant) {
                    conditions.extend(user.selectors(Privilege::Read, &tenant));
                } else {
                    request.extensions_mut().insert(MayNotRead);
                }
            }
        }
        conditions.dedup();
        let mut filter = StreamFilter::default();
        for any_of in conditions {
            filter.narrow(any_of).map_err(|error| ApiError::bad(format!("invalid selector: {error}\n")))?;
        }
        policy.allow(tenant.into(), filter);
    }
    Ok(policy)
}

/// Parses all values of the header. Each is a comma-separated list of `TENANT:SELECTOR`, with a URL-escaped selector.
fn header_policies(headers: &HeaderMap) -> Result<HeaderPolicies, ApiError> {
    let invalid = |why: &str| ApiError::bad(format!("invalid `{LABEL_POLICY}` header: {why}\n"));
    let (mut policies, mut count, mut regex_bytes) = (HeaderPolicies::new(), 0_usize, 0_usize);
    for value in headers.get_all(LABEL_POLICY) {
        for policy in value.to_str().map_err(|_| invalid("it is not ASCII"))?.split(',') {
            let parts = policy.trim().split_once(':').filter(|(tenant, _)| !tenant.is_empty());
            let (tenant, escaped) =
                parts.ok_or_else(|| invalid("use TENANT:SELECTOR, with a URL-escaped selector"))?;
            let unescape = |text: &str| -> Result<String, ApiError> {
                let decoded = percent_decode_str(text).decode_utf8();
                Ok(decoded.map_err(|_| invalid("the selector is not UTF-8"))?.into_owned())
            };
            let text = unescape(escaped)?;
            count += 1;
            regex_bytes = regex_bytes.saturating_add(regex_cost::of_query(&text));
            if count > HEADER_POLICIES_MAX || regex_bytes > QUERY_REGEX_BYTES_MAX {
                return Err(invalid(&format!(
                    "it has more than {HEADER_POLICIES_MAX} policies, or its regular expressions are too large"
                )));
            }
            // Some clients escape a space as `+`, and others leave the `+` of a regular expression as it is.
            let with_spaces = unescape(&escaped.replace('+', " "))?;
            let selector =
                parse_matchers(&text).or_else(|error| parse_matchers(&with_spaces).map_err(|_| error));
            policies
                .entry(tenant.to_owned())
                .or_default()
                .push(selector.map_err(|error| invalid(&error.to_string()))?);
        }
    }
    Ok(policies)
}

#[cfg(test)]
mod tests;
