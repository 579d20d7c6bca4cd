//! `/auth/*`: login to the web UI with OpenID Connect, and logout.

pub(crate) mod session;
mod site;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, map_response};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::MethodRouter;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grapevine_access::login::Denial;
use grapevine_access::oidc::Oidc;
use grapevine_access::oidc::error::OidcError;
use grapevine_access::oidc::flow::{Flow, random_secret};
use grapevine_access::principal::Principal;
use grapevine_access::sessions::Session;
use grapevine_access::{Access, cookies};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use url::form_urlencoded;

use self::site::Site;
use super::codec::error::ApiError;
use super::middleware::credentials::denial_response;
use super::state::ApiState;
use crate::node::Node;

/// The redirect URI, relative to the web UI.
const CALLBACK: &str = "auth/callback";
/// How long a user may take to log in at the provider, in seconds.
const LOGIN_SECONDS: u64 = 900;
/// Maximum size of the URL fragment that is restored after a login. It must fit into a cookie of 4 KB as base64.
const FRAGMENT_BYTES_MAX: usize = 2800;
/// The characters that are escaped in a URL fragment.
const FRAGMENT: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// Keeps the responses of a handler out of caches, and its URL out of `Referer` headers.
pub(crate) fn uncached(handler: MethodRouter<ApiState>) -> MethodRouter<ApiState> {
    handler.route_layer(map_response(add_privacy_headers))
}

async fn add_privacy_headers(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

/// Middleware that fetches the logins and logouts that this node missed while it was down, before it checks a cookie.
pub(super) async fn catch_up(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    if let Some(replication) = &node.replication
        && cookies::has_session(request.headers())
    {
        Box::pin(replication.catch_up_sessions()).await;
    }
    next.run(request).await
}

fn enabled(node: &Node) -> Result<(&Access, &Oidc), ApiError> {
    let both = node.access.as_deref().and_then(|access| Some((access, access.oidc()?)));
    both.ok_or_else(|| {
        ApiError::new(StatusCode::NOT_FOUND, "OpenID Connect is not configured; see `oidc.issuer`\n")
    })
}

fn parameter(query: Option<&str>, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query?.as_bytes());
    pairs.find(|(found, _)| found == name).map(|(_, value)| value.into_owned())
}

/// `GET /auth/login`: redirects to the provider.
pub(crate) async fn login(
    State(node): State<Arc<Node>>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let ((_, oidc), site) = (enabled(&node)?, Site::of(&node.config, &headers)?);
    let fragment = parameter(query.as_deref(), "fragment").filter(|text| text.len() <= FRAGMENT_BYTES_MAX);
    let fragment = fragment.unwrap_or_default();
    // The cookie must be set for the host of the callback. The marker prevents a loop behind a proxy that hides that host.
    if !site.is_host_of(&node.config, &headers) && parameter(query.as_deref(), "redirected").is_none() {
        let mut url = site.url("auth/login");
        url.query_pairs_mut().append_pair("fragment", &fragment).append_pair("redirected", "1");
        return Ok(Redirect::to(url.as_str()).into_response());
    }
    let starting = async {
        let mut response = redirect_to_provider(oidc, &site, &random_secret()?, fragment.as_bytes()).await?;
        for name in cookies::surplus_logins(&headers) {
            response.headers_mut().append(header::SET_COOKIE, site.cookie(&name, "", 0));
        }
        Ok::<Response, Denial>(response)
    };
    Ok(starting.await.unwrap_or_else(|denial| failure(denial, &headers)))
}

/// Starts a login, and sets the cookie that its callback needs.
async fn redirect_to_provider(
    oidc: &Oidc,
    site: &Site,
    secret: &str,
    fragment: &[u8],
) -> Result<Response, Denial> {
    let flow = Flow { secret, redirect_uri: site.url(CALLBACK) };
    let url = oidc.start_login(&flow).await?;
    let value = format!("{secret}.{}", URL_SAFE_NO_PAD.encode(fragment));
    let cookie = site.cookie(&cookies::login_name(&flow.state()), &value, LOGIN_SECONDS);
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response())
}

