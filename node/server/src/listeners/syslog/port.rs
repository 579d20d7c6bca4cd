//! A port that receives both datagrams and connections.

use std::io;
use std::net::SocketAddr;

use anyhow::Result;
use grapevine_base::config::sections::collecting::Protocol;
use grapevine_pipeline::syslog::listen::Listener;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// How many ports are tried when the system chooses the port.
const BIND_ATTEMPTS: usize = 32;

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

        // With port 0, the port that is assigned to UDP may be in use for TCP.
        let mut attempts_left = if address.port() == 0 { BIND_ATTEMPTS } else { 1 };
        loop {
            attempts_left -= 1;
            match Self::bind_once(format, address, protocol).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && attempts_left > 0 => {}
                result => return result.map_err(unusable),
            }
        }
    }

    async fn bind_once(format: &'static str, address: SocketAddr, protocol: Protocol) -> io::Result<Port> {
        let datagrams = match protocol {
            Protocol::Tcp => None,
            Protocol::Both | Protocol::Udp => Some(UdpSocket::bind(address).await?),
        };

        // With port 0, TCP uses the port that was assigned to UDP.
        let address = datagrams.as_ref().and_then(|socket| socket.local_addr().ok()).unwrap_or(address);
        let streams = match protocol {
            Protocol::Udp => None,
            Protocol::Both | Protocol::Tcp => Some(TcpListener::bind(address).await?),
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

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{Port, Protocol};

    /// No other test uses this address.
    const ANY_PORT: &str = "127.0.5.14:0";

    #[tokio::test]
    async fn port_zero_finds_a_port_that_is_free_for_both_protocols() {
        let _busy = Vec::from_iter((0..200).map(|_| TcpListener::bind(ANY_PORT).unwrap()));

        for _ in 0..2000 {
            let port = Port::bind("syslog", ANY_PORT.parse().unwrap(), Protocol::Both).await.unwrap();
            assert_eq!(
                port.datagrams.unwrap().local_addr().unwrap(),
                port.streams.unwrap().local_addr().unwrap()
            );
        }
    }

    #[tokio::test]
    async fn a_configured_port_that_is_in_use_is_an_error() {
        let busy = TcpListener::bind(ANY_PORT).unwrap();
        let address = busy.local_addr().unwrap();

        let error = Port::bind("syslog", address, Protocol::Both).await.unwrap_err();
        assert_eq!(error.to_string(), format!("failed to listen for syslog on `{address}`"));
    }
}
