//! Endpoints that return a tenant's limits, from which Grafana's Logs Drilldown decides what to offer.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use grapevine_base::config::limits::{Limits, TenantLimits};
use grapevine_base::config::units::Period;
use grapevine_base::telemetry::version::LOKI_VERSION;
use serde_json::{Value as Json, json};

use crate::api::codec::request::Tenants;

/// A tenant's limits by name.
fn published(limits: &Limits) -> serde_json::Map<String, Json> {
    let mut all = match serde_json::to_value(limits) {
        Ok(Json::Object(all)) => all,
        _ => serde_json::Map::new(),
    };
    // Grafana reads this one as a string with a unit, even if it is zero.
    if limits.retention_period == Period::ZERO {
        all.insert("retention_period".into(), Json::String("0s".into()));
    }
    all
}

fn limits_of<'a>(limits: &'a TenantLimits, tenants: &Tenants) -> &'a Limits {
    limits.of(tenants.0.first().map_or("", |tenant| &**tenant))
}

/// `GET /loki/api/v1/drilldown-limits`
pub(crate) async fn drilldown(State(limits): State<Arc<TenantLimits>>, tenants: Tenants) -> Response {
    let body = json!({
        "limits": published(limits_of(&limits, &tenants)),
        "pattern_ingester_enabled": true,
        "version": LOKI_VERSION,
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// `GET /config/tenant/v1/limits`: YAML, one limit a line.
pub async fn tenant_limits(State(limits): State<Arc<TenantLimits>>, tenants: Tenants) -> Response {
    let text = yaml(&published(limits_of(&limits, &tenants)));
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
}

/// Formats the limits as YAML, in which any JSON value is valid.
fn yaml(limits: &serde_json::Map<String, Json>) -> String {
    limits.iter().map(|(name, value)| format!("{name}: {value}\n")).collect()
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::Limits;

    use super::{published, yaml};

    #[test]
    fn limits_are_published_by_lokis_names() {
        let limits = published(&Limits::default());
        assert_eq!(limits["max_query_series"], 500);
        assert_eq!(limits["max_line_size"], "256KB");
        assert_eq!((&limits["volume_enabled"], &limits["retention_period"]), (&true.into(), &"0s".into()));
        let text = yaml(&limits);
        assert!(text.contains("max_query_series: 500\n") && text.contains("max_line_size: \"256KB\"\n"));
    }
}
