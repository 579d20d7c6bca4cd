//! Middleware that authenticates hosts by their own credentials, also on a node without users.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::basic_credentials;
use grapevine_access::login::Denial;
use grapevine_access::principal::Principal;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::policy::HostIdentity;
use grapevine_pipeline::host_protocol::{CREDENTIAL_PREFIX, RECEIPT_HEADER, REPORT_PATH, SUPPORT_HEADER};

use crate::api::codec::error::ApiError;
use crate::api::codec::header::{org_id, text};
use crate::api::routes::class::{Class, Need};
use crate::node::Node;

/// Adds the [`HostIdentity`] and its user to a request that has a host credential.
pub(crate) async fn guard(State(node): State<Arc<Node>>, mut request: Request, next: Next) -> Response {
    let need = Class::of(request.extensions()).need;
    let authorization = text(request.headers(), header::AUTHORIZATION.as_str()).unwrap_or_default();
    let password = basic_credentials(authorization).map(|(_, password)| password);
    let token = password.as_deref().or_else(|| Some(authorization.split_once(' ')?.1));
    let credential = token.and_then(|token| token.trim().strip_prefix(CREDENTIAL_PREFIX));

    let Some(credential) = credential.filter(|_| need != Need::Nothing) else {
        let is_for_agents = matches!(request.uri().path(), "/ready" | "/loki/api/v1/push");
        return (is_for_agents.then_some([(SUPPORT_HEADER, "1")]), next.run(request).await).into_response();
    };

    let host = match Box::pin(node.hosts.authenticate(credential)).await {
        Ok(host) => host,
        Err(error) => return denied(error.to_string()),
    };

    if let Some(receipt) = text(request.headers(), RECEIPT_HEADER) {
        node.hosts.check_receipt(&host, receipt);
    }
    let receipt = (request.uri().path() != REPORT_PATH).then(|| node.env.clock.now());

    let user = Arc::new(Principal::of_host(&host.tenant, &host.name));
    let mut response = match admit(&host, need, node.config.server.tenancy, &mut request) {
        Ok(()) => {
            request.extensions_mut().insert(host);
            request.extensions_mut().insert(user.clone());
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    if let Some(receipt) = receipt.filter(|_| response.status().is_success()) {
        response.headers_mut().insert(RECEIPT_HEADER, receipt.into());
    }
    response.extensions_mut().insert(user);
    response
}

/// The response to an invalid credential or invitation, which is audited.
pub(crate) fn denied(reason: String) -> Response {
    let mut response = ApiError::new(StatusCode::UNAUTHORIZED, format!("{reason}\n")).into_response();

    response.extensions_mut().insert(Denial::Invalid { user: None, reason });
    response
}

/// Checks that the request is a push, and sets the host's tenant.
fn admit(host: &HostIdentity, need: Need, tenancy: Tenancy, request: &mut Request) -> Result<(), ApiError> {
    let forbidden = || {
        let text = format!("host `{}` may only push lines to tenant `{}`\n", host.name, host.tenant);
        ApiError::new(StatusCode::FORBIDDEN, text)
    };

    let named = org_id(request.headers()).filter(|named| !named.is_empty() && tenancy != Tenancy::Single);
    if need != Need::Push || named.is_some_and(|named| named != host.tenant) {
        return Err(forbidden());
    }

    request
        .headers_mut()
        .insert("x-scope-orgid", HeaderValue::from_str(&host.tenant).map_err(|_| forbidden())?);
    Ok(())
}
