//! The routes for hosts: joining, reports, the list, and its administration.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_access::hash::new_token;
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::budget;
use grapevine_ingest::tenant::{SINGLE_TENANT, tenant};
use grapevine_pipeline::host_protocol::{
    CREDENTIAL_PREFIX, JoinRequest, REQUEST_BYTES_MAX, Report, ReportResponse,
};
use grapevine_querier::sites::links::SiteLinks;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::org_id;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond;
use crate::api::middleware::audit::Notes;
use crate::api::middleware::host_credential::denied;
use crate::api::middleware::memory::hold_text;
use crate::api::stream_access::LABEL_POLICY;
use crate::hosts::json::{AcknowledgeRequest, HostList, HostStatus, InviteRequest, RenameRequest};
use crate::metadata::hosts::record::HostError;
use crate::node::Node;
use crate::sites::host_token::{HostToken, TokenOptions};
use crate::sites::hosts::add_hosts_of_sites;
use crate::sites::hub::json::{InviteResponse, RevokeResponse};
use crate::sites::token::Token;

/// Maximum size of a planned change, whose certificates take up to four characters for each byte.
const CHANGE_BYTES_MAX: usize = 256 << 10;

pub(crate) async fn list(State(node): State<Arc<Node>>, mut parts: Parts) -> Result<Response, ApiError> {
    let is_admin = parts.extensions.get::<Arc<Principal>>().is_none_or(|user| user.has(Privilege::Admin));
    let sees_all = is_admin && !parts.headers.contains_key(LABEL_POLICY);
    let links: Arc<dyn SiteLinks> = node.hub.links();
    Box::pin(node.hosts.refresh()).await;

    let mut list = HostList::default();
    if sees_all && node.config.server.tenancy != Tenancy::Single && org_id(&parts.headers).is_none() {
        list = node.hosts.list(None)?;
        node.hosts.add_unknown(&mut list, None);
        list.warnings
            .extend(node.hub.has_sites().then(|| "name a tenant to see the hosts of sites".to_owned()));
    } else {
        let Tenants(tenants) = Tenants::from_request_parts(&mut parts, &node).await?;
        for tenant in &tenants {
            let filter = if sees_all { StreamFilter::default() } else { policy::of_request().filter(tenant) };
            let before = list.hosts.len();
            Box::pin(add_hosts_of_sites(&mut list, &*links, tenant, &filter)).await;
            budget::hold(list.hosts[before..].iter().map(HostStatus::bytes).sum())?;

            let own = node.hosts.list_for(tenant, filter, &node.querier, &node.limits).await?;
            list.hosts.extend(own.hosts);
            list.warnings.extend(own.warnings);
            if sees_all {
                node.hosts.add_unknown(&mut list, Some(tenant));
            }
        }
    }

    list.hosts.sort_by(|one, other| {
        (one.state, &one.site, &one.name).cmp(&(other.state, &other.site, &other.name))
    });
    list.warnings.sort();
    list.warnings.dedup();
    hold_text(list.hosts.iter().map(HostStatus::bytes).sum())?;
    Ok(respond::json(&node.env.exec, &parts.headers, &list).await)
}

pub(crate) async fn invite(State(node): State<Arc<Node>>, request: Request) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;
    let notes = Notes::of(request.extensions());
    let request: InviteRequest = parse(request).await?;

    let urls = node.hub.urls_for_host(&request.urls, request.caller_url.as_deref()).await;
    let token = Token {
        name: format!("{:016x}", rand::random::<u64>()),
        secret: new_token().map_err(|error| api_error(error.into()))?,
        urls: urls.map_err(|error| ApiError::bad(format!("{error:#}\n")))?,
        tenants: Vec::new(),
        certificates: Vec::new(),
    };
    notes.set("invitation", || token.name.clone());

    let warnings =
        node.hosts.invite(&tenant, (&token.name, &token.secret), &request).await.map_err(api_error)?;

    let options = TokenOptions { public_ca_names: Some(node.hub.public_ca_names_among(&token.urls)) };
    Ok(uncached(&node, &InviteResponse { token: HostToken { token, options }.expose(), warnings }).await)
}

pub(crate) async fn close_invitation(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    changed(&node, node.hosts.close_invitation(&id).await).await
}

pub(crate) async fn join(State(node): State<Arc<Node>>, request: Request) -> Result<Response, ApiError> {
    let notes = Notes::of(request.extensions());
    let request: JoinRequest = parse(request).await?;

    let joined = match Box::pin(node.hosts.join(&request)).await {
        Err(HostError::Denied(reason)) => return Ok(denied(reason)),
        result => result.map_err(api_error)?,
    };
    notes.set("invitation", || request.invitation.clone());

    let mut response = uncached(&node, &joined).await;
    response.extensions_mut().insert(Arc::new(Principal::of_host(SINGLE_TENANT, &joined.name)));
    Ok(response)
}

