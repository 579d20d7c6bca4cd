//! `GET /capacity`: the disk usage and growth of all nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::{Grows, members};

use crate::api::codec::respond;

/// Reports the daily ingestion volume and the remaining capacity.
pub async fn capacity(
    State(own): State<Arc<dyn Grows>>,
    State(cluster): State<Option<Arc<Cluster>>>,
    State(env): State<Env>,
    headers: HeaderMap,
) -> Response {
    let members = members(&*own, cluster.as_deref()).await;
    respond::json(&env.exec, &headers, &members).await
}
