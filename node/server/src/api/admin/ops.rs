//! Endpoints for operators: readiness, metrics, configuration, log level, flush and decommission.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::runtime::health::NODE_STUCK;
use grapevine_base::telemetry::logging;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::DATA_DIR_LOST;
pub use grapevine_base::telemetry::version::LOKI_VERSION;
use grapevine_cluster::Cluster;
use grapevine_ingest::ingester::Ingester;
use grapevine_storage::index::Index;
use serde_json::json;

use super::leave_check::ensure_room;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::codec::params::Params;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::codec::respond;
use crate::metadata::rules::Rules;
use crate::node::Node;
use crate::packs::catalog::replaced::successors;
use crate::replication::Replication;

/// Levels that a client may set.
const LOG_LEVELS: [&str; 5] = ["debug", "info", "warn", "error", "trace"];

/// The response to a decommission after which the node does not exit. `grapevine leave` compares it.
pub const LEFT_AND_RUNNING: &str = "the node has left the cluster, and keeps running until it is stopped\n";

/// `GET /ready`: a node serves requests only after WAL replay. In a cluster it must also have joined the ring.
pub async fn ready(State(cluster): State<Option<Arc<Cluster>>>) -> Result<&'static str, ApiError> {
    match cluster.as_ref().and_then(|cluster| cluster.not_ready()) {
        Some(why) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n"))),
        None => Ok("ready\n"),
    }
}

/// [`ready`], which also fails while the data directory is missing or the node is stuck.
pub(crate) async fn ready_with_disk(
    State(metrics): State<Arc<Metrics>>,
    cluster: State<Option<Arc<Cluster>>>,
) -> Result<&'static str, ApiError> {
    match [DATA_DIR_LOST, NODE_STUCK].into_iter().find_map(|kind| metrics.problems.find(kind, "")) {
        Some(problem) => Err(ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {}\n", problem.description),
        )),
        None => ready(cluster).await,
    }
}

/// `GET /services`: lists the node's components, which are all running whenever it responds.
pub async fn services() -> String {
    const PARTS: [&str; 6] = ["compactor", "distributor", "ingester", "querier", "ruler", "server"];
    PARTS.map(|part| format!("{part} => Running\n")).concat()
}

/// `GET /log_level`: returns the current level.
pub async fn log_level(State(config): State<Arc<Config>>) -> Response {
    let level = logging::level().unwrap_or_else(|| config.log.level.clone());
    let body = json!({"message": format!("Current log level is {level}")});
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// `POST /log_level`: sets the level to the `log_level` parameter until the node stops. The messages are Loki's.
pub(crate) async fn set_log_level(params: Params) -> Response {
    let level = params.get("log_level").unwrap_or_default();
    let (status, body) = match LOG_LEVELS.contains(&level) && logging::set_level(level) {
        true => {
            tracing::info!(level, "changed the log level");
            (StatusCode::OK, json!({"status": "success", "message": format!("Log level set to {level}")}))
        }
        false => {
            let text = format!("unrecognized log level \"{level}\"");
            (StatusCode::BAD_REQUEST, json!({"status": "failed", "message": text}))
        }
    };
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// `GET /loki/api/v1/cache/generation_numbers`: always empty, because no cache needs invalidation.
pub(crate) async fn cache_generation(_: Tenants) -> Response {
    // Loki sets no content type, so Go's server detects plain text.
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], "\"\"\n").into_response()
}

/// The response for an unknown route, with the text of Go's router.
pub(crate) async fn not_found() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// `GET /loki/api/v1/status/buildinfo`
pub async fn build_info() -> Response {
    let body = json!({
        "version": LOKI_VERSION,
        "revision": env!("CARGO_PKG_VERSION"),
        "branch": "grapevine",
        "buildUser": "",
        "buildDate": "",
        "goVersion": "",
    });
    ([(header::CONTENT_TYPE, "application/json; charset=UTF-8")], body.to_string()).into_response()
}

