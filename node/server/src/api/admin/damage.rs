//! Lists the damage that a node could not repair, and acknowledges it.

use std::sync::Arc;

use axum::extract::{FromRef, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::damage::{Damage, DamageReport};
use serde::{Deserialize, Serialize};

use crate::api::codec::error::ApiError;
use crate::api::state::ApiState;
use crate::metadata::nodes::{EVICTED_DAYS, LOST_DAYS};
use crate::replication::Replication;
use crate::replication::records::NodeRecords;

/// The node's registry of damage.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    damage: Arc<Damage>,
    metrics: Arc<Metrics>,
    records: Option<Arc<NodeRecords>>,
    deletes: Arc<Deletes>,
    replication: Option<Arc<Replication>>,
}

impl FromRef<ApiState> for Registry {
    fn from_ref(state: &ApiState) -> Self {
        Registry {
            damage: state.0.damage.clone(),
            metrics: state.0.metrics.clone(),
            records: state.0.records.clone(),
            deletes: state.0.deletes.clone(),
            replication: state.0.replication.clone(),
        }
    }
}

impl Registry {
    fn describe(&self, kind: &str) -> Option<String> {
        let problems = self.metrics.problems.all().remove(kind)?;

        problems.into_values().map(|problem| problem.description).reduce(|all, next| format!("{all}; {next}"))
    }

    async fn give_up_held_deletes(&self) -> anyhow::Result<()> {
        for (tenant, id) in self.deletes.give_up_held().await? {
            tracing::info!(tenant, id, "an operator gave up a held delete request");
            if let Some(replication) = &self.replication {
                replication.tell_delete(&tenant, &id).await;
            }
        }
        Ok(())
    }
}

/// The response of both endpoints.
#[derive(Debug, Serialize, Deserialize)]
pub struct DamageResponse {
    /// The damage on this node.
    #[serde(flatten)]
    pub report: DamageReport,
    /// Describes the days of which the cluster may have no copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_days: Option<String>,
}

/// `GET /damage`
pub(crate) async fn list(State(registry): State<Registry>) -> Result<Response, ApiError> {
    respond(&DamageResponse { report: registry.damage.report(), lost_days: registry.describe(LOST_DAYS) })
}

fn respond(response: &DamageResponse) -> Result<Response, ApiError> {
    let body = serde_json::to_string(response).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/json; charset=UTF-8")], body).into_response())
}

/// `POST /damage/acknowledge`: accepts all current damage as permanent, and lists it.
pub(crate) async fn acknowledge(State(registry): State<Registry>) -> Result<Response, ApiError> {
    let evicted_days = registry.metrics.problems.find(EVICTED_DAYS, "").map(|problem| problem.description);
    let lost_days = registry.describe(LOST_DAYS).or(evicted_days);
    let mut saved = registry.damage.acknowledge().await.map_err(anyhow::Error::from);
    if let Some(records) = &registry.records {
        saved = saved.and(Box::pin(records.acknowledge()).await);
    }
    saved = saved.and(Box::pin(registry.give_up_held_deletes()).await);
    saved.map_err(|error| ApiError::internal(format!("failed to save the acknowledgement: {error}\n")))?;
    respond(&DamageResponse { report: registry.damage.report(), lost_days })
}
