//! The connection loop, with a timeout for request headers and a graceful shutdown.
//!
//! axum's own loop has no header timeout, so slow clients could use up all file descriptors (a Slowloris attack).

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::from_fn;
use axum::serve::Listener;
use grapevine_macros::compile_once;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::activity::Activity;
use super::connections::{Connections, Slot};
use super::http2;
pub use super::stopping::Stopping;
use super::target::Targets;
use crate::api::middleware::misdirected;
use crate::api::middleware::shared::Shared;
use crate::api::write::grpc;

/// The timeout for request headers and for idle connections. Clients with persistent connections push every one or two
/// minutes, and closing a connection at that moment would make a push fail.
const HEADERS_MAX: Duration = Duration::from_secs(150);

/// The size of the first read from a connection.
const START_BYTES: usize = 8 << 10;

/// The client's address. Each request has it among its extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub(crate) IpAddr);

/// Serves routes until `stop` completes, then finishes the requests in flight.
pub async fn serve<L: Listener<Addr = SocketAddr>>(
    routes: Router,
    listener: L,
    connections: Connections,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    serve_within(routes, listener, connections, HEADERS_MAX, stop).await;
}

async fn serve_within<L: Listener<Addr = SocketAddr>>(
    routes: Router,
    mut listener: L,
    connections: Connections,
    headers_max: Duration,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    // Each connection holds a receiver. Shutdown sends the signal and waits until all receivers are dropped.
    let (stopping, stopped) = watch::channel(false);
    let routes = routes.layer(Shared(from_fn(grpc::translate)));
    tokio::pin!(stop);
    loop {
        let accept = async { (listener.accept().await, connections.admit().await) };
        tokio::select! {
            ((io, address), slot) = accept => {
                let peer = Peer(address.ip().to_canonical());
                let admitted = (connections.clone(), slot);
                tokio::spawn(connection(routes.clone(), Box::new(io), peer, admitted, headers_max, stopped.clone()));
            }
            () = &mut stop => break,
        }
    }
    drop((listener, stopped));
    let _ = stopping.send(true); // This fails only if there are no connections.
    stopping.closed().await;
}

/// A connection of any listener. With one type for all, the HTTP/1.1 and HTTP/2 servers are compiled once.
trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

