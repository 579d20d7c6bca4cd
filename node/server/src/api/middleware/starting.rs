//! The startup gate, which responds with 503 until the node is ready.
//!
//! Replaying a large WAL takes time. The node listens from the start, so that load balancers and operators get a reason instead
//! of a refused connection, which would look like a crashed node.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tower::ServiceExt;

use crate::api::write::senders::translate::Client;

/// Seconds after which a client may retry.
const RETRY_AFTER: &str = "1";

/// The startup gate. It forwards requests to the node's routes once they are set. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Door(Arc<OnceLock<Router>>);

impl Door {
    /// Opens the gate permanently. All later requests go to these routes.
    pub fn open(&self, routes: Router) {
        // If the gate is already open, it keeps its routes.
        let _ = self.0.set(routes);
    }

    /// The router that the listener serves.
    pub fn routes(self) -> Router {
        Router::new().fallback(move |request: Request| {
            let door = self.clone();
            async move { door.respond(request).await }
        })
    }

    async fn respond(&self, request: Request) -> Response {
        match self.0.get() {
            Some(routes) => routes.clone().oneshot(request).await.unwrap_or_else(|never| match never {}),
            None => {
                Client::of_prefixed(request.uri().path(), request.headers()).adapt(starting_response()).await
            }
        }
    }
}

fn starting_response() -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::RETRY_AFTER, RETRY_AFTER)];
    let text = "not ready: the write-ahead log is being replayed\n";
    (StatusCode::SERVICE_UNAVAILABLE, headers, text).into_response()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::extract::Request;
    use axum::routing::get;

    use super::Door;

    #[tokio::test]
    async fn the_startup_gate_explains_its_rejections_until_it_opens() {
        let door = Door::default();
        let ask = || async { door.respond(Request::new(Body::empty())).await.status().as_u16() };
        assert_eq!(ask().await, 503);
        door.open(Router::new().route("/", get(|| async { "here" })));
        assert_eq!(ask().await, 200);
    }
}