pub(crate) async fn report(State(node): State<Arc<Node>>, request: Request) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;
    let joined_name: Option<String> = name_in_credential(request.headers()).map(str::to_owned);
    let report: Report = parse(request).await?;

    let policy = policy::of_request();
    let filter = policy.filter(&tenant);
    if policy.host.is_none()
        && filter.conditions_given("host", &report.name).any(|any_of| any_of.count() == 0)
    {
        return Err(ApiError::new(StatusCode::FORBIDDEN, format!("you may report only for {filter}\n")));
    }

    let mut response = node.hosts.record_report(&tenant, policy.host.as_ref(), &report).map_err(api_error)?;
    // The agent forgets the losses of a report that has succeeded.
    if !report.losses.is_empty() {
        Box::pin(node.hosts.save_losses()).await.map_err(api_error)?;
    }

    if let Some(host) = &policy.host {
        node.hub.record_host_version(&tenant, &host.name, report.announcement_version);
        response.new_name = joined_name.filter(|name| *name != host.name).map(|_| host.name.clone());
    }
    if let Some(known) = report.announcement_version {
        response.announcement =
            Some(Box::pin(node.hub.announcement()).await).filter(|current| current.version != known);
    }

    match response == ReportResponse::default() {
        true => Ok(StatusCode::NO_CONTENT.into_response()),
        false => Ok(uncached(&node, &response).await),
    }
}

/// The name under which a host has joined.
fn name_in_credential(headers: &HeaderMap) -> Option<&str> {
    let (_, credential) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(CREDENTIAL_PREFIX)?;

    credential.split('~').next()
}

pub(crate) async fn announce(State(node): State<Arc<Node>>, request: Request) -> Result<Response, ApiError> {
    let change = serde_json::from_slice(&read_body(request, CHANGE_BYTES_MAX).await?);
    let change = change.map_err(|error| ApiError::bad(format!("invalid request: {error}\n")))?;

    let hosts = node.hosts.list(None)?.hosts;
    let uninformed = Box::pin(node.hub.announce_change(change, &hosts, node.env.clock.now())).await;
    Ok(uncached(&node, &uninformed.map_err(|error| ApiError::bad(format!("{error:#}\n")))?).await)
}

pub(crate) async fn revoke(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    changed(&node, node.hosts.revoke(&tenant_of(&node, &headers)?, &name).await).await
}

pub(crate) async fn retire(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    changed(&node, node.hosts.retire(&tenant_of(&node, &headers)?, &name).await).await
}

pub(crate) async fn leave(State(node): State<Arc<Node>>) -> Result<Response, ApiError> {
    let Some(host) = policy::of_request().host.clone() else {
        return Err(ApiError::bad("the request needs the credential of a host that has joined\n"));
    };

    changed(&node, Box::pin(node.hosts.leave(&host)).await).await
}

pub(crate) async fn set(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;

    changed(&node, node.hosts.set(&tenant, &name, parse(request).await?).await).await
}

pub(crate) async fn set_profile(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;

    changed(&node, node.hosts.set_profile(&tenant, &name, &parse(request).await?).await).await
}

pub(crate) async fn rename(
    State(node): State<Arc<Node>>,
    Path(old): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;
    let notes = Notes::of(request.extensions());
    let RenameRequest { name } = parse(request).await?;

    let renamed = Box::pin(node.hosts.rename(&tenant, &old, &name)).await;
    if renamed.is_ok() {
        notes.set("new_name", || name.clone());
    }
    changed(&node, renamed).await
}

pub(crate) async fn acknowledge(
    State(node): State<Arc<Node>>,
    request: Request,
) -> Result<Response, ApiError> {
    let tenant = tenant_of(&node, request.headers())?;
    let AcknowledgeRequest { names } = parse(request).await?;

    changed(&node, node.hosts.acknowledge(&tenant, &names).await).await
}

fn tenant_of(node: &Node, headers: &HeaderMap) -> Result<String, ApiError> {
    tenant(node.config.server.tenancy, org_id(headers)).map_err(|error| ApiError::bad(format!("{error}\n")))
}

async fn parse<T: DeserializeOwned>(request: Request) -> Result<T, ApiError> {
    let body = read_body(request, REQUEST_BYTES_MAX).await?;

    serde_json::from_slice(&body).map_err(|error| ApiError::bad(format!("invalid request: {error}\n")))
}

async fn changed(node: &Node, result: Result<Vec<String>, HostError>) -> Result<Response, ApiError> {
    Ok(uncached(node, &RevokeResponse { warnings: result.map_err(api_error)? }).await)
}

async fn uncached(node: &Node, body: &(impl Serialize + Sync)) -> Response {
    let response = respond::json(&node.env.exec, &HeaderMap::new(), body).await;

    ([(header::CACHE_CONTROL, "no-store")], response).into_response()
}

fn api_error(error: HostError) -> ApiError {
    let status = match error {
        HostError::Invalid(_) | HostError::Full => StatusCode::BAD_REQUEST,
        HostError::Denied(_) => StatusCode::UNAUTHORIZED,
        HostError::Conflict(_) => StatusCode::CONFLICT,
        HostError::Unknown(_) => StatusCode::NOT_FOUND,
        HostError::Unavailable(_) | HostError::Failed(_) => StatusCode::SERVICE_UNAVAILABLE,
    };

    ApiError::new(status, format!("{error}\n"))
}
