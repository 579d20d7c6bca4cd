//! Checks the credentials of a request, and responds to those that are rejected.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_access::Access;
use grapevine_access::login::{Attempt, Denial};
use grapevine_access::principal::Principal;
use grapevine_base::runtime::exec::Exec;

use crate::api::codec::error::ApiError;
use crate::api::codec::header::{is_from_web_ui, text};

/// Maximum number of groups that an error message lists.
const GROUPS_LISTED_MAX: usize = 20;
/// The credentials `logged-out:logged-out`, with which the web UI overwrites the password that the browser has cached.
const LOGGED_OUT: &str = "Basic bG9nZ2VkLW91dDpsb2dnZWQtb3V0";
/// How often the credentials of an open tail are checked. With the reload of the users file, it must stay below
/// ten seconds.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The credentials of a request whose connection stays open.
#[derive(Clone)]
pub(crate) struct OpenLogin {
    pub(super) access: Arc<Access>,
    pub(super) exec: Exec,
    pub(super) headers: HeaderMap,
    pub(super) peer: Option<IpAddr>,
    pub(super) user: Arc<Principal>,
}

impl OpenLogin {
    /// Whether the user has logged out, is removed, or has another password or other rights.
    pub(crate) async fn is_withdrawn(&self) -> bool {
        let headers = without_logout(&self.headers);

        self.access.is_withdrawn(&self.exec, Attempt { headers: &headers, peer: self.peer }, &self.user).await
    }

    /// Returns when it [is withdrawn](Self::is_withdrawn).
    pub(crate) async fn withdrawn(self) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            if self.is_withdrawn().await {
                return;
            }
        }
    }
}

/// Returns the user of a request.
pub(crate) async fn authenticate(
    access: &Access,
    exec: &Exec,
    attempt: Attempt<'_>,
) -> Result<Arc<Principal>, Denial> {
    let headers = without_logout(attempt.headers);

    access.authenticate_throttled(exec, Attempt { headers: &headers, peer: attempt.peer }).await
}

/// The credentials of a logout count as none, so they are neither throttled nor audited.
fn without_logout(headers: &HeaderMap) -> Cow<'_, HeaderMap> {
    let mut kept = Cow::Borrowed(headers);

    if text(headers, header::AUTHORIZATION.as_str()) == Some(LOGGED_OUT) {
        kept.to_mut().remove(header::AUTHORIZATION);
    }
    kept
}

pub(crate) fn denial_response(denial: &Denial, headers: &HeaderMap) -> Response {
    match denial {
        Denial::Missing | Denial::Invalid { .. } => {
            let error = ApiError::new(
                StatusCode::UNAUTHORIZED,
                "authentication required: send a username and password, or a token\n",
            );
            let mut response = error.into_response();
            // A `Basic` challenge would open the browser's login dialog on top of the web UI's login form.
            let realm = if is_from_web_ui(headers) {
                "Form realm=\"grapevine\""
            } else {
                "Basic realm=\"grapevine\""
            };
            let realm = HeaderValue::from_static(realm);
            response.headers_mut().insert(header::WWW_AUTHENTICATE, realm);
            response
        }
        Denial::Throttled { retry_after, .. } => {
            let seconds = retry_after.as_millis().div_ceil(1000).max(1);
            let text = format!("too many failed logins; try again in {seconds} s\n");
            let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, text);
            ([(header::RETRY_AFTER, seconds.to_string())], error).into_response()
        }
        Denial::Unavailable(text) => {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")).into_response()
        }
        Denial::NoGrants { user, groups } => {
            let listed: Vec<&String> = groups.iter().take(GROUPS_LISTED_MAX).collect();
            let text = format!(
                "user `{user}` has no permissions; add a `[groups.\"NAME\"]` table for one of the user's groups \
                 to the users file (the user has {}: {listed:?})\n",
                groups.len()
            );
            ApiError::new(StatusCode::FORBIDDEN, text).into_response()
        }
        Denial::Busy => {
            let error = ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too many concurrent login attempts; try again\n",
            );
            let mut response = error.into_response();
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            response
        }
    }
}
