//! `GET /clock` and `POST /clock/confirm`: the time that retention acts on.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;

use crate::api::codec::error::ApiError;
use crate::api::codec::respond;
use crate::compactor::clock_check::ClockCheck;
use crate::node::Node;

/// Returns the wall time and the confirmed time.
pub(crate) async fn status(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    Ok(respond::json(&node.env.exec, &headers, &check(&node)?.status()).await)
}

/// Accepts the wall time, and returns the same as [`status`].
pub(crate) async fn confirm(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    check(&node)?.confirm().await;
    status(State(node), headers).await
}

fn check(node: &Node) -> Result<&ClockCheck, ApiError> {
    node.compactor.clock_check().ok_or_else(|| ApiError::internal("this node does not check its clock\n"))
}
