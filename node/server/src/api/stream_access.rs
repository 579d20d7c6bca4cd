//! Lets handlers check what the policy of their request allows. Without a policy, nothing is allowed.
//!
//! The exception is a released handler that another program calls, or mounts in a router of its own.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode};
use grapevine_access::principal::Principal;
use grapevine_base::policy::{self, Policy};
use grapevine_logql::ast::Matcher;

use super::codec::error::ApiError;
use super::routes::class::Class;

/// The header with which a gateway restricts a request to some of a tenant's streams.
pub(crate) const LABEL_POLICY: &str = "X-Prom-Label-Policy";

/// Marks a request whose user does not have the `read` permission. The response must not depend on stored logs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MayNotRead;

/// Whether a request must have a policy: it has passed the node's own router, or its user has selectors.
fn needs_policy(extensions: &Extensions) -> bool {
    let user = extensions.get::<Arc<Principal>>();
    extensions.get::<Class>().is_some()
        || user.is_some_and(|user| user.grants.iter().any(|grant| grant.selectors.is_some()))
}

/// Rejects a request that must have a policy and has none.
pub(crate) fn check_applied(parts: &Parts) -> Result<(), ApiError> {
    let is_needed = parts.headers.contains_key(LABEL_POLICY) || needs_policy(&parts.extensions);
    match is_needed && policy::current().is_none() {
        true => Err(ApiError::bad("label policies and selectors are not enforced on this route\n")),
        false => Ok(()),
    }
}

fn current_or_unrestricted() -> Arc<Policy> {
    policy::current().unwrap_or_else(|| Arc::new(Policy::unrestricted()))
}

/// Runs the body of a released handler, with full access if the caller has set no policy. The handler must extract
/// `Tenants`, which calls [`check_applied`].
pub(crate) fn released_handler<T>(body: impl Future<Output = T>) -> impl Future<Output = T> {
    policy::within(current_or_unrestricted(), body)
}

/// The policy for a released push handler, which does not extract `Tenants`.
pub(crate) fn released_push_policy(extensions: &Extensions) -> Arc<Policy> {
    if needs_policy(extensions) { policy::of_request() } else { current_or_unrestricted() }
}

/// Whether the current request may see and change what this selector of a tenant selects.
pub(crate) fn contains(tenant: &str, selector: &[Matcher]) -> bool {
    policy::of_request().filter(tenant).contains(selector)
}

/// The error for a delete request, a rule or a silence that is not limited to the streams of the current request.
pub(crate) fn not_contained(tenant: &str, what: &str) -> ApiError {
    let filter = policy::of_request().filter(tenant);
    let text =
        format!("{what} is not limited to the streams that you may access; it must include {filter}\n");
    ApiError::new(StatusCode::FORBIDDEN, text)
}
