//! The HTTP requests of a dial: `CONNECT` to a proxy, and the WebSocket upgrade.

use anyhow::{Context, Result, anyhow};
use axum::http::{HeaderMap, Request, Response, StatusCode, header, request};
use bytes::Bytes;
use grapevine_base::runtime::env::ByteStream;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::address::{Endpoint, HubUrl, Proxy};
use super::error::{self, DialError};
use crate::sites::link::handshake::{CONNECT_PATH, PROTOCOL, has_token, upgraded};

/// The size of a response's headers, and of an error's body.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Opens a tunnel through a proxy. Unlike hyper-util's tunnel, this reports the status of a rejection.
pub(super) async fn tunnel(
    stream: Box<dyn ByteStream>,
    proxy: &Proxy,
    hub: &Endpoint,
) -> Result<Box<dyn ByteStream>> {
    let mut request = Request::connect(hub.to_string()).header(header::HOST, hub.to_string());
    if let Some(authorization) = &proxy.authorization {
        request = request.header(header::PROXY_AUTHORIZATION, authorization);
    }
    let (response, _connection) = send(stream, request).await?;
    if !response.status().is_success() {
        return Err(error::of_tunnel(response.status(), proxy.authorization.is_some()));
    }
    upgraded(hyper::upgrade::on(response)).await
}

/// Upgrades a connection to the hub to a WebSocket.
pub(super) async fn upgrade(
    stream: Box<dyn ByteStream>,
    hub: &HubUrl,
    headers: &HeaderMap,
) -> Result<Box<dyn ByteStream>, DialError> {
    let key = generate_key();
    let mut request = Request::get(format!("{}{CONNECT_PATH}", hub.path_prefix()))
        .header(header::HOST, hub.authority())
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, &key)
        .header(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let (response, _connection) = send(stream, request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.unwrap_or_default().to_bytes();
        return Err(error::of_response(head.status, &head.headers, &body));
    }
    if !has_token(response.headers(), header::SEC_WEBSOCKET_ACCEPT, &derive_accept_key(key.as_bytes()))
        || !has_token(response.headers(), header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL)
    {
        return Err(DialError::Failed(anyhow!(
            "the server did not confirm the protocol `{PROTOCOL}`; it is not a hub, or a reverse proxy drops the \
             `Sec-WebSocket-*` headers"
        )));
    }
    Ok(upgraded(hyper::upgrade::on(response)).await?)
}

/// Sends a request. Dropping the returned task closes the connection, unless it has been upgraded.
async fn send(
    stream: Box<dyn ByteStream>,
    request: request::Builder,
) -> Result<(Response<Incoming>, JoinSet<hyper::Result<()>>)> {
    let user_agent = concat!("grapevine/", env!("CARGO_PKG_VERSION"));
    let request = request.header(header::USER_AGENT, user_agent).body(Empty::<Bytes>::new())?;
    let mut http = http1::Builder::new();
    // Some proxies match header names case-sensitively.
    http.title_case_headers(true).max_buf_size(RESPONSE_BYTES_MAX);
    let (mut sender, connection) = http.handshake(TokioIo::new(stream)).await?;
    let mut task = JoinSet::new();
    task.spawn(connection.with_upgrades());
    let response = sender.send_request(request).await.context("the server sent no valid HTTP response")?;
    Ok((response, task))
}
