//! The endpoints that `grapevine backup` calls.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use grapevine_base::runtime::exec::Lane;

use crate::api::codec::error::ApiError;
use crate::api::codec::respond;
use crate::backup::RunningNode;
use crate::backup::source::{DirectoryId, NodeInfo, Settings};
use crate::node::Node;

/// The size limit of a run's result.
const RESULT_BYTES_MAX: usize = 64 << 10;

/// `GET /backup`: identifies the node's data directory, and says where its packs are.
pub(crate) async fn info(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let dir = node.env.data_dir.clone();
    let directory = node.env.exec.run(Lane::Disk, move || DirectoryId::of(&dir)).await;
    let directory = directory
        .map_err(|error| ApiError::internal(format!("cannot read the data directory: {error}\n")))?;
    let info = NodeInfo { directory, settings: Settings::of(&node.config), cluster: node.cluster_info() };
    Ok(respond::json(&node.env.exec, &headers, &info).await)
}

/// `POST /backup/flush`: like `POST /flush`, and responds with whether the node has received its peers' new packs.
pub(crate) async fn flush(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let exec = node.env.exec.clone();
    // A client that disconnects must not interrupt the flush.
    let flushed = tokio::spawn(async move { RunningNode::flush(&*node).await }).await;
    match flushed.unwrap_or_else(|error| Err(error.into())) {
        Ok(is_in_sync) => Ok(respond::json(&exec, &headers, &is_in_sync).await),
        Err(error) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}\n"))),
    }
}

/// `GET /backup/packs`: the packs that the index knows.
pub(crate) async fn packs(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let inventory = node.inventory().await;
    let inventory =
        inventory.map_err(|error| ApiError::internal(format!("cannot read the index: {error:#}\n")))?;
    Ok(respond::json(&node.env.exec, &headers, &inventory).await)
}

/// `POST /backup/result`: records the result of a run.
pub(crate) async fn record(State(node): State<Arc<Node>>, body: Body) -> Result<StatusCode, ApiError> {
    let invalid =
        |error: String| ApiError::new(StatusCode::BAD_REQUEST, format!("invalid backup result: {error}\n"));
    let body =
        axum::body::to_bytes(body, RESULT_BYTES_MAX).await.map_err(|error| invalid(error.to_string()))?;
    node.record_backup(serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))?).await;
    Ok(StatusCode::NO_CONTENT)
}