/// `GET /metrics`: labeled as the Prometheus text format, which is compatible, unless the client accepts OpenMetrics.
pub async fn metrics(
    State(metrics): State<Arc<Metrics>>,
    State(cluster): State<Option<Arc<Cluster>>>,
    State(rules): State<Arc<Rules>>,
    headers: HeaderMap,
) -> Response {
    let wanted = text(&headers, header::ACCEPT.as_str()).unwrap_or_default();
    let kind = match wanted.contains("application/openmetrics-text") {
        true => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        false => "text/plain; version=0.0.4; charset=utf-8",
    };
    if let Some(cluster) = &cluster {
        cluster.show(&metrics);
    }
    rules.show(&metrics);
    logging::show(&metrics);
    ([(header::CONTENT_TYPE, kind)], metrics.text()).into_response()
}

/// `GET /config`: the effective configuration with secrets redacted. `mode=diff` returns only the settings that differ
/// from the defaults, and `mode=defaults` returns the defaults.
pub async fn config(State(config): State<Arc<Config>>, params: Params) -> Response {
    let text = match params.get("mode") {
        Some("diff") => config.differences_to_toml(),
        Some("defaults") => Config::unsaid().to_toml(),
        _ => config.to_toml(),
    };
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
}

/// `POST /flush`: flushes all heads and uploads the packs on every node, and responds when the chunk store has them.
pub async fn flush(
    State(ingester): State<Arc<Ingester>>,
    State(replication): State<Option<Arc<Replication>>>,
) -> Result<StatusCode, ApiError> {
    // A separate task, so that a client that disconnects does not interrupt the flush.
    let flush = tokio::spawn(async move {
        match &replication {
            Some(replication) => replication.flush_everywhere().await,
            None => ingester.flush_all().await,
        }
    });
    match flush.await {
        Ok(Ok(())) => Ok(StatusCode::NO_CONTENT),
        Ok(Err(error)) => {
            let text = format!(
                "the flush is incomplete; the remaining data is kept and will be uploaded later: \
                 {error:#}\n"
            );
            Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text))
        }
        Err(error) => Err(ApiError::internal(format!("the flush was interrupted: {error}\n"))),
    }
}

/// `GET /packs/replaced`: the keys of packs that are marked for deletion, each with the key of its replacement.
pub(crate) async fn replaced_packs(
    State(index): State<Arc<Index>>,
    State(env): State<Env>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let found = env.exec.run(Lane::Disk, move || successors(&index)).await;
    let found = found.map_err(|error| ApiError::internal(format!("failed to read the index: {error}\n")))?;
    Ok(respond::json(&env.exec, &headers, &found).await)
}

/// `POST /leave`: starts to decommission the node, and responds immediately. `/ring` shows the progress.
pub async fn leave(
    State(replication): State<Option<Arc<Replication>>>,
) -> Result<(StatusCode, &'static str), ApiError> {
    let Some(replication) = replication else {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "this node is standalone: there is no cluster to leave\n",
        ));
    };
    replication.ask_to_leave();
    Ok((StatusCode::ACCEPTED, "decommission started; the node exits after it has handed off its data\n"))
}

