//! Opens a TLS connection to an LDAP server, and runs a session on it.

use std::os::unix::net::UnixStream as StdUnixStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use futures_util::FutureExt;
use grapevine_base::config::sections::ldap::Endpoint;
use grapevine_base::tls::advice;
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, StdStream};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::relay::{self, Message, relay};

/// The StartTLS request (RFC 4511, section 4.14) with the message ID 1.
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
/// The application tag of an extended response.
const EXTENDED_RESPONSE: u64 = 24;
/// Maximum size of the response to StartTLS, which anyone on the path can forge.
const RESPONSE_BYTES_MAX: usize = 512;
/// How long a finished session waits until the server has been told that it ends.
const UNBIND_WAIT: Duration = Duration::from_millis(200);

/// A connection to a server, and the client that talks to it through the relay.
pub(super) struct Connection<S> {
    server: S,
    local: UnixStream,
    driver: LdapConnAsync,
    client: Ldap,
}

/// Connects and verifies the server's certificate.
pub(super) async fn open(
    endpoint: &Endpoint,
    tls: Arc<ClientConfig>,
) -> Result<Connection<TlsStream<TcpStream>>> {
    let Endpoint { host, port, .. } = endpoint;
    let mut stream = TcpStream::connect((host.as_str(), *port)).await.context("failed to connect")?;
    stream.set_nodelay(true)?;
    if endpoint.start_tls {
        stream.write_all(START_TLS).await.context("StartTLS failed")?;
        read_start_tls_response(&mut stream).await.context("StartTLS failed")?;
    }
    let handshake = TlsConnector::from(tls).connect(ServerName::try_from(host.clone())?, stream);
    let explain = |error: std::io::Error| {
        anyhow!("the TLS handshake failed: {}", advice::append(&error.to_string(), "`ldap.ca_cert`"))
    };
    Connection::over(handshake.await.map_err(explain)?).await
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(super) async fn over(server: S) -> Result<Self> {
        let (local, of_client) = StdUnixStream::pair()?;
        local.set_nonblocking(true)?;
        let settings = LdapConnSettings::new().set_std_stream(StdStream::Unix(of_client));
        let (driver, client) = LdapConnAsync::with_settings(settings, "ldapi://relay").await?;
        Ok(Connection { server, local: UnixStream::from_std(local)?, driver, client })
    }

    /// Runs a session, and then closes the connection.
    pub(super) async fn run<T, F>(self, session: impl FnOnce(Ldap) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let Connection { server, local, driver, mut client } = self;
        let session = session(client.clone());
        let session = async {
            let result = session.await;
            let _ = client.unbind().await;
            result
        };
        let (relay, driver) = (relay(local, server), driver.drive().fuse());
        tokio::pin!(session, relay, driver);
        loop {
            tokio::select! {
                biased;
                result = &mut session => {
                    // The result holds even if the server has closed the connection.
                    let _ = timeout(UNBIND_WAIT, relay).await;
                    return result;
                }
                _ = &mut driver => {}
                // The client may still have to read the last response.
                ended = &mut relay => {
                    let result = tokio::select! {
                        result = &mut session => result,
                        _ = driver => session.await,
                    };
                    return result.or_else(|error| ended.and(Err(error)));
                }
            }
        }
    }
}

/// Reads exactly one message, and fails unless it allows the TLS handshake to begin.
async fn read_start_tls_response(stream: &mut (impl AsyncRead + Unpin)) -> Result<()> {
    let message = relay::read(stream, RESPONSE_BYTES_MAX).await?;
    match result_code(&message).context("the response is not an LDAP message")? {
        0 => Ok(()),
        code => bail!("the server returned the result code {code}; enable TLS on the server"),
    }
}

fn result_code(message: &[u8]) -> Option<u8> {
    let response = Message::parse(message)?.operation.match_id(EXTENDED_RESPONSE)?;
    match response.expect_constructed()?.into_iter().next()?.expect_primitive()?.as_slice() {
        [code] => Some(*code),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::proptest;

    use super::read_start_tls_response;

    const SUCCESS: &[u8] = b"\x30\x0c\x02\x01\x01\x78\x07\x0a\x01\x00\x04\x00\x04\x00";
    /// The same with four-byte lengths, as Active Directory encodes them.
    const SUCCESS_LONG: &[u8] =
        b"\x30\x84\0\0\0\x10\x02\x01\x01\x78\x84\0\0\0\x07\x0a\x01\x00\x04\x00\x04\x00";

    /// Returns the number of bytes that were not read.
    fn read(mut bytes: &[u8]) -> Result<usize, String> {
        read_start_tls_response(&mut bytes).now_or_never().unwrap().map_err(|error| error.to_string())?;
        Ok(bytes.len())
    }

    #[test]
    fn only_a_successful_response_starts_the_handshake() {
        for response in [SUCCESS, SUCCESS_LONG] {
            assert_eq!(read(&[response, b"more"].concat()), Ok(4));
            assert!((0..response.len()).all(|length| read(&response[..length]).is_err()));
        }
        let cases: [(&[u8], &str); 4] = [
            (b"\x30\x0c\x02\x01\x01\x78\x07\x0a\x01\x02\x04\x00\x04\x00", "result code 2"),
            (b"\x30\x00", "not an LDAP message"),
            (b"\x30\x80", "not an LDAP message"),
            (b"\x30\x84\xff\xff\xff\xff", "limit 512"),
        ];
        for (response, expected) in cases {
            assert!(read(response).unwrap_err().contains(expected), "{response:?}");
        }
    }

    proptest! {
        #[test]
        fn no_response_causes_a_panic(bytes: Vec<u8>, at in 0..SUCCESS_LONG.len(), byte: u8) {
            let _ = read(&bytes);
            let mut damaged = SUCCESS_LONG.to_vec();
            damaged[at] = byte;
            let _ = read(&[damaged, bytes].concat());
        }
    }
}
