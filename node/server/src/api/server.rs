//! The router: the routes of the table, and the middleware for authentication, memory limits and request metrics.

use std::sync::Arc;

use axum::extract::{FromRef, MatchedPath, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_request};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use grapevine_access::Access;
use grapevine_base::telemetry::metrics::{self, Metrics};
use tokio::time::Instant;
use tower::ServiceExt;

use super::admin::ops;
pub use super::codec::header::{org_id, text};
pub use super::codec::request::{Tenants, UrlParams};
use super::login;
use super::middleware::rebinding::{self, Names};
use super::middleware::shared::Shared;
use super::middleware::{
    audit, auth, cross_site, host_credential, memory, misdirected, node_time, policy, prefix, progressive,
    stuck,
};
use super::routes::class::Class;
use super::routes::route::mount;
use super::routes::table;
use super::state::ApiState;
use super::transport::listen::Peer;
use super::write::senders;
use crate::node::Node;

/// All routes of a node, behind the auth middleware if users are configured.
pub fn router(node: Arc<Node>) -> Router {
    let routes = routes().layer(Shared((
        from_fn_with_state(node.clone(), memory::within_budget),
        // This layer must stay next to the handlers: a policy does not pass to a task that middleware spawns.
        from_fn_with_state(node.clone(), policy::apply),
    )));
    let routes = if node.audit.is_some() { routes.layer(Shared(from_fn(audit::note_user))) } else { routes };
    let routes = match node.access.clone() {
        Some(access) => routes.layer(Shared(from_fn_with_state((node.clone(), access), auth::guard))),
        None => routes,
    };
    let routes = routes.layer(Shared((
        from_fn_with_state(node.clone(), node_time::tell),
        from_fn_with_state(node.clone(), host_credential::guard),
    )));
    // No DNS rebinding check is needed with TLS, which proves the host name, or if each client must present a secret. A page
    // in a browser at the address of a trusted proxy needs none: it can set the user header.
    let http = &node.config.http;
    let routes = match http.has_tls() || node.access.is_some() && http.user_header.is_empty() {
        true => routes,
        false => routes.layer(Shared(from_fn_with_state(Names(http.names.clone()), rebinding::guard))),
    };
    let routes = match node.config.oidc.is_enabled() {
        true => routes.layer(Shared(from_fn_with_state(node.clone(), login::catch_up))),
        false => routes,
    };
    let own_origin = cross_site::OwnOrigin::of(&node.config.oidc.external_url);
    let routes = routes.layer(Shared((
        from_fn(explain_unknown_path),
        from_fn_with_state(own_origin, cross_site::guard_with),
    )));
    let routes = match node.audit.clone().zip(node.access.clone()) {
        Some((trail, access)) => {
            let recorder = audit::Recorder { trail, access, tenancy: node.config.server.tenancy };
            routes.layer(Shared(from_fn_with_state(recorder, audit::record)))
        }
        None => routes,
    };
    let routes = routes.layer(Shared((
        map_request(classify),
        from_fn_with_state(node.clone(), progressive::offer),
        from_fn_with_state(node.metrics.clone(), measure),
        from_fn(senders::translate::responses),
        from_fn_with_state(node.env.exec.health().clone(), stuck::give_up),
    )));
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
    mount(table::all())
        .route_layer(Shared((Extension(senders::receive::Counters::default()), from_fn(reject_head))))
        .fallback(ops::not_found)
}

/// Adds the class of its route to a request, for the inner layers.
async fn classify(mut request: Request) -> Request {
    let class = table::class_of(&request);
    request.extensions_mut().insert(class);
    request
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
        let routes = if table::class_of(&request).is_push() { routes } else { others };
        routes.oneshot(request).await
    })
}

/// Rejects HEAD unless the route allows it. axum would serve it on every GET route.
async fn reject_head(request: Request, next: Next) -> Response {
    if request.method() == Method::HEAD && !Class::of(request.extensions()).allows_head {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    next.run(request).await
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
