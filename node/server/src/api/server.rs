//! The router: all routes, and the middleware for authentication, memory limits and request metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRef, MatchedPath, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use grapevine_access::Access;
use grapevine_base::telemetry::metrics::{self, Metrics};
use tokio::time::Instant;
use tower::ServiceExt;

use super::admin::{backup, capacity, clock, damage, delete, doctor, ops, ring, site, sites, workers};
use super::alerting::{self, alertmanager, alerts, rules};
pub use super::codec::header::{org_id, text};
pub use super::codec::request::{Tenants, UrlParams};
use super::login;
use super::middleware::rebinding::{self, Names};
use super::middleware::{audit, auth, cross_site, memory, misdirected, policy, prefix, progressive};
use super::read::{detected, legacy, patterns, published, query, tail, volume};
use super::state::ApiState;
use super::transport::listen::Peer;
use super::ui::{dashboards, page, searches};
use super::write::{gelf, grpc, ingest, senders, upload};
use crate::node::Node;

/// All routes of a node, behind the auth middleware if users are configured.
pub fn router(node: Arc<Node>) -> Router {
    // This layer must stay next to the handlers: a policy does not pass to a task that middleware spawns.
    let routes = routes().layer(from_fn_with_state(node.clone(), policy::apply));
    let routes = routes.layer(from_fn_with_state(node.clone(), memory::within_budget));
    let routes = if node.audit.is_some() { routes.layer(from_fn(audit::note_user)) } else { routes };
    let routes = match node.access.clone() {
        Some(access) => routes.layer(from_fn_with_state((node.clone(), access), auth::guard)),
        None => routes,
    };
    // No DNS rebinding check is needed with TLS, which proves the host name, or if each client must present a secret. A page
    // in a browser at the address of a trusted proxy needs none: it can set the user header.
    let http = &node.config.http;
    let routes = match http.has_tls() || node.access.is_some() && http.user_header.is_empty() {
        true => routes,
        false => routes.layer(from_fn_with_state(Names(http.names.clone()), rebinding::guard)),
    };
    let routes = match node.config.oidc.is_enabled() {
        true => routes.layer(from_fn_with_state(node.clone(), login::catch_up)),
        false => routes,
    };
    let routes = routes.layer(from_fn(cross_site::guard)).layer(from_fn(explain_unknown_path));
    let routes = match node.audit.clone().zip(node.access.clone()) {
        Some((trail, access)) => {
            let recorder = audit::Recorder { trail, access, tenancy: node.config.server.tenancy };
            routes.layer(from_fn_with_state(recorder, audit::record))
        }
        None => routes,
    };
    let routes = routes.layer(from_fn(senders::translate::responses));
    let routes = routes.layer(from_fn_with_state(node.metrics.clone(), measure));
    let routes = routes.layer(from_fn_with_state(node.clone(), progressive::offer));
    let prefix = node.config.http.path_prefix.clone();
    prefix::below(&prefix, routes.with_state(ApiState(node)))
}

