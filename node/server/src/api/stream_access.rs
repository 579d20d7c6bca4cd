//! Lets handlers check what the policy of their request allows. Without a policy, nothing is allowed.

use axum::http::StatusCode;
use grapevine_base::policy;
use grapevine_logql::ast::Matcher;

use super::codec::error::ApiError;

/// The header with which a gateway restricts a request to some of a tenant's streams.
pub(crate) const LABEL_POLICY: &str = "X-Prom-Label-Policy";

/// Marks a request whose user does not have the `read` permission. The response must not depend on stored logs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MayNotRead;

/// Rejects a request that has no policy.
pub(crate) fn check_applied() -> Result<(), ApiError> {
    match policy::current() {
        Some(_) => Ok(()),
        None => Err(ApiError::bad("label policies and selectors are not enforced on this route\n")),
    }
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
