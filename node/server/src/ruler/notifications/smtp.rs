//! One SMTP transaction.

use std::time::Duration;

use lettre::address::Envelope;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Tls};
use lettre::transport::smtp::extension::ClientId;
use tokio::time::timeout;

/// How long the response to QUIT is awaited.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);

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
) -> Result<Accepted, Error> {
    let name = ClientId::default();
    let wrapper = if let Tls::Wrapper(parameters) = &tls { Some(parameters.clone()) } else { None };
    let mut connection =
        AsyncSmtpConnection::connect_tokio1((host, port), Some(connect_timeout), &name, wrapper, None)
            .await?;
    if let Tls::Required(parameters) = tls {
        connection.starttls(parameters, &name).await?;
    }
    if let Some(credentials) = credentials {
        connection.auth(DEFAULT_MECHANISMS, &credentials).await?;
    }
    connection.send(envelope, message).await?;
    Ok(Accepted(connection))
}