impl FromRef<(Arc<Node>, Arc<Access>)> for auth::Door {
    fn from_ref((node, access): &(Arc<Node>, Arc<Access>)) -> Self {
        let (exec, tenancy) = (node.env.exec.clone(), node.config.server.tenancy);
        auth::Door { access: access.clone(), exec, tenancy }
    }
}

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route("/loki/api/v1/push", post(ingest::push))
        .route("/api/prom/push", post(ingest::push_prom))
        .route("/otlp/v1/logs", post(ingest::otlp))
        .route("/v1/logs", post(ingest::otlp))
        .route(grpc::OTLP_PATH, post(grpc::export))
        .route(grpc::LOKI_PATH, post(grpc::push))
        .route("/gelf", gelf::route(None))
        .route("/upload", post(upload::upload))
        .route("/loki/api/v1/query", get(query::instant).post(query::instant))
        .route("/loki/api/v1/query_range", get(query::range).post(query::range))
        .route("/loki/api/v1/labels", get(query::labels).post(query::labels))
        .route("/loki/api/v1/label", get(query::labels).post(query::labels))
        .route("/loki/api/v1/label/{name}/values", get(query::label_values).post(query::label_values))
        .route("/loki/api/v1/series", get(query::series).post(query::series))
        .route("/loki/api/v1/tail", get(tail::tail))
        .route("/api/prom/tail", get(tail::tail_legacy))
        .route("/loki/api/v1/index/stats", get(volume::stats).post(volume::stats))
        .route("/loki/api/v1/index/shards", get(volume::shards).post(volume::shards))
        .route("/loki/api/v1/index/volume", get(volume::instant).post(volume::instant))
        .route("/loki/api/v1/index/volume_range", get(volume::range).post(volume::range))
        .route("/loki/api/v1/drilldown-limits", get(published::drilldown))
        .route("/config/tenant/v1/limits", get(published::tenant_limits))
        .route("/loki/api/v1/cache/generation_numbers", get(ops::cache_generation))
        .route("/prometheus/api/v1/rules", get(rules::prometheus_rules))
        .route("/prometheus/api/v1/alerts", get(rules::prometheus_alerts))
        .route("/prometheus/api/v1/rules/test", post(alerts::try_rules))
        .route("/alerts/test", post(alerts::test))
        .route("/alertmanager/api/v2/alerts", get(alertmanager::alerts))
        .route("/alertmanager/api/v2/silences", get(alertmanager::silences).post(alerts::set_silence))
        .route("/alertmanager/api/v2/silence/{id}", get(alerts::silence).delete(alerts::end_silence))
        .route("/api/prom/query", get(legacy::query).post(legacy::query))
        .route("/api/prom/label", get(legacy::labels).post(legacy::labels))
        .route("/api/prom/label/{name}/values", get(legacy::label_values).post(legacy::label_values))
        .route("/api/prom/series", get(query::series).post(query::series))
        .route(
            "/loki/api/v1/delete",
            get(delete::list).post(delete::create).put(delete::create).delete(delete::cancel),
        )
        .route("/loki/api/v1/patterns", get(patterns::patterns).post(patterns::patterns))
        .route("/loki/api/v1/detected_labels", get(detected::labels).post(detected::labels))
        .route("/loki/api/v1/detected_fields", get(detected::fields).post(detected::fields))
        .route(
            "/loki/api/v1/detected_field/{name}/values",
            get(detected::field_values).post(detected::field_values),
        )
        .route("/loki/api/v1/format_query", get(query::format).post(query::format))
        .route("/loki/api/v1/status/buildinfo", get(ops::build_info))
        .route("/ready", get(ops::ready_with_disk))
        .route("/ring", get(ring::with_storage))
        .route("/metrics", get(ops::metrics))
        .route("/config", get(ops::config))
        .route("/flush", post(ops::flush))
        .route("/flush/tenant", post(ops::flush))
        .route("/packs/replaced", get(ops::replaced_packs))
        .route("/backup", get(backup::info))
        .route("/backup/flush", post(backup::flush))
        .route("/backup/packs", get(backup::packs))
        .route("/backup/result", post(backup::record))
        .route("/leave", post(ops::decommission))
        .route("/workers", get(workers::list))
        .route("/workers/{name}/{order}", post(workers::order))
        .route("/damage", get(damage::list))
        .route("/damage/acknowledge", post(damage::acknowledge))
        .route("/searches", get(searches::list))
        .route("/searches/{name}", put(searches::save).delete(searches::forget))
        .route("/dashboards", get(dashboards::list))
        .route("/dashboards/{name}", get(dashboards::export).put(dashboards::save).delete(dashboards::delete))
        .route("/site", get(site::status))
        .route("/site/join", post(site::join))
        .route("/site/leave", post(site::leave))
        .route("/capacity", get(capacity::capacity))
        .route("/doctor", post(doctor::diagnose))
        .route("/clock", get(clock::status))
        .route("/clock/confirm", post(clock::confirm))
        .route("/ring/forget/{name}", post(ring::forget))
        .route("/ring/revoke/{name}", post(ring::revoke))
        .route("/ring/rotate-key", post(ring::rotate_key))
        .route("/services", get(ops::services))
        .route("/log_level", get(ops::log_level).post(ops::set_log_level))
        .merge(alerting::routes())
        .merge(login::routes())
        .merge(sites::routes())
        .merge(ring_routes())
        .merge(rule_routes("/loki/api/v1/rules"))
        .merge(rule_routes("/api/prom/rules"))
        .route_layer(from_fn(reject_head))
        .merge(senders::routes())
        .merge(page::routes())
        .fallback(ops::not_found)
}

