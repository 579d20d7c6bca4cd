//! Pushing over HTTP, as Loki, VictoriaLogs and Grapevine take it.

use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use reqwest::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue,
};
use reqwest::{Certificate, ClientBuilder, Identity, Proxy, StatusCode};
use url::Url;
use xxhash_rust::xxh3::xxh3_128;

use super::encoding::{Encoding, unpack};
use super::{Answer, Store, Stores};
use crate::config::{Client, Login, Tls};
use crate::exec::Exec;
use crate::metrics::{Metrics, REQUEST_DURATION};

/// Bytes of an answer that are told in messages.
const REASON_BYTES_MAX: usize = 1024;

/// What the agent calls itself.
pub const USER_AGENT: &str = concat!("grapevine-agent/", env!("CARGO_PKG_VERSION"));

/// Makes ring the provider of TLS connections; the first call wins.
pub fn install_crypto() {
    // An error means that there is one already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// Begins an HTTP client. On a machine without `ca-certificates` it believes only the authorities that it is given.
pub fn client_builder() -> ClientBuilder {
    static HAS_AUTHORITIES: OnceLock<bool> = OnceLock::new();
    install_crypto();
    match HAS_AUTHORITIES.get_or_init(|| ClientBuilder::new().build().is_ok()) {
        true => ClientBuilder::new(),
        false => ClientBuilder::new().tls_certs_only([]),
    }
}

/// Adds to a builder how a server and the agent prove who they are.
///
/// # Errors
/// A certificate or a key that cannot be read.
pub fn with_tls(mut builder: ClientBuilder, tls: &Tls) -> Result<ClientBuilder> {
    install_crypto();
    if let Some(authorities) = &tls.authorities {
        let pem = authorities.read().context("read the authorities of `tls_config`")?;
        let bundle =
            Certificate::from_pem_bundle(pem.as_bytes()).context("read the authorities of `tls_config`")?;
        builder = builder.tls_certs_only(bundle);
    }
    if let (Some(certificate), Some(key)) = (&tls.certificate, &tls.key) {
        let read =
            |secret: &crate::config::Secret| secret.read().context("read the certificate of `tls_config`");
        let pem = format!("{}\n{}\n", read(certificate)?, read(key)?);
        builder = builder
            .identity(Identity::from_pem(pem.as_bytes()).context("read the certificate of `tls_config`")?);
    }
    if tls.trusts_anyone {
        builder = builder.tls_danger_accept_invalid_certs(true);
    }
    Ok(builder)
}

/// A store behind HTTP.
#[derive(Debug)]
pub struct Http {
    client: reqwest::Client,
    urls: Vec<Url>,
    /// The address that answered last; any of them will do.
    current: AtomicUsize,
    /// Whether its last answer said that it takes gzip (RFC 7694), which is smaller than snappy.
    takes_gzip: AtomicBool,
    login: Login,
    metrics: Metrics,
}

impl Http {
    /// The store of a client.
    ///
    /// # Errors
    /// Headers, certificates or a proxy that cannot be used.
    pub fn new(client: &Client, metrics: Metrics) -> Result<Http> {
        let mut headers = HeaderMap::new();
        for (name, value) in &client.headers {
            let wrong = || format!("`{name}` of `headers` cannot be sent");
            let value = HeaderValue::from_str(value).with_context(wrong)?;
            headers.insert(HeaderName::from_bytes(name.as_bytes()).with_context(wrong)?, value);
        }
        let builder = client_builder().user_agent(USER_AGENT).timeout(client.timeout);
        let mut builder = with_tls(builder.default_headers(headers), &client.tls)?;
        if let Some(proxy) = &client.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).context("use `proxy_url`")?);
        }
        Ok(Http {
            client: builder.build().context("set up the HTTP client")?,
            urls: client.urls.clone(),
            current: AtomicUsize::new(0),
            takes_gzip: AtomicBool::new(false),
            login: client.login.clone(),
            metrics,
        })
    }

    /// The value of `Authorization`; a file that holds it may have changed.
    fn authorization(&self) -> std::io::Result<Option<String>> {
        Ok(match &self.login {
            Login::None => None,
            Login::Basic(name, password) => {
                Some(format!("Basic {}", STANDARD.encode(format!("{name}:{}", password.read()?))))
            }
            Login::Token(kind, token) => Some(format!("{kind} {}", token.read()?)),
        })
    }
}

