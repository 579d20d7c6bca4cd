//! `POST /stores/claim`: makes a node or its cluster the owner of its stores.

use std::sync::Arc;

use anyhow::Result;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::workers::failure::recheck;

use crate::api::codec::error::ApiError;
use crate::api::codec::respond;
use crate::node::Node;

/// Returns the names of the claimed stores.
pub(crate) async fn claim(State(node): State<Arc<Node>>, headers: HeaderMap) -> Result<Response, ApiError> {
    let claimed = Box::pin(node.compactor.expiry().storage.claim_stores()).await;
    let names = claimed.map_err(|error| ApiError::internal(format!("{error:#}\n")))?;

    // Retention and compaction have failed for as long as a store was not owned.
    recheck(&node.workers).await;

    Ok(respond::json(&node.env.exec, &headers, &names).await)
}
