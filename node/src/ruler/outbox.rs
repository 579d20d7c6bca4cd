//! The wires by which people are told: HTTP and SMTP. Secrets are read when they are used, and never stand in an error.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use async_trait::async_trait;
use lettre::message::header::ContentType;
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use url::Url;

use super::receivers::{MailServer, MailTls};

/// How long anyone may take to answer.
const PATIENCE: Duration = Duration::from_secs(20);
/// Bytes of a file with a secret.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// Bytes of an answer that are read for the reason of a refusal.
const REASON_BYTES_MAX: usize = 300;

/// Why nothing arrived. Says nothing of where it was to go: addresses hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SendError {
    /// Whether it would be refused again.
    pub is_final: bool,
    /// What went wrong, for people.
    pub reason: String,
}

impl SendError {
    fn later(reason: impl ToString) -> Self {
        SendError { is_final: false, reason: reason.to_string() }
    }
}

/// What is posted over HTTP.
#[derive(Clone)]
pub struct Post {
    /// Where to.
    pub url: Url,
    /// Headers.
    pub headers: Vec<(&'static str, String)>,
    /// A file with the value of `Authorization`; none if empty.
    pub authorization_file: PathBuf,
    /// What is said.
    pub body: Vec<u8>,
}

/// Without the address, which may hold a secret.
impl std::fmt::Debug for Post {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Post").field("host", &self.url.host_str()).field("bytes", &self.body.len()).finish()
    }
}

/// A message to mailboxes.
#[derive(Clone, Debug)]
pub struct Mail {
    /// By whom it is carried.
    pub server: MailServer,
    /// Whose mailboxes.
    pub to: Vec<Mailbox>,
    /// Its headline.
    pub subject: String,
    /// Its text.
    pub text: String,
    /// Names the message: a second one of this name is the same.
    pub id: String,
}

/// Carries messages.
#[async_trait]
pub trait Outbox: Send + Sync + std::fmt::Debug {
    /// Posts something.
    ///
    /// # Errors
    /// Nobody took it.
    async fn post(&self, post: Post) -> Result<(), SendError>;

    /// Sends a mail.
    ///
    /// # Errors
    /// The server did not take it.
    async fn mail(&self, mail: Mail) -> Result<(), SendError>;
}

/// The network.
#[derive(Debug, Default)]
pub struct SystemOutbox {
    http: OnceLock<reqwest::Client>,
}

impl SystemOutbox {
    fn http(&self) -> Result<&reqwest::Client, SendError> {
        if let Some(http) = self.http.get() {
            return Ok(http);
        }
        // Whoever sends on elsewhere is not who was meant.
        let redirect = reqwest::redirect::Policy::none();
        let http = grapevine_agent::send::push::client_builder().timeout(PATIENCE).redirect(redirect).build();
        let http = http.map_err(|error| SendError::later(format!("set up HTTP: {error}")))?;
        Ok(self.http.get_or_init(|| http))
    }
}

#[async_trait]
impl Outbox for SystemOutbox {
    async fn post(&self, post: Post) -> Result<(), SendError> {
        let mut request = self.http()?.post(post.url).body(post.body);
        for (name, value) in post.headers {
            request = request.header(name, value);
        }
        if !post.authorization_file.as_os_str().is_empty() {
            request = request.header(reqwest::header::AUTHORIZATION, secret(&post.authorization_file)?);
        }
        let mut answer =
            request.send().await.map_err(|error| SendError::later(cause(error.without_url())))?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let mut text = Vec::new();
        while text.len() < REASON_BYTES_MAX
            && let Ok(Some(more)) = answer.chunk().await
        {
            text.extend_from_slice(&more);
        }
        text.truncate(REASON_BYTES_MAX);
        let text = String::from_utf8_lossy(&text);
        // Too many, or too early: everything else of 4xx would be refused again.
        let is_final = status.is_client_error() && ![408, 425, 429].contains(&status.as_u16());
        Err(SendError { is_final, reason: format!("it answers {status}: {}", text.trim()) })
    }

    async fn mail(&self, mail: Mail) -> Result<(), SendError> {
        crate::tls::install_crypto();
        let broken = |reason: String| SendError { is_final: true, reason };
        let message =
            message(&mail).map_err(|error| broken(format!("the mail cannot be written: {error}")))?;
        let server = &mail.server;
        let transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&server.host)
            .port(server.port)
            .tls(tls(server).map_err(|error| broken(format!("set up TLS: {error}")))?)
            .timeout(Some(PATIENCE));
        let transport = match &server.username {
            None => transport,
            Some(username) => {
                transport.credentials(Credentials::new(username.clone(), secret(&server.password_file)?))
            }
        };
        let sent = transport.build().send(message).await;
        sent.map(drop).map_err(|error| SendError { is_final: error.is_permanent(), reason: cause(error) })
    }
}

fn message(mail: &Mail) -> Result<Message, lettre::error::Error> {
    let to = |message: MessageBuilder, mailbox: &Mailbox| message.to(mailbox.clone());
    let message = Message::builder().from(mail.server.from.clone()).subject(&mail.subject);
    let message =
        message.message_id(Some(format!("<{}@grapevine>", mail.id))).header(ContentType::TEXT_PLAIN);
    mail.to.iter().fold(message, to).body(mail.text.clone())
}

fn tls(server: &MailServer) -> anyhow::Result<Tls> {
    let parameters = || -> anyhow::Result<TlsParameters> {
        let mut parameters = TlsParameters::builder(server.host.clone());
        if !server.ca_cert.as_os_str().is_empty() {
            parameters =
                parameters.add_root_certificate(Certificate::from_pem(&std::fs::read(&server.ca_cert)?)?);
        }
        Ok(parameters.build()?)
    };
    Ok(match server.tls {
        MailTls::None => Tls::None,
        MailTls::Starttls => Tls::Required(parameters()?),
        MailTls::Always => Tls::Wrapper(parameters()?),
    })
}

/// The first line of a file.
fn secret(path: &Path) -> Result<String, SendError> {
    let read = grapevine_storage::durable::read(path, SECRET_BYTES_MAX);
    let text = read.ok().flatten().and_then(|bytes| String::from_utf8(bytes).ok());
    let text =
        text.ok_or_else(|| SendError::later(format!("the secret in `{}` cannot be read", path.display())))?;
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// What went wrong in the end.
fn cause(error: impl std::error::Error) -> String {
    let mut texts = vec![error.to_string()];
    let mut next = error.source();
    while let Some(error) = next {
        texts.push(error.to_string());
        next = error.source();
    }
    texts.dedup();
    texts.join(": ")
}
