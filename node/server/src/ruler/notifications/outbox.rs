//! Sends notifications over HTTP and SMTP. Secrets are read when they are used, and never appear in an error.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::tls::{advice, trust};
use grapevine_ruler::cut;
use lettre::Message;
use lettre::address::Envelope;
use lettre::message::header::{ContentType, MIME_VERSION_1_0};
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::Credentials;
use reqwest::header::{AUTHORIZATION, DATE, HeaderName, RETRY_AFTER};
use tokio::time::timeout;
use url::Url;

use super::receivers::{MailServer, MailTls};
use super::redact::redact;
use super::smtp::{self, Tls};

/// The timeout for an HTTP request, and for connecting to a mail server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long one SMTP transaction may take.
const MAIL_TIMEOUT: Duration = Duration::from_secs(30);
const USER_AGENT: &str = concat!("grapevine/", env!("CARGO_PKG_VERSION"));
const RESET_AFTER: HeaderName = HeaderName::from_static("x-ratelimit-reset-after");
/// The maximum size of a secret file, in bytes.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// How many bytes of an error response are included in the error.
const REASON_BYTES_MAX: usize = 300;
/// How many bytes are read, so that a secret which starts in the included part is recognized.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// A failure to send. It does not include the URL, which may contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SendError {
    /// Whether a retry would be rejected too.
    pub is_final: bool,
    /// The error message.
    pub reason: String,
}

impl SendError {
    fn later(reason: impl ToString) -> Self {
        SendError { is_final: false, reason: reason.to_string() }
    }
}

/// A [`SendError`] with what the server said about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error.
    pub error: SendError,
    /// The HTTP status or SMTP reply code, if there was a response.
    pub status: Option<u16>,
    /// How long the server asks not to be called.
    pub retry_after: Option<Duration>,
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        Failure { error, status: None, retry_after: None }
    }
}

/// An HTTP POST request.
#[derive(Clone)]
pub struct Post {
    /// The URL.
    pub url: Url,
    /// Headers.
    pub headers: Vec<(&'static str, String)>,
    /// A file with the value of `Authorization`; none if empty.
    pub authorization_file: PathBuf,
    /// The request body.
    pub body: Vec<u8>,
}

/// Omits the URL, which may contain a secret.
impl std::fmt::Debug for Post {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Post").field("host", &self.url.host_str()).field("bytes", &self.body.len()).finish()
    }
}

/// A mail.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The SMTP server.
    pub server: MailServer,
    /// The recipients.
    pub to: Vec<Mailbox>,
    /// The subject.
    pub subject: String,
    /// The plain text body.
    pub text: String,
    /// The unique part of the `Message-ID`, by which duplicates can be recognized.
    pub id: String,
}

/// The transport for notifications.
#[async_trait]
pub trait Outbox: Send + Sync + std::fmt::Debug {
    /// Sends a POST request.
    ///
    /// # Errors
    /// The request failed or was rejected.
    async fn post(&self, post: Post) -> Result<(), SendError>;

    /// Sends a mail.
    ///
    /// # Errors
    /// The server did not accept it.
    async fn mail(&self, mail: Mail) -> Result<(), SendError>;

