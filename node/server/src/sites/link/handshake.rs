//! The hub's side of the WebSocket handshake, in which the protocol version is negotiated as a subprotocol.
//!
//! axum's extractor has a socket type of its own. Upgrading with hyper gives both ends of a link the same type.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use grapevine_base::runtime::env::ByteStream;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::call::LinkHandler;
use super::handle::Link;

/// The route that sites connect to, relative to the hub's URL.
pub(crate) const CONNECT_PATH: &str = "/sites/connect";

/// The protocol version. A site offers all versions that it supports, and the hub selects one.
pub(super) const PROTOCOL: &str = "grapevine-link.1";

/// The header that distinguishes the hub's own error responses from those of a proxy or an older release.
pub(super) const HUB_HEADER: &str = "x-grapevine-link";

/// How long the switch from HTTP may take once it is agreed.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// A valid request for a link.
#[derive(Debug)]
pub(crate) struct Upgrade {
    connection: OnUpgrade,
    accept_key: String,
}

impl<S: Sync> FromRequestParts<S> for Upgrade {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let headers = &parts.headers;
        let is_upgrade =
            has_token(headers, UPGRADE, "websocket") && has_token(headers, CONNECTION, "upgrade");
        let connection = parts.extensions.remove::<OnUpgrade>().filter(|_| is_upgrade);
        let (Some(connection), Some(key)) = (connection, headers.get(SEC_WEBSOCKET_KEY)) else {
            let message = "the request is not a WebSocket upgrade; a reverse proxy in front of the hub must use \
                           HTTP/1.1 and forward the `Upgrade` and `Connection` headers";
            return Err(reject(StatusCode::BAD_REQUEST, message));
        };
        if !has_token(headers, SEC_WEBSOCKET_PROTOCOL, PROTOCOL) {
            let message = format!(
                "no common protocol version: the hub supports `{PROTOCOL}`; upgrade the site or the hub, whichever is older"
            );
            return Err(reject(StatusCode::BAD_REQUEST, &message));
        }
        Ok(Upgrade { connection, accept_key: derive_accept_key(key.as_bytes()) })
    }
}

/// Accepts the link of an authenticated site. The link can be used at once, and closes if the response is not delivered.
pub(crate) fn accept(upgrade: Upgrade, handler: Arc<dyn LinkHandler>) -> (Link, Response) {
    let headers = [
        (CONNECTION, "upgrade"),
        (UPGRADE, "websocket"),
        (SEC_WEBSOCKET_ACCEPT, upgrade.accept_key.as_str()),
        (SEC_WEBSOCKET_PROTOCOL, PROTOCOL),
    ];
    let response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
    (Link::spawn(Role::Server, upgraded(upgrade.connection), handler), response)
}

/// An error response that the site reports as the hub's own. The statuses 401 and 403 reject the site's credential.
pub(crate) fn reject(status: StatusCode, message: &str) -> Response {
    (status, [(HUB_HEADER, PROTOCOL)], format!("{message}\n")).into_response()
}

/// Takes the connection over from hyper.
pub(super) async fn upgraded(connection: OnUpgrade) -> anyhow::Result<Box<dyn ByteStream>> {
    Ok(Box::new(TokioIo::new(timeout(UPGRADE_TIMEOUT, connection).await??)))
}

/// Whether a header with a comma-separated list contains `token`.
pub(super) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| item.trim().eq_ignore_ascii_case(token))
}