/// Explains a push to an unknown path, also if authentication rejects it for lack of the `admin` permission.
async fn explain_unknown_path(request: Request, next: Next) -> Response {
    let hint = misdirected::unknown_path(&request, request.extensions().get::<Peer>().map(|peer| peer.0));
    misdirected::append(next.run(request).await, hint).await
}

/// Limits routes to pushes, for the gRPC port.
pub fn only_pushes(routes: Router) -> Router {
    let text = "404 page not found\nthis port accepts only logs; send other requests to the HTTP port\n";
    let others = Router::new().fallback(move || async move { (StatusCode::NOT_FOUND, text) });
    let others = others.layer(from_fn(explain_unknown_path));
    Router::new().fallback(move |request: Request| async move {
        let routes = if auth::is_push(request.uri().path()) { routes } else { others };
        routes.oneshot(request).await
    })
}

/// Rejects HEAD, which Loki's routes do not allow but axum would serve on every GET route. There are two exceptions:
/// Loki accepts any method on `/metrics`, and `wget --spider` and monitoring tools send HEAD to `/ready`.
async fn reject_head(request: Request, next: Next) -> Response {
    if request.method() == Method::HEAD && !["/metrics", "/ready"].contains(&request.uri().path()) {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    next.run(request).await
}

/// Every node runs all of Loki's components, so all ring paths show the same ring.
fn ring_routes() -> Router<ApiState> {
    const PATHS: [&str; 7] = [
        "/distributor/ring",
        "/ruler/ring",
        "/compactor/ring",
        "/indexgateway/ring",
        "/scheduler/ring",
        "/pattern/ring",
        "/memberlist",
    ];
    PATHS.into_iter().fold(Router::new(), |routes, path| routes.route(path, get(ring::with_storage)))
}

fn rule_routes(root: &str) -> Router<ApiState> {
    Router::new()
        .route(root, get(rules::list))
        .route(
            &format!("{root}/{{namespace}}"),
            get(rules::list_namespace).post(rules::create).delete(rules::remove_namespace),
        )
        .route(&format!("{root}/{{namespace}}/{{group}}"), get(rules::group).delete(rules::remove))
}

async fn measure(State(metrics): State<Arc<Metrics>>, request: Request, next: Next) -> Response {
    let method = request.method().to_string();
    let route =
        request.extensions().get::<MatchedPath>().map_or("other".to_owned(), |path| label(path.as_str()));
    let began = Instant::now();
    let response = next.run(request).await;
    let status_code = response.status().as_str().to_owned();
    let labels = metrics::Request { method, route, status_code };
    metrics.request_seconds.get_or_create(&labels).observe(began.elapsed().as_secs_f64());
    response
}

/// The `route` label for a path, as in Loki's metrics: `loki_api_v1_label_name_values`.
fn label(path: &str) -> String {
    let words = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    match words.collect::<Vec<_>>().join("_").to_ascii_lowercase() {
        label if label.is_empty() => "root".to_owned(),
        label => label,
    }
}