    /// Like [`Outbox::post`], with the details of a failure.
    ///
    /// # Errors
    /// The server did not accept the request.
    async fn deliver(&self, post: Post) -> Result<(), Failure> {
        Ok(self.post(post).await?)
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// The server did not accept the request.
    async fn get(&self, url: Url) -> Result<(), Failure> {
        self.deliver(Post { url, headers: Vec::new(), authorization_file: PathBuf::new(), body: Vec::new() })
            .await
    }

    /// Sends a mail to only one of its recipients.
    ///
    /// # Errors
    /// The server did not accept it.
    async fn mail_to(&self, mail: Mail, mailbox: &Mailbox) -> Result<(), Failure> {
        Ok(self.mail(Mail { to: vec![mailbox.clone()], ..mail }).await?)
    }
}

/// The outbox that uses the real network.
#[derive(Debug, Default)]
pub(crate) struct SystemOutbox {
    http: OnceLock<reqwest::Client>,
    /// The value of `rules.ca_cert`.
    ca_cert: PathBuf,
}

impl SystemOutbox {
    /// Checks the CA file, unless its path is empty.
    pub(crate) async fn open(exec: &Exec, ca_cert: &Path) -> anyhow::Result<Self> {
        if ca_cert.as_os_str().is_empty() {
            return Ok(Self::default());
        }
        let path = ca_cert.to_owned();
        exec.run(Lane::Disk, move || trust::read(&path)).await.context("invalid `rules.ca_cert`")?;
        Ok(SystemOutbox { http: OnceLock::new(), ca_cert: ca_cert.to_owned() })
    }

    fn mail_tls(&self, server: &MailServer) -> anyhow::Result<Tls> {
        let config = || {
            let own = trust::read_if_set(&server.ca_cert)?;
            trust::bundled_and([own, trust::read_if_set(&self.ca_cert)?].concat()).map(Arc::new)
        };
        Ok(match server.tls {
            MailTls::None => Tls::None,
            MailTls::Starttls => Tls::Starttls(config()?),
            MailTls::Always => Tls::Always(config()?),
        })
    }

    fn http(&self) -> Result<&reqwest::Client, SendError> {
        if let Some(http) = self.http.get() {
            return Ok(http);
        }
        // Do not follow redirects: the request must reach only the configured URL.
        let redirect = reqwest::redirect::Policy::none();
        let tls = trust::system_and_file(&self.ca_cert)
            .map_err(|error| SendError::later(format!("set up TLS: {error:#}")))?;
        let http = reqwest::Client::builder().tls_backend_preconfigured(tls).user_agent(USER_AGENT);
        let http = http.timeout(REQUEST_TIMEOUT).redirect(redirect).build();
        let http = http.map_err(|error| SendError::later(format!("set up HTTP: {error}")))?;
        Ok(self.http.get_or_init(|| http))
    }
}

#[async_trait]
impl Outbox for SystemOutbox {
    async fn post(&self, post: Post) -> Result<(), SendError> {
        self.deliver(post).await.map_err(|failure| failure.error)
    }

    /// Each recipient gets a transaction of its own, since one rejected recipient would end a shared one.
    async fn mail(&self, mail: Mail) -> Result<(), SendError> {
        let mut errors = Vec::new();
        for mailbox in &mail.to {
            errors.extend(self.mail_to(mail.clone(), mailbox).await.err().map(|failure| failure.error));
        }
        let reasons: Vec<&str> = errors.iter().map(|error| error.reason.as_str()).collect();
        let is_final = errors.iter().all(|error| error.is_final);
        if errors.is_empty() { Ok(()) } else { Err(SendError { is_final, reason: reasons.join("; ") }) }
    }

    async fn deliver(&self, post: Post) -> Result<(), Failure> {
        let mut request = self.http()?.post(post.url).body(post.body);
        for (name, value) in post.headers {
            request = request.header(name, value);
        }
        if !post.authorization_file.as_os_str().is_empty() {
            request = request.header(AUTHORIZATION, secret(&post.authorization_file)?);
        }
        send(request).await
    }

    async fn get(&self, url: Url) -> Result<(), Failure> {
        send(self.http()?.get(url)).await
    }

