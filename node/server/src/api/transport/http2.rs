//! Serves an HTTP/2 connection, as gRPC clients need it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::middleware::from_fn;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tower::ServiceExt;

use super::connections::Connections;
use crate::api::middleware::shared::Shared;
use crate::api::write::grpc;

/// The first bytes of every connection.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Maximum number of concurrent requests on a connection. Clients queue further ones.
const STREAMS_MAX: u32 = 32;
/// Maximum size of the URL and the headers of a request. A query in the URL and a token can each have 64 KiB.
const HEAD_BYTES_MAX: u32 = 144 << 10;
/// A silent client is pinged after this time, and disconnected if it does not respond within the same time.
const PING_AFTER: Duration = Duration::from_secs(75);
/// During shutdown, how long a connection without requests stays open. Idle gRPC clients do not notice the shutdown.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// Serves routes until the client disconnects, or until `stop` has completed and the requests in flight have finished.
pub(crate) async fn serve(
    routes: Router,
    connections: Connections,
    io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    stop: impl Future<Output = ()>,
) -> hyper::Result<()> {
    // Each request in flight holds a reference.
    let active = Arc::new(());
    let counter = Arc::downgrade(&active);
    let window = connections.window_bytes();
    let service = service_fn(move |mut request: Request<Incoming>| {
        // The checks of a request's origin read this header, which HTTP/2 replaces with the URI's authority.
        if let Some(Ok(host)) = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str())) {
            request.headers_mut().insert(header::HOST, host);
        }
        let room = (!request.body().is_end_stream()).then(|| connections.try_admit_window());
        let routes = if matches!(room, Some(None)) { rejection() } else { routes.clone() };
        let (response, active) = (routes.oneshot(request), counter.upgrade());
        async move {
            let _held = (active, room);
            response.await
        }
    });
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_stream_window_size(window)
        // Requests that wait for memory must not block the one that has it.
        .initial_connection_window_size(STREAMS_MAX * window)
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_AFTER);
    let connection = http.serve_connection(TokioIo::new(io), service);
    tokio::pin!(connection);
    tokio::select! {
        ended = connection.as_mut() => return ended,
        () = stop => connection.as_mut().graceful_shutdown(),
    }
    loop {
        let was_idle = Arc::strong_count(&active) == 1;
        match timeout(CLOSE_WAIT, connection.as_mut()).await {
            Ok(ended) => return ended,
            Err(_) if was_idle && Arc::strong_count(&active) == 1 => return Ok(()),
            Err(_) => {}
        }
    }
}

/// Responds to a request whose body has no room. It cannot wait, because its client sends a window of the body in any case.
fn rejection() -> Router {
    let text = "the node has no memory for more concurrent requests; retry later, or raise `memory.budget`\n";
    let reject = move || async move { (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "1")], text) };

    Router::new().fallback(reject).layer(Shared(from_fn(grpc::translate)))
}
