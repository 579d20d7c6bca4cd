//! The routes below `/site`, with which a node joins a hub, leaves it, and reports on its link.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;

use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::respond;
use crate::api::middleware::audit::Notes;
use crate::node::Node;
use crate::sites::token::{TOKEN_BYTES_MAX, Token};
use crate::sites::uplink::error::{ConnectError, MembershipError};
use crate::sites::uplink::json::JoinRequest;

/// `GET /site`
pub(crate) async fn status(State(node): State<Arc<Node>>, headers: HeaderMap) -> Response {
    respond::json(&node.env.exec, &headers, &node.uplink.report()).await
}

/// `POST /site/join`
pub(crate) async fn join(
    State(node): State<Arc<Node>>,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, ApiError> {
    let notes = Notes::of(request.extensions());
    let body = read_body(request, 2 * TOKEN_BYTES_MAX).await?;
    // The parser's error could quote the token.
    let JoinRequest { token, no_check } = serde_json::from_slice(&body)
        .map_err(|_| ApiError::bad("invalid request body; expected JSON such as {\"token\": \"TOKEN\"}\n"))?;
    let token = token.parse::<Token>().map_err(|error| ApiError::bad(format!("{error}\n")))?;
    notes.set("site", || token.name.clone());
    notes.set("hub", || token.urls.join(" "));
    if Box::pin(node.hub.authenticate(&token.name, &token.secret)).await.is_ok() {
        let text =
            "this node is the hub that issued the token; run the command at the site, or check --addr\n";
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    let report = node.uplink.join(&token, !no_check).await.map_err(failure)?;
    Ok(respond::json(&node.env.exec, &headers, &report).await)
}

/// `POST /site/leave`
pub(crate) async fn leave(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let report = node.uplink.leave().await.map_err(failure)?;
    Ok(respond::json(&node.env.exec, &headers, &report).await)
}

fn failure(error: MembershipError) -> ApiError {
    let status = match error {
        MembershipError::Configured => StatusCode::CONFLICT,
        MembershipError::Connect(ConnectError::Rejected(_)) | MembershipError::TooLarge => {
            StatusCode::BAD_REQUEST
        }
        MembershipError::Connect(ConnectError::Unreachable(_)) => StatusCode::SERVICE_UNAVAILABLE,
        MembershipError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ApiError::new(status, format!("{error}\n"))
}