    async fn mail_to(&self, mail: Mail, mailbox: &Mailbox) -> Result<(), Failure> {
        let broken = |reason: String| SendError { is_final: true, reason };
        let invalid = |error: lettre::error::Error| broken(format!("failed to build the mail: {error}"));
        let (server, message) = (&mail.server, message(&mail).map_err(invalid)?.formatted());
        let envelope =
            Envelope::new(Some(server.from.email.clone()), vec![mailbox.email.clone()]).map_err(invalid)?;
        let tls =
            self.mail_tls(server).map_err(|error| SendError::later(format!("set up TLS: {error:#}")))?;
        let credentials = match &server.username {
            None => None,
            Some(username) => Some(Credentials::new(username.clone(), secret(&server.password_file)?)),
        };
        let sending =
            smtp::send((&server.host, server.port, tls), credentials, &envelope, &message, REQUEST_TIMEOUT);
        let timed_out =
            |_| SendError::later(format!("the mail server did not respond within {MAIL_TIMEOUT:?}"));
        let accepted =
            timeout(MAIL_TIMEOUT, Box::pin(sending)).await.map_err(timed_out)?.map_err(|error| {
                let reply = error.downcast_ref::<SmtpError>();
                let is_final = reply.is_some_and(SmtpError::is_permanent);
                let status = reply.and_then(SmtpError::status).map(u16::from);
                let reason = advice::append(&cause(&*error), "`ca_cert` in `[mail]`");
                let reason = format!("mail to {}: {reason}", mailbox.email);
                Failure { status, ..SendError { is_final, reason }.into() }
            })?;
        accepted.quit().await;
        Ok(())
    }
}

async fn send(request: reqwest::RequestBuilder) -> Result<(), Failure> {
    let failed = |error: reqwest::Error| {
        SendError::later(advice::append(&cause(error.without_url()), "`rules.ca_cert`"))
    };
    let (client, request) = request.build_split();
    let request = request.map_err(failed)?;
    let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let authorization = authorization.unwrap_or_default().to_owned();
    let mut response = client.execute(request).await.map_err(failed)?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    // Discord's `Retry-After` is in milliseconds unless the URL names a version, but its own header is always in seconds.
    let wait = header(RETRY_AFTER).map(|wait| header(RESET_AFTER).unwrap_or(wait));
    let retry_after = wait.and_then(|value| retry_after(value, header(DATE)));
    let mut text = Vec::new();
    while text.len() < RESPONSE_BYTES_MAX
        && let Ok(Some(more)) = response.chunk().await
    {
        text.extend_from_slice(&more);
    }
    text.truncate(RESPONSE_BYTES_MAX);
    let text = redact(&String::from_utf8_lossy(&text), response.url(), &authorization);
    let text = cut(&text, REASON_BYTES_MAX).replace(char::is_control, " ");
    let is_final = status.is_client_error() && ![408, 425, 429].contains(&status.as_u16());
    let error =
        SendError { is_final, reason: format!("the server responded with {status}: {}", text.trim()) };
    Err(Failure { error, status: Some(status.as_u16()), retry_after })
}

/// Parses `Retry-After`: seconds or a date. A date is compared with the server's own `Date` header if there is one.
fn retry_after(value: &str, date: Option<&str>) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse::<f64>() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let parse = |text: &str| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text.trim()).ok();
    let now = date.and_then(parse).unwrap_or_else(jiff::Timestamp::now);
    parse(value)?.duration_since(now).try_into().ok()
}

fn message(mail: &Mail) -> Result<Message, lettre::error::Error> {
    let to = |message: MessageBuilder, mailbox: &Mailbox| message.to(mailbox.clone());
    let message = Message::builder().from(mail.server.from.clone()).subject(&mail.subject);
    let id = format!("<{}@{}>", mail.id, mail.server.from.email.domain());
    let message = message.message_id(Some(id)).header(MIME_VERSION_1_0).header(ContentType::TEXT_PLAIN);

    mail.to.iter().fold(message, to).body(mail.text.clone())
}