impl Answer {
    /// What an answer of HTTP means for the lines.
    pub fn of(status: StatusCode, text: &str) -> Answer {
        let cut = text.trim();
        let reason = format!("{status}: {}", &cut[..cut.floor_char_boundary(REASON_BYTES_MAX)]);
        match status.as_u16() {
            200..=299 => Answer::Taken,
            413 => Answer::TooLarge(reason),
            429 => Answer::Limited(reason),
            // Lines that break a rule do so at every try; the store has kept the others.
            400 | 422 => Answer::Refused(reason),
            // A wrong password or path is mended some day, and the lines are still there.
            _ => Answer::Later(reason),
        }
    }
}

/// Stores that are reached over the network.
#[derive(Debug)]
pub struct Network;

impl Stores for Network {
    fn open(&self, client: &Client, metrics: &Metrics) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(Http::new(client, metrics.clone())?))
    }
}

#[async_trait::async_trait]
impl Store for Http {
    fn encoding(&self) -> Encoding {
        if self.takes_gzip.load(Ordering::Relaxed) { Encoding::Gzip } else { Encoding::Snappy }
    }

    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer {
        let at = self.current.load(Ordering::Relaxed);
        let url = &self.urls[at % self.urls.len()];
        let request = self.client.post(url.clone()).header(CONTENT_TYPE, "application/x-protobuf");
        let wanted = self.encoding();
        let body = match Encoding::of(&body) == wanted {
            true => body,
            false => Exec::Threads.run(move || unpack(&body).map_or(body, |plain| wanted.pack(&plain))).await,
        };
        let is_gzip = Encoding::of(&body) == Encoding::Gzip;
        let mut request =
            request.header("Idempotency-Key", format!("\"{:032x}\"", xxh3_128(&body))).body(body);
        if is_gzip {
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        match self.authorization() {
            Ok(Some(login)) => request = request.header(AUTHORIZATION, login),
            Ok(None) => {}
            Err(error) => return Answer::Later(format!("cannot read what to log in with: {error}")),
        }
        if let Some(tenant) = tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        let start = tokio::time::Instant::now();
        let sent = request.send().await;
        let status = sent.as_ref().map_or("-1".to_owned(), |answer| answer.status().as_u16().to_string());
        let host = url.host_str().unwrap_or_default();
        let labels = [("status_code", status.as_str()), ("host", host)];
        self.metrics.observe(&REQUEST_DURATION, &labels, start.elapsed().as_secs_f64());
        let answer = match sent {
            Ok(sent) => {
                let status = sent.status();
                let accepted = sent.headers().get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
                let takes_gzip = accepted.is_some_and(|all| all.split(',').any(|one| one.trim() == "gzip"));
                self.takes_gzip.store(takes_gzip, Ordering::Relaxed);
                if is_gzip && !takes_gzip && !status.is_success() {
                    return Answer::Later(format!("{status}, from a server that may not take gzip"));
                }
                Answer::of(
                    status,
                    &if status.is_success() { String::new() } else { sent.text().await.unwrap_or_default() },
                )
            }
            Err(error) => {
                let mut cause: &dyn Error = &error;
                while let Some(deeper) = cause.source() {
                    cause = deeper;
                }
                Answer::Later(format!("cannot reach {host}: {cause}"))
            }
        };
        if matches!(answer, Answer::Later(_)) {
            self.current.store(at + 1, Ordering::Relaxed);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use crate::send::Answer;

    #[test]
    fn only_lines_that_never_will_be_taken_are_given_up() {
        let kind = |status: u16| Answer::of(StatusCode::from_u16(status).unwrap(), "why");
        assert_eq!(kind(204), Answer::Taken);
        assert_eq!(kind(400), Answer::Refused("400 Bad Request: why".into()));
        for status in [401, 403, 404, 500, 502, 503, 302] {
            assert!(matches!(kind(status), Answer::Later(_)), "{status}");
        }
        assert!(matches!(kind(429), Answer::Limited(_)) && matches!(kind(413), Answer::TooLarge(_)));
    }
}