#[compile_once]
async fn connection(
    routes: Router,
    mut io: Box<dyn Connection>,
    peer: Peer,
    admitted: (Connections, Slot),
    headers_max: Duration,
    stopped: watch::Receiver<bool>,
) {
    let (connections, mut slot) = admitted;
    let (stopping, is_wanted) = (Stopping(stopped), Notify::new());
    let mut stop = pin!(async {
        tokio::select! {
            biased;
            () = Stopping::wait(Some(stopping.clone())) => {}
            _ = &mut slot.wanted => is_wanted.notify_one(),
        }
    });

    let start = tokio::select! {
        // A request that has already arrived is served.
        biased;
        start = timeout(headers_max, read_start(&mut io)) => start,
        () = &mut stop => return,
    };
    let Ok(Ok(start)) = start else { return };
    if let Some(protocol) = misdirected::other_protocol(&start) {
        return misdirected::reject(io, peer.0, protocol).await;
    }

    let activity: Arc<Activity> = Arc::default();
    let (watched, signal) = (activity.clone(), stopping.clone());
    let handle = move |mut request: Request| {
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(signal.clone());
        watched.clone().serve(routes.clone(), request)
    };

    let serve = async {
        if start.starts_with(http2::PREFACE) {
            let routes: Router = Router::new().fallback_service(tower::service_fn(handle));
            return http2::serve(routes, connections, Targets::unchanged(io, start), stop).await;
        }

        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(headers_max);
        // Some GELF libraries close the connection without waiting for the response, which would cancel the request.
        http.half_close(start.starts_with(b"POST /gelf"));

        let io = TokioIo::new(Targets::resumed(io, start).within(connections.read_limit()));
        let service = service_fn(move |request: Request<Incoming>| handle(request.map(Body::new)));
        let mut connection = pin!(http.serve_connection(io, service).with_upgrades());
        tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            () = stop => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    let stalled = async {
        is_wanted.notified().await;
        activity.stalled().await;
    };

    tokio::select! {
        biased;
        ended = serve => if let Err(error) = ended {
            tracing::debug!(%error, "a connection closed unexpectedly");
        },
        () = stalled => tracing::debug!(client = %peer.0, "closed a stalled connection to admit another"),
    }
}

/// Reads the first bytes of a connection, until they show whether it uses HTTP/2.
async fn read_start(io: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let mut start = Vec::with_capacity(START_BYTES);
    while start.len() < http2::PREFACE.len() && http2::PREFACE.starts_with(&start) {
        if io.read_buf(&mut start).await? == 0 {
            break;
        }
    }
    Ok(start)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use axum::Router;
    use axum::routing::get;
    use axum::serve::Listener;
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::{Notify, mpsc, oneshot};
    use tokio::task::JoinHandle;

    use super::{Connections, HEADERS_MAX, serve_within};

    const SOON: Duration = Duration::from_millis(50);

    struct Pipes(mpsc::Receiver<DuplexStream>);

    impl Listener for Pipes {
        type Io = DuplexStream;
        type Addr = SocketAddr;

        async fn accept(&mut self) -> (DuplexStream, SocketAddr) {
            match self.0.recv().await {
                Some(pipe) => (pipe, ([127, 0, 0, 1], 1).into()),
                None => std::future::pending().await,
            }
        }

        fn local_addr(&self) -> std::io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 1).into())
        }
    }

    struct Served {
        connect: mpsc::Sender<DuplexStream>,
        /// Notified when `/slow` is requested.
        requested: Arc<Notify>,
        /// Lets `/slow` respond.
        go_on: Arc<Notify>,
        stop: oneshot::Sender<()>,
        serving: JoinHandle<()>,
    }

    fn served(headers_max: Duration) -> Served {
        served_within(Connections::default(), headers_max)
    }

    fn served_within(connections: Connections, headers_max: Duration) -> Served {
        let (requested, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (told, wait) = (requested.clone(), go_on.clone());
        let slow = || async move {
            told.notify_one();
            wait.notified().await;
            "done"
        };
        let routes = Router::new()
            .route("/", get(|| async { "here" }).post(|body: String| async { body }))
            .route("/slow", get(slow.clone()).post(slow));
        let ((connect, pipes), (stop, stopped)) = (mpsc::channel(1), oneshot::channel());
        let stopped = async { drop(stopped.await) };
        let serving = tokio::spawn(serve_within(routes, Pipes(pipes), connections, headers_max, stopped));
        Served { connect, requested, go_on, stop, serving }
    }

    impl Served {
        async fn start_request(&self, path: &str) -> DuplexStream {
            self.send(&format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await
        }

        async fn send(&self, text: &str) -> DuplexStream {
            let (mut ours, theirs) = duplex(4096);
            self.connect.send(theirs).await.unwrap();
            ours.write_all(text.as_bytes()).await.unwrap();
            ours
        }
    }

    /// Reads until the other side closes the connection.
    async fn read_response(pipe: &mut DuplexStream) -> String {
        let mut text = String::new();
        pipe.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn a_client_that_sends_its_headers_byte_by_byte_is_cut_off() {
        let served = served(SOON);
        let (mut ours, theirs) = duplex(16);
        served.connect.send(theirs).await.unwrap();
        // This request never completes.
        while ours.write_all(b"G").await.is_ok() {
            tokio::task::yield_now().await;
            tokio::time::sleep(SOON / 50).await;
        }
    }

    #[tokio::test]
    async fn a_response_may_outlast_the_header_timeout_and_an_idle_connection_is_closed() {
        let served = served(SOON);
        let mut slow = served.start_request("/slow").await;
        served.requested.notified().await;
        tokio::time::sleep(SOON * 3).await;
        served.go_on.notify_one();
        assert!(read_response(&mut slow).await.ends_with("done"));
    }

    #[tokio::test]
    async fn a_client_of_another_protocol_gets_an_explanation_and_a_silent_one_is_cut_off() {
        let served = served(SOON);
        for (start, expected) in [(&b"\x16\x03\x01"[..], "does not use TLS\n"), (b"PRI * HT", ""), (b"", "")]
        {
            let (mut ours, theirs) = duplex(4096);
            ours.write_all(start).await.unwrap();
            served.connect.send(theirs).await.unwrap();
            let text = read_response(&mut ours).await;
            assert!(text.ends_with(expected) && text.is_empty() == expected.is_empty(), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_http2_requests_but_not_for_an_idle_client() {
        let served = served(HEADERS_MAX);
        let ((mut idle, of_idle), (busy, of_busy)) = (duplex(4096), duplex(4096));
        idle.write_all(super::http2::PREFACE).await.unwrap();
        served.connect.send(of_idle).await.unwrap();
        served.connect.send(of_busy).await.unwrap();
        let handshake = hyper::client::conn::http2::handshake(
            hyper_util::rt::TokioExecutor::new(),
            super::TokioIo::new(busy),
        );
        let (mut client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let response = client.send_request(hyper::Request::get("http://x/slow").body(String::new()).unwrap());
        served.requested.notified().await;
        served.stop.send(()).unwrap();
        tokio::time::sleep(Duration::from_secs(20)).await;
        served.go_on.notify_one();
        assert_eq!(response.await.unwrap().status(), 200);
        tokio::time::timeout(Duration::from_secs(20), served.serving).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_limit_a_new_connection_replaces_an_idle_one_and_a_request_in_flight_finishes() {
        // The budget has room for two connections.
        let served = served_within(Connections::within(1 << 20), Duration::from_hours(1));
        let (mut slow, mut idle) = (served.start_request("/slow").await, served.start_request("/").await);
        served.requested.notified().await;

        let mut new = served.start_request("/").await;
        assert!(read_response(&mut idle).await.ends_with("here"));
        assert_eq!(new.read_u8().await.unwrap(), b'H');

        served.go_on.notify_one();
        let response = read_response(&mut slow).await;
        assert!(response.contains("connection: close") && response.ends_with("done"), "{response}");
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_limit_a_stalled_client_is_cut_off_and_a_slow_one_is_not() {
        const HEAD: &str = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n";

        for stalled_at in [&HEAD[..30], HEAD] {
            // The budget has room for three connections.
            let served = served_within(Connections::within(3 << 19), Duration::from_hours(1));
            let (mut waiting, mut slow) = (served.start_request("/slow").await, served.send(HEAD).await);
            let mut stalled = served.send(stalled_at).await;

            let mut new = served.start_request("/").await;
            for _ in 0..10 {
                assert!(slow.read_u8().now_or_never().is_none());
                tokio::time::sleep(Duration::from_secs(3)).await;
                slow.write_all(b"x").await.unwrap();
            }
            assert_eq!(new.read_u8().now_or_never().unwrap().unwrap(), b'H');
            assert_eq!(read_response(&mut stalled).await, "");

            served.go_on.notify_one();
            assert!(read_response(&mut waiting).await.ends_with("done"));
            assert!(read_response(&mut slow).await.ends_with("xxxxxxxxxx"));
        }
    }

    #[tokio::test]
    async fn an_http2_body_without_room_gets_429() {
        // The budget has room for one window.
        let served = served_within(Connections::within(1 << 20), HEADERS_MAX);
        let (ours, theirs) = duplex(4096);
        served.connect.send(theirs).await.unwrap();
        let handshake = hyper::client::conn::http2::handshake(
            hyper_util::rt::TokioExecutor::new(),
            super::TokioIo::new(ours),
        );
        let (mut client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let post = || hyper::Request::post("http://x/slow").body("body".to_owned()).unwrap();

        let first = client.send_request(post());
        served.requested.notified().await;
        assert_eq!(client.send_request(post()).await.unwrap().status(), 429);

        let without_body = hyper::Request::get("http://x/").body(String::new()).unwrap();
        assert_eq!(client.send_request(without_body).await.unwrap().status(), 200);

        served.go_on.notify_one();
        assert_eq!(first.await.unwrap().status(), 200);
    }

    #[tokio::test]
    async fn shutdown_finishes_active_requests_and_closes_idle_connections() {
        let served = served(HEADERS_MAX);
        let (mut idle, mut slow) = (served.start_request("/").await, served.start_request("/slow").await);
        served.requested.notified().await;
        served.stop.send(()).unwrap();
        assert!(read_response(&mut idle).await.ends_with("here"));
        assert!(!served.serving.is_finished(), "one is under way");
        served.go_on.notify_one();
        assert!(read_response(&mut slow).await.ends_with("done"));
        served.serving.await.unwrap();
    }
}
