//! One SMTP transaction. `lettre` accepts no certificate verifier, so TLS is started here.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::Starttls;
use lettre::transport::smtp::extension::ClientId;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How long the response to QUIT is awaited.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);
/// `lettre` expects a greeting on a new stream, but a server does not repeat it after STARTTLS.
const GREETING: &[u8] = b"220 ready\r\n";

/// When a connection is encrypted.
pub(crate) enum Tls {
    None,
    Starttls(Arc<ClientConfig>),
    Always(Arc<ClientConfig>),
}

/// A connection over which the server has accepted a mail.
pub(crate) struct Accepted(AsyncSmtpConnection);

impl Accepted {
    /// The mail counts as delivered whatever happens now.
    pub(crate) async fn quit(mut self) {
        let _ = timeout(QUIT_TIMEOUT, self.0.abort()).await;
    }
}

/// Sends a mail. `lettre`'s own transport also waits for the response to QUIT, so a timeout around it cannot tell whether
/// the mail was accepted.
pub(crate) async fn send(
    (host, port, tls): (&str, u16, Tls),
    credentials: Option<Credentials>,
    envelope: &Envelope,
    message: &[u8],
    connect_timeout: Duration,
) -> Result<Accepted> {
    let socket = connect(host, port, connect_timeout).await.context("failed to connect")?;
    let name: ClientId = full_name(ClientId::default(), socket.local_addr()?.ip());

    let stream: Box<dyn AsyncTokioStream> = match tls {
        Tls::None => Box::new(socket),
        Tls::Starttls(config) => secure(request_tls(socket, &name).await?, host, config, GREETING).await?,
        Tls::Always(config) => secure(socket, host, config, b"").await?,
    };
    let mut connection = AsyncSmtpConnection::connect_with_transport(stream, &name).await?;
    if let Some(credentials) = credentials {
        connection.auth(DEFAULT_MECHANISMS, &credentials).await?;
    }
    connection.send(envelope, message).await?;
    Ok(Accepted(connection))
}

/// The name for the greeting. A server may reject one without a domain, and RFC 5321 then asks for the address.
fn full_name(name: ClientId, address: IpAddr) -> ClientId {
    match (name, address) {
        (ClientId::Domain(name), _) if name.contains('.') && !name.starts_with("localhost.") => {
            ClientId::Domain(name)
        }
        (_, IpAddr::V4(address)) => ClientId::Ipv4(address),
        (_, IpAddr::V6(address)) => ClientId::Ipv6(address),
    }
}

/// Tries each address of the host, with a timeout for each.
async fn connect(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the host has no address"));
    for address in lookup_host((host, port)).await? {
        result =
            timeout(limit, TcpStream::connect(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Runs the dialog up to STARTTLS on a duplicate of the socket, since `lettre` does not return its stream. Everything that
/// was read in plain text is discarded with the duplicate.
async fn request_tls(socket: TcpStream, name: &ClientId) -> Result<TcpStream> {
    let socket = socket.into_std()?;
    let duplicate = Box::new(TcpStream::from_std(socket.try_clone()?)?);
    let mut plain = AsyncSmtpConnection::connect_with_transport(duplicate, name).await?;
    ensure!(
        plain.can_starttls(),
        "the server does not offer STARTTLS; enable it there, or change `tls` in `[mail]`"
    );
    plain.command(Starttls).await?;
    Ok(TcpStream::from_std(socket)?)
}

async fn secure(
    socket: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
    greeting: &'static [u8],
) -> Result<Box<dyn AsyncTokioStream>> {
    let handshake = TlsConnector::from(config).connect(ServerName::try_from(host.to_owned())?, socket);
    let stream = Box::pin(handshake).await.context("the TLS handshake failed")?;
    Ok(Box::new(EncryptedStream { greeting, stream }))
}

/// A TLS stream whose reader first gets `greeting`.
#[derive(Debug)]
struct EncryptedStream {
    greeting: &'static [u8],
    stream: TlsStream<TcpStream>,
}

impl AsyncTokioStream for EncryptedStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for EncryptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.greeting.is_empty() {
            true => Pin::new(&mut self.stream).poll_read(cx, buffer),
            false => Pin::new(&mut self.greeting).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
