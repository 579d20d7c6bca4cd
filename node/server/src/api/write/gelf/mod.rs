//! Serves the HTTP clients of the GELF port.

pub(crate) mod handler;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use futures_util::future::BoxFuture;
use grapevine_base::policy::{self, Policy};
use grapevine_macros::compile_once;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use self::handler::route;
use crate::api::codec::error::ApiError;
use crate::api::middleware::cross_site;
use crate::api::middleware::rebinding::{self, Names};
use crate::api::state::ApiState;
use crate::api::transport::connections::Connections;
use crate::api::transport::listen;
use crate::node::Node;

/// Serves the HTTP clients of the GELF port until `stop` completes. Like other senders on that port, they do not log in.
#[compile_once]
pub async fn serve(
    node: Arc<Node>,
    tenant: String,
    connections: mpsc::Receiver<TcpStream>,
    stop: BoxFuture<'static, ()>,
) {
    let other = async || -> Response {
        let text = "404 page not found\nthis is the GELF port; send messages to /gelf, and other requests to the HTTP port\n";
        ApiError::new(StatusCode::NOT_FOUND, text).into_response()
    };
    let routes = Router::new()
        .route("/gelf", route(Some(tenant)))
        .fallback(other)
        .layer(from_fn(allow_all_streams))
        .layer(axum::middleware::from_fn_with_state(Names(node.config.http.names.clone()), rebinding::guard))
        .layer(from_fn(cross_site::guard));
    // Few senders use HTTP on this port, so it gets a part of what the HTTP port has.
    let limits = Connections::within(node.env.exec.budget().total() / 4);
    listen::serve(routes.with_state(ApiState(node)), Accepted(connections), limits, stop).await;
}

async fn allow_all_streams(request: Request, next: Next) -> Response {
    policy::within(Arc::new(Policy::unrestricted()), next.run(request)).await
}

/// Connections that another listener has accepted.
struct Accepted(mpsc::Receiver<TcpStream>);

impl Listener for Accepted {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        while let Some(stream) = self.0.recv().await {
            // This fails only if the client has already disconnected.
            if let Ok(peer) = stream.peer_addr() {
                return (stream, peer);
            }
        }
        std::future::pending().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