/// [`leave`], which with `wait=true` responds only when the decommission has ended, and fails if it did.
pub(crate) async fn decommission(
    State(node): State<Arc<Node>>,
    State(config): State<Arc<Config>>,
    State(replication): State<Option<Arc<Replication>>>,
    UrlParams(params): UrlParams,
) -> Result<(StatusCode, &'static str), ApiError> {
    let refusal = |error: anyhow::Error| {
        ApiError::new(StatusCode::CONFLICT, format!("the node cannot leave: {error:#}\n"))
    };
    ensure_room(&node).await.map_err(refusal)?;
    let accepted = leave(State(replication.clone())).await?;
    let Some(replication) = replication.filter(|_| params.get("wait") == Some("true")) else {
        return Ok(accepted);
    };
    match replication.decommissioned().await {
        Ok(()) if !config.cluster.exit_after_leave => Ok((StatusCode::OK, LEFT_AND_RUNNING)),
        Ok(()) => Ok((StatusCode::OK, "the node has handed off its data and left the cluster\n")),
        Err(error) => Err(ApiError::internal(format!(
            "failed to decommission the node: {error}. It stops and keeps its data; start it again\n"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    /// Checks the responses of a standalone node on Loki's operational endpoints.
    #[tokio::test]
    async fn lokis_operational_endpoints_are_served() {
        let bed = Testbed::new(NOW, &[("limits.max_query_series", "7")]).await;
        for (method, path, status, part) in [
            ("GET", "/ready", 200, "ready\n"),
            ("GET", "/metrics", 200, "loki_build_info{"),
            ("GET", "/config", 200, "max_query_series = 7\n"),
            ("GET", "/config?mode=diff", 200, "[limits]\nmax_query_series = 7\n"),
            ("GET", "/config?mode=defaults", 200, "max_query_series = 500\n"),
            ("GET", "/config?mode=other", 200, "max_query_series = 7\n"),
            ("GET", "/config/tenant/v1/limits", 200, "max_query_series: 7\n"),
            ("GET", "/services", 200, "ingester => Running\n"),
            ("GET", "/log_level", 200, "Current log level is"),
            ("POST", "/log_level", 400, "unrecognized log level"),
            ("GET", "/ring", 200, "is standalone"),
            ("GET", "/distributor/ring", 200, "is standalone"),
            ("GET", "/ruler/ring", 200, "is standalone"),
            ("GET", "/compactor/ring", 200, "is standalone"),
            ("GET", "/indexgateway/ring", 200, "is standalone"),
            ("GET", "/scheduler/ring", 200, "is standalone"),
            ("GET", "/pattern/ring", 200, "is standalone"),
            ("GET", "/ring?format=json", 404, "is standalone"),
            ("GET", "/memberlist", 200, "doesn't use memberlist"),
            ("POST", "/flush", 204, ""),
            ("POST", "/flush/tenant", 204, ""),
            ("GET", "/flush", 405, ""),
            ("GET", "/loki/api/v1/push", 405, ""),
            ("PUT", "/loki/api/v1/push", 405, ""),
            ("GET", "/loki/api/v1/status/buildinfo", 200, "\"version\":\"3."),
            ("GET", "/loki/api/v1/cache/generation_numbers", 200, ""),
            ("GET", "/loki/api/v1/drilldown-limits", 200, "pattern_ingester_enabled"),
            ("GET", "/nowhere", 404, "404 page not found\n"),
        ] {
            let (answered, body) = bed.call(method, path, None).await;
            assert!(answered.as_u16() == status && body.contains(part), "{method} {path}: {answered} {body}");
        }
        bed.push(&[(&[("app", "a")], NOW - SECOND, "text".into(), vec![("id".into(), "12".into())])]).await;
        let group = "name: g\nrules: [{alert: a, expr: 'vector(1)'}, {record: b, expr: 'vector(1)'}]";
        assert_eq!(bed.call_text("POST", "/loki/api/v1/rules/n", &[], group).await.0.as_u16(), 202);
        bed.flush().await;
        let (_, metrics) = bed.call("GET", "/metrics", None).await;
        for line in [
            "loki_distributor_bytes_received_total{tenant=\"fake\"} 4\n",
            "loki_distributor_lines_received_total{tenant=\"fake\"} 1\n",
            "loki_ingester_streams_created_total ",
            "loki_ingester_memory_chunks ",
            "loki_ingester_flush_queue_length ",
            "loki_ingester_chunk_entries_sum 1.0\n",
            "loki_ingester_chunk_size_bytes_count 1\n",
            "loki_ingester_chunk_utilization_sum 0.25\n",
            "loki_ingester_chunk_age_seconds_sum 1.0\n",
            "loki_prometheus_rule_group_rules{rule_group=\"n;g\",user=\"fake\"} 2\n",
            "loki_overrides_defaults{limit_name=\"max_query_series\"} 7.0\n",
            "loki_internal_log_messages_total{level=\"warn\"} ",
            "loki_distributor_structured_metadata_bytes_received_total{tenant=\"fake\"} 4\n",
            "loki_request_duration_seconds_count{method=\"POST\",route=\"loki_api_v1_push\",status_code=\"204\"} 1\n",
        ] {
            assert!(metrics.contains(line), "{line} is not in {metrics}");
        }
        let (_, diff) = bed.call("GET", "/config?mode=diff", None).await;
        assert!(!diff.contains("max_line_size") && diff.contains("data_dir"), "{diff}");
    }
}
