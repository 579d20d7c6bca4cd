//! The node's syslog port. The pipeline crate reads the sockets and parses the messages, and the distributor stores them.

pub(crate) mod intake;
pub(crate) mod port;
pub(crate) mod receiver;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::config::sections::collecting::Syslog;
use grapevine_base::config::sections::server::listen_address;
use grapevine_base::runtime::env::WallClock;
use grapevine_base::tls::secret::Secret;
use grapevine_ingest::tenant::{SINGLE_TENANT, check_name};
use grapevine_pipeline::syslog::listen::{Bounds, Listener};
use grapevine_pipeline::syslog::tls;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use self::intake::{Intake, NodeParts};
use self::port::Port;
use self::receiver::Receiver;
use crate::distributor::Distributor;

/// Bound sockets that are not being read yet.
pub struct Sockets {
    config: Syslog,
    port: Port,
    acceptor: Option<TlsAcceptor>,
    stop: Option<watch::Receiver<bool>>,
    node: Option<NodeParts>,
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sockets").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Sockets {
    /// Binds the configured sockets. Returns `None` if syslog is disabled.
    ///
    /// # Errors
    /// The address is in use or not allowed, or the tenant or a certificate is invalid.
    pub async fn open(config: &Syslog) -> Result<Option<Sockets>> {
        let Some(address) = listen_address(&config.listen_address) else { return Ok(None) };
        if !config.tenant.is_empty() {
            check_name(&config.tenant).context("`syslog.tenant`")?;
        }
        let acceptor = acceptor(config).context("failed to set up TLS for syslog")?;
        let port = Port::bind("syslog", address, config.listen_protocol).await?;
        Ok(Some(Sockets { config: config.clone(), port, acceptor, stop: None, node: None }))
    }

    /// Lets the tasks use the node's limits and metrics. When `stop` becomes true, they store what has arrived and end.
    pub fn within(self, node: NodeParts, stop: watch::Receiver<bool>) -> Sockets {
        Sockets { node: Some(node), stop: Some(stop), ..self }
    }

    /// Starts the tasks that receive messages.
    pub fn start(self, distributor: Arc<Distributor>, clock: Arc<dyn WallClock>, tasks: &mut JoinSet<()>) {
        let Sockets { config, port, acceptor, stop, node } = self;
        let bounds = Bounds { message_bytes: config.max_message_length.bytes(), idle: config.idle_timeout.0 };
        let tenant = if config.tenant.is_empty() { SINGLE_TENANT } else { &config.tenant }.to_owned();
        let receiver = Arc::new(Receiver::new(&config, Intake::new(distributor, clock, node, tenant)));
        let mut listener = Listener::new(bounds, receiver).with_connections_max(config.max_connections);
        if let Some(stop) = stop {
            listener = listener.until(stop);
        }
        port.start(listener, acceptor, tasks);
    }
}

fn acceptor(config: &Syslog) -> Result<Option<TlsAcceptor>> {
    let read = |path: &Path| {
        let text = (!path.as_os_str().is_empty()).then(|| grapevine_base::tls::text::read(path));
        text.transpose().with_context(|| format!("failed to read `{}`", path.display()))
    };
    if config.tls_cert.as_os_str().is_empty() || config.tls_key.as_os_str().is_empty() {
        return Ok(None);
    }

    let certificate = Secret::File(config.tls_cert.clone());
    let key = Secret::File(config.tls_key.clone());
    tls::reloading_acceptor(&certificate, &key, read(&config.tls_client_ca)?.as_deref()).map(Some)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpStream, UdpSocket};
    use std::time::Duration;

    use grapevine_base::config::sections::collecting::{Protocol, Syslog};
    use tokio::task::JoinSet;
    use tokio::time::{sleep, timeout};

    use super::Sockets;
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    #[tokio::test]
    async fn datagrams_and_streams_are_stored() {
        let bed = Testbed::new(NOW, &[]).await;
        let mut tasks = JoinSet::new();
        let config = Syslog { listen_address: "127.0.0.1:0".into(), ..Syslog::default() };
        let sockets = Sockets::open(&config).await.unwrap().unwrap();
        let address = sockets.port.address().unwrap();
        assert_eq!(config.listen_protocol, Protocol::Both);
        sockets.start(bed.node.distributor.clone(), bed.node.env.clock.clone(), &mut tasks);
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        sender.send_to(b"<13>1 - a app - - - by datagram", address).unwrap();
        for text in ["<13>1 - a app - - - in a stream\n", "28 <13>1 - a app - - - and more"] {
            TcpStream::connect(address).unwrap().write_all(text.as_bytes()).unwrap();
        }
        let found = async || bed.lines(r#"{job="syslog", host="a", app="app"}"#, NOW - 1, NOW + SECOND).await;
        let all = async {
            while found().await.len() < 3 {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(60), all).await.unwrap();
        let mut found = found().await;
        found.sort_unstable();
        assert_eq!(found, ["and more", "by datagram", "in a stream"]);
    }
}
