//! `GET /capacity`: the disk usage and growth of all nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use grapevine_cluster::capacity::{Grows, NodeCapacity, members};

use crate::api::codec::respond;

/// Reports the daily ingestion volume and the remaining capacity.
pub async fn capacity(
    State(own): State<Arc<dyn Grows>>,
    State(cluster): State<Option<Arc<Cluster>>>,
    State(env): State<Env>,
    headers: HeaderMap,
) -> Response {
    let (members, cold_store) = tokio::join!(members(&*own, cluster.as_deref()), own.cold_store());
    let members: Vec<NodeCapacity> =
        members.into_iter().map(|member| NodeCapacity { member, cold_store: cold_store.clone() }).collect();
    respond::json(&env.exec, &headers, &members).await
}
