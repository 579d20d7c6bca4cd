//! HTTPS: a listener that returns connections after their TLS handshake, and a reloadable certificate.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use anyhow::Context;
use axum::serve::Listener;
use grapevine_base::tls::pem;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::api::middleware::misdirected;

/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
/// The handshake timeout.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of concurrent handshakes. Further connections wait in the kernel's backlog.
const HANDSHAKES_MAX: usize = 256;
/// The pause after a failed `accept`, for example when there are no file descriptors left.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The node's certificate and key, and the files they come from.
#[derive(Debug)]
pub struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
}

const POISON: &str = "no one panics with the certificate locked";

impl Certificate {
    /// Reads the certificate chain and the private key.
    ///
    /// # Errors
    /// A file cannot be read, or the key does not match the certificate.
    pub fn open(chain: &Path, key: &Path) -> anyhow::Result<Self> {
        let current = RwLock::new(Arc::new(read(chain, key)?));
        Ok(Certificate { chain: chain.to_owned(), key: key.to_owned(), current })
    }

    /// Reloads both files. New connections use the new certificate.
    ///
    /// # Errors
    /// As [`Self::open`]. The previous certificate then stays in use.
    pub fn reload(&self) -> anyhow::Result<()> {
        let read = read(&self.chain, &self.key)?;
        *self.current.write().expect(POISON) = Arc::new(read);
        Ok(())
    }

    /// The chain that is served, which is not that of the file after a failed reload.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.read().expect(POISON).cert.clone()
    }

    /// The paths of the certificate chain and the key.
    pub fn files(&self) -> Vec<PathBuf> {
        vec![self.chain.clone(), self.key.clone()]
    }
}

fn read(chain: &Path, key: &Path) -> anyhow::Result<CertifiedKey> {
    let certificates = pem::certificates(chain);
    let certificates =
        certificates.with_context(|| format!("failed to read the certificate in `{}`", chain.display()))?;
    anyhow::ensure!(!certificates.is_empty(), "`{}` contains no PEM certificate", chain.display());
    let secret = pem::private_key(key);
    let secret = secret.with_context(|| format!("failed to read the key in `{}`", key.display()))?;
    let secret =
        any_supported_type(&secret).with_context(|| format!("unsupported key in `{}`", key.display()))?;
    let certified = CertifiedKey::new(certificates, secret);
    certified.keys_match().with_context(|| {
        format!("the key in `{}` does not match the certificate in `{}`", key.display(), chain.display())
    })?;
    Ok(certified)
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.read().expect(POISON).clone())
    }
}

/// A connection and its peer address.
type Connection = (TlsStream<TcpStream>, SocketAddr);

/// A listener that returns connections after their handshake. A slow handshake does not block others.
pub struct TlsListener {
    tcp: TcpListener,
    acceptor: TlsAcceptor,
    handshakes: JoinSet<Option<Connection>>,
}

impl std::fmt::Debug for TlsListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsListener").field("tcp", &self.tcp).finish_non_exhaustive()
    }
}

impl TlsListener {
    /// Wraps a TCP listener. The process must already have installed a cryptography provider.
    pub fn new(tcp: TcpListener, certificate: Arc<Certificate>) -> Self {
        let mut config =
            grapevine_base::tls::server_builder().with_no_client_auth().with_cert_resolver(certificate);
        // Clients that offer both get HTTP/1.1, in which `target` can repair the unescaped URLs of scripts.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
        TlsListener { tcp, acceptor: TlsAcceptor::from(Arc::new(config)), handshakes: JoinSet::new() }
    }

    fn begin(&mut self, stream: TcpStream, peer: SocketAddr) {
        let acceptor = self.acceptor.clone();
        let handshake = async move {
            let mut first = [0];
            if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE_RECORD] {
                misdirected::reject(
                    stream,
                    peer.ip().to_canonical(),
                    "plain text, but this port uses TLS; use https://",
                )
                .await;
                return Err(io::ErrorKind::InvalidData.into());
            }
            acceptor.accept(stream).await
        };
        self.handshakes.spawn(async move {
            match tokio::time::timeout(HANDSHAKE_MAX, handshake).await {
                Ok(Ok(stream)) => Some((stream, peer)),
                // Scanners and clients that do not trust the certificate fail here. That is not a fault of the node.
                Ok(Err(error)) => {
                    tracing::debug!(%peer, %error, "a TLS handshake failed");
                    None
                }
                Err(_) => None,
            }
        });
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Connection {
        loop {
            tokio::select! {
                accepted = self.tcp.accept(), if self.handshakes.len() < HANDSHAKES_MAX => match accepted {
                    Ok((stream, peer)) => self.begin(stream, peer),
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a connection; retrying");
                        tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                    }
                },
                Some(done) = self.handshakes.join_next() => if let Ok(Some(connection)) = done {
                    return connection;
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}
