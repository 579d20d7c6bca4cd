//! Middleware that tells the node's time to an agent that asks for it.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use grapevine_pipeline::host_protocol::TIME_HEADER;

use crate::api::codec::header::text;
use crate::node::Node;

pub(crate) async fn tell(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let nonce: Option<u32> = text(request.headers(), TIME_HEADER).and_then(|nonce| nonce.parse().ok());
    let is_cacheable = request.method().is_safe();
    let mut response = next.run(request).await;

    let statement = nonce.map(|nonce| format!("{nonce} {}", node.env.clock.now() / 1_000_000_000));
    if let Some(value) = statement.and_then(|statement| HeaderValue::try_from(statement).ok()) {
        response.headers_mut().insert(TIME_HEADER, value);
        if is_cacheable {
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
    }

    response
}
