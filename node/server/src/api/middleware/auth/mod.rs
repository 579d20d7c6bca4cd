//! Authentication middleware, which checks the user, the permission and the tenants of each request.
//!
//! The route table has the permission. The tenants are checked here and passed on in the header that all endpoints read,
//! so an endpoint cannot skip the check.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::Access;
use grapevine_access::login::Attempt;
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::policy::HostIdentity;
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::tenant::{SINGLE_TENANT, tenants};

use super::credentials::{OpenLogin, authenticate, denial_response};
use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::routes::class::{Class, Need};
use crate::api::routes::table::class_of;
use crate::api::stream_access::MayNotRead;
use crate::api::transport::listen::Peer;

const ORG_ID: &str = "x-scope-orgid";

/// The state of the auth middleware.
#[derive(Clone, Debug)]
pub struct Door {
    /// Authenticates users.
    pub access: Arc<Access>,
    /// Runs password verification, which is slow.
    pub exec: Exec,
    /// Whether the node is multi-tenant.
    pub tenancy: Tenancy,
}

/// Middleware that authenticates a request and checks the user's permissions.
///
/// The user is added to the extensions of the request and the response. If there is none, the response has the reason.
pub async fn guard(State(door): State<Door>, mut request: Request, next: Next) -> Response {
    let Class { need, is_streamed, .. } = class_of(&request);
    let is_host = request.extensions().get::<HostIdentity>().is_some();
    let Some(needed) = need.privilege().filter(|_| !is_host) else { return next.run(request).await };
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let attempt = Attempt { headers: request.headers(), peer };
    let user = match authenticate(&door.access, &door.exec, attempt).await {
        Ok(user) => user,
        Err(denial) => {
            let mut response = denial_response(&denial, request.headers());
            response.extensions_mut().insert(denial);
            return response;
        }
    };
    let needed =
        if need == Need::ReadOrAdmin && user.has(Privilege::Admin) { Privilege::Admin } else { needed };
    let mut response = match admit(&user, needed, door.tenancy, &mut request) {
        Ok(()) => {
            if !user.has(Privilege::Read) {
                request.extensions_mut().insert(MayNotRead);
            }
            if is_streamed {
                let (Door { access, exec, .. }, headers) = (door, request.headers().clone());
                request.extensions_mut().insert(OpenLogin {
                    access,
                    exec,
                    headers,
                    peer,
                    user: user.clone(),
                });
            }
            request.extensions_mut().insert(user.clone());
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    response.extensions_mut().insert(user);
    response
}

/// Checks the user's permissions, and sets the tenant header to exactly the tenants that were checked.
fn admit(
    user: &Principal,
    needed: Privilege,
    tenancy: Tenancy,
    request: &mut Request,
) -> Result<(), ApiError> {
    let forbidden = |text: String| ApiError::new(StatusCode::FORBIDDEN, text);
    // An auditor uses the read routes, and sees no streams but those of the audit trail.
    let privileges: &[Privilege] =
        if needed == Privilege::Read { &[Privilege::Read, Privilege::Audit] } else { &[needed] };
    if !privileges.iter().any(|privilege| user.has(*privilege)) {
        let text = format!("user `{}` does not have the `{}` permission\n", user.name, needed.name());
        return Err(forbidden(text));
    }
    let check = |tenant: &str| match privileges.iter().any(|privilege| user.has_for(*privilege, tenant)) {
        true => Ok(()),
        false => Err(forbidden(format!("user `{}` does not have access to tenant `{tenant}`\n", user.name))),
    };
    if !needed.is_per_tenant() {
        return Ok(());
    }
    if tenancy == Tenancy::Single {
        return check(SINGLE_TENANT);
    }
    let named = text(request.headers(), ORG_ID).filter(|named| !named.is_empty()).map(str::to_owned);
    let Some(named) = named.or_else(|| user.only_tenant().map(str::to_owned)) else {
        request.headers_mut().remove(ORG_ID);
        return Ok(());
    };
    // The handler rejects an invalid tenant list with Loki's error message.
    let list = tenants(tenancy, Some(&named)).unwrap_or_default();
    list.iter().try_for_each(|tenant| check(tenant))?;
    let value = HeaderValue::from_str(&named)
        .map_err(|_| ApiError::bad("the tenant name is not a valid header value\n"))?;
    request.headers_mut().insert(ORG_ID, value);
    Ok(())
}

#[cfg(test)]
mod tests;
