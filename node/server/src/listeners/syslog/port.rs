//! A port that receives both datagrams and connections.

use std::io;
use std::net::SocketAddr;

use anyhow::Result;
use grapevine_agent::syslog::listen::Listener;
use grapevine_base::config::sections::collecting::Protocol;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// Bound sockets that are not being read yet.
#[derive(Debug)]
pub(crate) struct Port {
    /// The name of the message format, for logs and errors.
    format: &'static str,
    datagrams: Option<UdpSocket>,
    streams: Option<TcpListener>,
}

impl Port {
    /// Binds the sockets of `protocol`.
    pub(crate) async fn bind(format: &'static str, address: SocketAddr, protocol: Protocol) -> Result<Port> {
        let unusable = |error: io::Error| {
            let hint = match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "; ports below 1024 need the capability `CAP_NET_BIND_SERVICE`, so grant it or use a port \
                     such as 5514"
                }
                _ => "",
            };
            anyhow::Error::new(error).context(format!("failed to listen for {format} on `{address}`{hint}"))
        };
        let datagrams = match protocol {
            Protocol::Tcp => None,
            Protocol::Both | Protocol::Udp => Some(UdpSocket::bind(address).await.map_err(unusable)?),
        };
        // With port 0, TCP uses the port that was assigned to UDP.
        let address = datagrams.as_ref().and_then(|socket| socket.local_addr().ok()).unwrap_or(address);
        let streams = match protocol {
            Protocol::Udp => None,
            Protocol::Both | Protocol::Tcp => Some(TcpListener::bind(address).await.map_err(unusable)?),
        };
        Ok(Port { format, datagrams, streams })
    }

    /// The address that the sockets are bound to.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        let address = self.datagrams.as_ref().map(UdpSocket::local_addr);
        address.or_else(|| self.streams.as_ref().map(TcpListener::local_addr))?.ok()
    }

    /// Starts the tasks that read the sockets. Connections use TLS if there is an `acceptor`.
    pub(crate) fn start(self, listener: Listener, acceptor: Option<TlsAcceptor>, tasks: &mut JoinSet<()>) {
        if let Some(address) = self.address() {
            tracing::info!(%address, "listening for {}", self.format);
        }
        let Port { datagrams, streams, .. } = self;
        if let Some(socket) = datagrams {
            tasks.spawn(listener.clone().datagrams(socket));
        }
        if let Some(streams) = streams {
            tasks.spawn(listener.connections(streams, acceptor));
        }
    }
}
