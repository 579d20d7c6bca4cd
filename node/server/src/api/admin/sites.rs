//! The hub's routes: inviting, listing and revoking sites, and the endpoint to which they connect.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_access::basic_credentials;
use grapevine_access::login::Denial;
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::policy;
use grapevine_querier::view::labels::filter_at_site;

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::{org_id, text};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond;
use crate::api::middleware::audit::Notes;
use crate::api::stream_access::LABEL_POLICY;
use crate::metadata::saved::sites::RegistryError;
use crate::node::Node;
use crate::sites::hub::admission::Rejection;
use crate::sites::hub::json::{InviteRequest, SiteList, SiteStatus};
use crate::sites::identity::Identity;
use crate::sites::link::{CONNECT_PATH, Upgrade, accept, reject};

/// Maximum size of an invitation request.
const BODY_BYTES_MAX: usize = 64 << 10;

pub(crate) async fn invite(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    // The route that revokes such a site would be the one to which sites connect.
    if CONNECT_PATH.strip_prefix("/sites/") == Some(name.as_str()) {
        return Err(ApiError::bad(format!("the site name `{name}` is reserved\n")));
    }
    let notes = Notes::of(request.extensions());
    let body = read_body(request, BODY_BYTES_MAX).await?;
    let invitation: InviteRequest = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad(format!("invalid invitation: {error}\n")))?;
    notes.set("site_tenants", || invitation.tenants.join("|"));
    let response = node.hub.invite(&name, invitation).await.map_err(registry_error)?;
    let response = respond::json(&node.env.exec, &HeaderMap::new(), &response).await;
    Ok(([(header::CACHE_CONTROL, "no-store")], response).into_response())
}

pub(crate) async fn revoke(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let response = node.hub.revoke(&name).await.map_err(registry_error)?;
    Ok(respond::json(&node.env.exec, &headers, &response).await)
}

fn registry_error(error: RegistryError) -> ApiError {
    let status = match error {
        RegistryError::Invalid(_) | RegistryError::Full => StatusCode::BAD_REQUEST,
        RegistryError::AlreadyJoined(_) => StatusCode::CONFLICT,
        RegistryError::Unknown(_) => StatusCode::NOT_FOUND,
        RegistryError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ApiError::new(status, format!("{error}\n"))
}

pub(crate) async fn list(State(node): State<Arc<Node>>, mut parts: Parts) -> Result<Response, ApiError> {
    let is_admin = match parts.extensions.get::<Arc<Principal>>() {
        Some(user) => user.has(Privilege::Admin),
        // A gateway in front of a node without users sets the tenant of each of its own users.
        None => node.config.server.tenancy == Tenancy::Single || org_id(&parts.headers).is_none(),
    };
    let mut sites = node.hub.list().await;
    if !is_admin || parts.headers.contains_key(LABEL_POLICY) {
        let Tenants(tenants) = Tenants::from_request_parts(&mut parts, &node).await?;
        sites = sites.into_iter().filter_map(|site| for_reader(site, &tenants)).collect();
    }
    Ok(respond::json(&node.env.exec, &parts.headers, &SiteList { sites }).await)
}

/// What the current request may see of a site, if it can read any of the site's streams in these tenants.
fn for_reader(mut site: SiteStatus, tenants: &[Arc<str>]) -> Option<SiteStatus> {
    let is_readable = |tenant: &String| {
        site.tenants.iter().any(|invited| invited == "*" || invited == tenant)
            && filter_at_site(&policy::of_request().filter(tenant), &site.name).is_some()
    };
    site.tenants = tenants.iter().map(ToString::to_string).filter(is_readable).collect();
    // The error may name the streams of others.
    site.forward_error =
        site.forward_error.map(|_| "forwarding fails; an administrator can see the reason".to_owned());
    (!site.tenants.is_empty()).then_some(site)
}

/// Authenticates a site by its secret alone, and upgrades the connection to a link.
pub(crate) async fn connect(
    State(node): State<Arc<Node>>,
    headers: HeaderMap,
    upgrade: Result<Upgrade, Response>,
) -> Response {
    let Some((site, secret)) = text(&headers, header::AUTHORIZATION.as_str()).and_then(basic_credentials)
    else {
        let message =
            "the request has no site token; a reverse proxy must forward the `Authorization` header";
        return reject(StatusCode::UNAUTHORIZED, message);
    };
    let admitted = async {
        let credentials = node.hub.authenticate(&site, &secret).await?;
        match (upgrade, Identity::of(&headers)) {
            (Err(response), _) => Ok(response),
            (_, None) => {
                Ok(reject(StatusCode::BAD_REQUEST, "the header `Grapevine-Site-Node` is missing or invalid"))
            }
            (Ok(upgrade), Some(identity)) => {
                node.hub.connect(credentials, identity, |handler| accept(upgrade, handler)).await
            }
        }
    };
    admitted.await.unwrap_or_else(|rejection: Rejection| {
        let status = match rejection {
            Rejection::UnknownToken => StatusCode::UNAUTHORIZED,
            Rejection::Revoked(_) | Rejection::Duplicate(_) => StatusCode::FORBIDDEN,
            Rejection::TooManyLinks(_) => StatusCode::TOO_MANY_REQUESTS,
        };
        let mut response = reject(status, &rejection.to_string());
        let reason = node.hub.record_rejection(&site, &rejection);
        response.extensions_mut().insert(Denial::Invalid { user: None, reason });
        response
    })
}