/// The first line of a file.
fn secret(path: &Path) -> Result<String, SendError> {
    let read = grapevine_storage::durable::read(path, SECRET_BYTES_MAX);
    let text = read.ok().flatten().and_then(|bytes| grapevine_base::tls::text::decode(&bytes).ok());
    let text =
        text.ok_or_else(|| SendError::later(format!("failed to read the secret file `{}`", path.display())))?;
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// Formats an error with its chain of causes, without repetitions.
fn cause(error: impl std::error::Error) -> String {
    let mut texts = vec![error.to_string()];
    let mut next = error.source();
    while let Some(error) = next {
        let text = error.to_string();
        if !texts.iter().any(|outer| outer.contains(&text)) {
            texts.push(text);
        }
        next = error.source();
    }
    texts.join(": ")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::task::JoinHandle;

    use super::{MAIL_TIMEOUT, Mail, MailServer, MailTls, Outbox, SendError, SystemOutbox, retry_after};

    /// Starts to send a mail, and returns the server's end of the connection after its greeting.
    async fn start_mail() -> (JoinHandle<Result<(), SendError>>, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = MailServer {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
            tls: MailTls::None,
            ca_cert: Default::default(),
            from: "a@example.net".parse().unwrap(),
            username: None,
            password_file: Default::default(),
        };
        let to = vec!["b@example.net".parse().unwrap()];
        let mail = Mail { server, to, subject: "s".into(), text: "t".into(), id: "1".into() };
        let sending = tokio::spawn(async move { SystemOutbox::default().mail(mail).await });
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.write_all(b"220 ready\r\n").await.unwrap();
        (sending, socket)
    }

    #[tokio::test]
    async fn a_mail_is_delivered_although_the_server_does_not_respond_to_quit() {
        let (sending, mut socket) = start_mail().await;
        let dialog = [
            ("\r\n", "250 hi"),
            ("\r\n", "250 ok"),
            ("\r\n", "250 ok"),
            ("\r\n", "354 go"),
            ("\r\n.\r\n", "250 queued"),
        ];
        let mut sent = String::new();
        for (end, reply) in dialog {
            let mut request = Vec::new();
            while !request.ends_with(end.as_bytes()) {
                request.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(format!("{reply}\r\n").as_bytes()).await.unwrap();
            sent += str::from_utf8(&request).unwrap();
        }
        assert!(sent.lines().next().unwrap().contains('.'), "{sent}");
        assert!(sent.contains("MIME-Version: 1.0") && sent.contains("Message-ID: <1@example.net>"), "{sent}");
        assert_eq!(socket.read_u8().await.unwrap(), b'Q');
        tokio::time::pause();
        tokio::time::advance(MAIL_TIMEOUT).await;
        assert_eq!(sending.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_mail_server_that_stops_responding_times_out() {
        let (sending, mut socket) = start_mail().await;
        socket.read_exact(&mut [0; 4]).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(MAIL_TIMEOUT).await;
        let error = sending.await.unwrap().unwrap_err();
        assert!(!error.is_final && error.reason.contains("did not respond"), "{error}");
    }

    #[tokio::test]
    async fn the_pause_that_discord_asks_for_is_read_in_seconds() {
        for (headers, millis) in
            [("Retry-After: 1920\r\nX-RateLimit-Reset-After: 1.5", 1500), ("Retry-After: 120", 120_000)]
        {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
            let sending = tokio::spawn(async move { SystemOutbox::default().get(url).await });

            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u8().await.unwrap();
            let response =
                format!("HTTP/1.1 429 Too Many Requests\r\n{headers}\r\nContent-Length: 0\r\n\r\n");
            socket.write_all(response.as_bytes()).await.unwrap();
            assert_eq!(sending.await.unwrap().unwrap_err().retry_after.unwrap().as_millis(), millis);
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_on_the_servers_clock() {
        let date = Some("Wed, 21 Oct 2015 07:28:00 GMT");
        let values = [
            "120",
            " 1.5",
            "Wed, 21 Oct 2015 07:29:30 GMT",
            "Wed, 21 Oct 2015 07:00:00 GMT",
            "-1",
            "NaN",
            "soon",
        ];
        let millis = values.map(|value| retry_after(value, date).map(|wait| wait.as_millis()));
        assert_eq!(millis, [Some(120_000), Some(1500), Some(90_000), None, None, None, None]);
    }
}
