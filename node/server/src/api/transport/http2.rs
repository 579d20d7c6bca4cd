//! Serves an HTTP/2 connection, as gRPC clients need it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderValue, Request, header};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tower::ServiceExt;

/// The first bytes of every connection.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Maximum number of concurrent requests on a connection. Clients queue further ones.
const STREAMS_MAX: u32 = 32;
/// How much of a body is buffered before its handler reads it. The window of the connection is the sum for all requests, so
/// that those which wait for memory cannot block the one that has it.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Maximum size of the URL and the headers of a request. A query in the URL and a token can each have 64 KiB.
const HEAD_BYTES_MAX: u32 = 144 << 10;
/// A silent client is pinged after this time, and disconnected if it does not respond within the same time.
const PING_AFTER: Duration = Duration::from_secs(75);
/// During shutdown, how long a connection without requests stays open. Idle gRPC clients do not notice the shutdown.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// Serves routes until the client disconnects, or until `stop` has completed and the requests in flight have finished.
pub(crate) async fn serve(
    routes: Router,
    io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    stop: impl Future<Output = ()>,
) -> hyper::Result<()> {
    // Each request in flight holds a reference.
    let active = Arc::new(());
    let counter = Arc::downgrade(&active);
    let service = service_fn(move |mut request: Request<Incoming>| {
        // The checks of a request's origin read this header, which HTTP/2 replaces with the URI's authority.
        if let Some(Ok(host)) = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str())) {
            request.headers_mut().insert(header::HOST, host);
        }
        let (response, active) = (routes.clone().oneshot(request), counter.upgrade());
        async move {
            let _active = active;
            response.await
        }
    });
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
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