/// `GET /auth/callback`: finishes a login, and redirects to the web UI.
pub(crate) async fn callback(
    State(node): State<Arc<Node>>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let ((access, oidc), site) = (enabled(&node)?, Site::of(&node.config, &headers)?);
    let state = parameter(query.as_deref(), "state");
    let cookie_name = cookies::login_name(state.as_deref().unwrap_or_default());
    let started = cookies::values(&headers, &cookie_name).find_map(|value| {
        let (secret, fragment) = value.split_once('.')?;
        let flow = Flow { secret, redirect_uri: site.url(CALLBACK) };
        (Some(flow.state()) == state).then_some((flow, fragment))
    });
    let Some((flow, fragment)) = started else {
        let reason =
            "the state does not match the login cookie; the login has expired, or was started elsewhere";
        return Ok(failure(OidcError::rejected(reason).into(), &headers));
    };
    let fragment = URL_SAFE_NO_PAD.decode(fragment).unwrap_or_default();
    let finishing = async {
        let Some(code) = parameter(query.as_deref(), "code") else {
            let [error, description] = ["error", "error_description"]
                .map(|name| parameter(query.as_deref(), name).unwrap_or_default());
            if error == "invalid_scope" {
                let secret = oidc.retry_secret(&flow).await?;
                return redirect_to_provider(oidc, &site, &secret, &fragment).await;
            }
            let reason = format!("the provider sent no authorization code: {error} {description}");
            return Err(OidcError::rejected(reason.trim_end()).into());
        };
        let identity = Box::pin(oidc.finish_login(&flow, &code)).await?;
        let principal = access.principal_of(&identity)?;
        // The prefix gives the ID the form of a token, so that it is redacted from logs.
        let id = format!("gv_{}", random_secret()?);
        let lifetime = oidc.settings.session_lifetime;
        let expires = node.env.clock.now().saturating_add(lifetime.nanos());
        let session = Session { has_ended: false, expires, identity: access.fit_into_session(identity)? };
        store(&node, oidc, oidc.session_key(&id), session).await;
        // Only the fragment comes from the client, so the redirect cannot leave the web UI.
        let location = format!("{}#{}", site.url(""), percent_encode(&fragment, FRAGMENT));
        let cookie = [(header::SET_COOKIE, site.cookie(cookies::SESSION, &id, lifetime.0.as_secs()))];
        let mut response = (cookie, Redirect::to(location.trim_end_matches('#'))).into_response();
        response.extensions_mut().insert(principal);
        Ok::<Response, Denial>(response)
    };
    let mut response = finishing.await.unwrap_or_else(|denial| failure(denial, &headers));
    response.headers_mut().append(header::SET_COOKIE, site.cookie(&cookie_name, "", 0));
    Ok(response)
}

/// The response to a failed login. It is never a 401, which would open the browser's password dialog.
fn failure(denial: Denial, headers: &HeaderMap) -> Response {
    let mut response = match &denial {
        Denial::Invalid { reason, .. } => ApiError::bad(format!("login failed: {reason}\n")).into_response(),
        _ => denial_response(&denial, headers),
    };
    response.extensions_mut().insert(denial);
    response
}

/// Stores a new or ended session, and sends it to all live nodes.
async fn store(node: &Node, oidc: &Oidc, key: String, session: Session) {
    let (sessions, replication) = (oidc.sessions.clone(), node.replication.clone());
    // A task of its own finishes a logout even if the client disconnects.
    let storing = tokio::spawn(async move {
        if let Err(error) = sessions.store(vec![(key.clone(), session)]).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to store a login or logout; keeping it in memory"
            );
        }
        if let Some(replication) = replication {
            replication.send_session(&sessions, key).await;
        }
    });
    // The task is cancelled only when the node stops.
    let _ = storing.await;
}

/// `POST /auth/logout`: ends the request's session on all nodes.
pub(crate) async fn logout(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let (_, oidc) = enabled(&node)?;
    let mut response = StatusCode::NO_CONTENT.into_response();
    if let Some((key, session)) = oidc.session(&headers) {
        let user = Principal { name: session.identity.name.clone(), method: "oidc", grants: Vec::new() };
        store(&node, oidc, key, Session { has_ended: true, ..session }).await;
        response.extensions_mut().insert(Arc::new(user));
    }
    if let Ok(site) = Site::of(&node.config, &headers) {
        response.headers_mut().insert(header::SET_COOKIE, site.cookie(cookies::SESSION, "", 0));
    }
    Ok(response)
}
