//! Lists the damage that a node could not repair, and acknowledges it.

use std::sync::Arc;

use axum::extract::{FromRef, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use grapevine_ingest::ingester::damage::Damage;

use crate::api::codec::error::ApiError;
use crate::api::state::ApiState;
use crate::replication::records::NodeRecords;

/// The node's registry of damage.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    damage: Arc<Damage>,
    records: Option<Arc<NodeRecords>>,
}

impl FromRef<ApiState> for Registry {
    fn from_ref(state: &ApiState) -> Self {
        Registry { damage: state.0.damage.clone(), records: state.0.records.clone() }
    }
}

/// `GET /damage`
pub(crate) async fn list(State(Registry { damage, .. }): State<Registry>) -> Result<Response, ApiError> {
    let body =
        serde_json::to_string(&damage.report()).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/json; charset=UTF-8")], body).into_response())
}

/// `POST /damage/acknowledge`: accepts all current damage as permanent, and lists it.
pub(crate) async fn acknowledge(State(registry): State<Registry>) -> Result<Response, ApiError> {
    let mut saved = registry.damage.acknowledge().await.map_err(anyhow::Error::from);
    if let Some(records) = &registry.records {
        saved = saved.and(Box::pin(records.acknowledge()).await);
    }
    saved.map_err(|error| ApiError::internal(format!("failed to save the acknowledgement: {error}\n")))?;
    list(State(registry)).await
}
