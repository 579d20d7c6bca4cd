//! The routes under `/alerts/`, which give the web UI what Loki's and Alertmanager's APIs lack.

pub(crate) mod alertmanager;
pub mod alerts;
pub(crate) mod backtest;
mod edit;
mod overview;
mod receivers;
pub(crate) mod rule_access;
pub mod rules;
#[cfg(test)]
mod tests;

use axum::Router;
use axum::routing::get;

use super::state::ApiState;

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route("/alerts/summary", get(overview::summary))
        .route("/alerts/rules", get(overview::rules).post(edit::save).delete(edit::remove))
        .route("/alerts/receivers", get(receivers::list))
}
