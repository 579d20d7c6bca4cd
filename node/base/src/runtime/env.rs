//! The node's environment: the wall clock, the network, the blocking pools, the data directory, a random
//! seed and the version.
//!
//! Production and the simulator run the same node with a different [`Env`]. Monotonic time is `tokio::time`,
//! which the simulator pauses.
//!
//! Not everything goes through [`Env`]. Some IDs come from `rand::random`, and files are accessed through
//! `std::fs`. The simulator makes those deterministic by overriding the C library's functions for randomness,
//! clocks and files (`simulations/src/det.rs` and `simulations/src/disk/shim.rs`).

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use grapevine_gossip::endpoint::{AsyncUdpSocket, bind_udp};
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::runtime::exec::Exec;

/// A source of wall-clock time.
pub trait WallClock: Send + Sync + fmt::Debug {
    /// Nanoseconds since 1970-01-01 UTC. May jump either way.
    fn now(&self) -> i64;

    /// The latest time that has certainly been reached; never later than [`WallClock::now`]. Every decision that deletes
    /// something because of its age uses this time, so that a wrong clock deletes nothing.
    fn confirmed(&self) -> i64 {
        self.now()
    }
}

/// The operating system's clock.
#[derive(Debug)]
pub struct SystemClock;

impl WallClock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the seam that everyone else goes through")]
    fn now(&self) -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
    }
}

/// Adapts the wall clock for TLS, which validates certificates against it.
#[derive(Clone, Debug)]
pub struct CertificateTime(pub Arc<dyn WallClock>);

impl TimeProvider for CertificateTime {
    fn current_time(&self) -> Option<UnixTime> {
        let since = u64::try_from(self.0.now()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_nanos(since)))
    }
}

/// A reliable, ordered byte stream, such as a TCP connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// How a node reaches the network.
#[async_trait::async_trait]
pub trait Net: Send + Sync + fmt::Debug {
    /// Listens for HTTP clients.
    ///
    /// # Errors
    /// The bind failed: the address is in use, not local, or not permitted.
    async fn http(&self, address: SocketAddr) -> io::Result<tokio::net::TcpListener>;

    /// Binds the single port for traffic between nodes. It must be called within a tokio runtime.
    ///
    /// # Errors
    /// The bind failed.
    fn udp(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>>;

    /// The local address of the route to `peer`.
    ///
    /// # Errors
    /// There is no route.
    fn route(&self, peer: SocketAddr) -> io::Result<IpAddr>;

    /// Resolves `host:port` to at least one address.
    ///
    /// # Errors
    /// The name cannot be resolved.
    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>>;

    /// Opens a TCP connection. A site uses it to reach its hub.
    ///
    /// # Errors
    /// The connection failed, or this network has no TCP.
    async fn connect(&self, _address: SocketAddr) -> io::Result<Box<dyn ByteStream>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The value of an environment variable that configures proxies, such as `HTTPS_PROXY`. Only the operating system's
    /// network has them.
    fn proxy_variable(&self, _name: &str) -> Option<String> {
        None
    }
}

/// The operating system's sockets.
#[derive(Debug)]
pub struct SystemNet;

#[async_trait::async_trait]
impl Net for SystemNet {
    async fn http(&self, address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        let listener = tokio::net::TcpListener::bind(address).await?;
        // Accepted connections inherit the option. Nagle's algorithm would delay a small write by a round trip.
        socket2::SockRef::from(&listener).set_tcp_nodelay(true)?;
        // Connections beyond the memory budget wait in this queue. The default of 128 overflows when agents reconnect at once.
        socket2::SockRef::from(&listener).listen(4096)?;
        Ok(listener)
    }

    fn udp(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        bind_udp(address)
    }

    fn route(&self, peer: SocketAddr) -> io::Result<IpAddr> {
        let any: IpAddr = match peer {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // Connecting a UDP socket looks up the route and sends nothing.
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(peer)?;
        Ok(socket.local_addr()?.ip())
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        // A lookup cannot be cancelled. In the runtime's blocking pool, one that hangs would delay the process's exit.
        let (host, (sender, receiver)) = (host.to_owned(), tokio::sync::oneshot::channel());
        std::thread::Builder::new()
            .name("dns".to_owned())
            .spawn(move || drop(sender.send(host.to_socket_addrs())))?;
        let found: Vec<SocketAddr> = receiver.await.map_err(io::Error::other)??.collect();
        if found.is_empty() { Err(io::Error::from(io::ErrorKind::NotFound)) } else { Ok(found) }
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn ByteStream>> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    fn proxy_variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// The environment of a node.
#[derive(Clone, Debug)]
pub struct Env {
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// The executor for blocking work.
    pub exec: Exec,
    /// The data directory, which holds the WAL, the index and the spool.
    pub data_dir: PathBuf,
    /// The seed of the node's random number generators.
    pub seed: u64,
    /// The version that the node gossips. Tests of mixed releases change it.
    pub version: &'static str,
}

impl Env {
    /// The environment of a real node.
    pub fn system(data_dir: PathBuf) -> Self {
        Env {
            clock: Arc::new(SystemClock),
            net: Arc::new(SystemNet),
            exec: Exec::threads(),
            data_dir,
            seed: rand::random(),
            version: env!("CARGO_PKG_VERSION"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::time_provider::TimeProvider;

    use super::{CertificateTime, Net, SystemNet, WallClock};

    #[derive(Debug)]
    struct Stopped(i64);

    impl WallClock for Stopped {
        fn now(&self) -> i64 {
            self.0
        }
    }

    #[test]
    fn certificates_are_validated_against_the_nodes_own_clock() {
        let seconds = |now| CertificateTime(Arc::new(Stopped(now))).current_time().map(|time| time.as_secs());
        assert_eq!(seconds(1_700_000_000_999_999_999), Some(1_700_000_000));
        assert_eq!(seconds(-1), None);
    }

    #[tokio::test]
    async fn accepted_connections_do_not_delay_small_writes() {
        let listener = SystemNet.http(([127, 0, 0, 1], 0).into()).await.unwrap();
        let _client = SystemNet.connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(listener.accept().await.unwrap().0.nodelay().unwrap());
    }

    #[tokio::test]
    async fn the_peer_port_is_bound_and_its_route_is_found() {
        let socket = SystemNet.udp(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        assert_eq!(SystemNet.route(address).unwrap(), address.ip());
        assert_eq!(SystemNet.resolve(&address.to_string()).await.unwrap(), [address]);
        SystemNet.resolve("127.0.0.1").await.unwrap_err();
    }
}
