//! The HTTP client for the push API of Loki, VictoriaLogs and Grapevine.

use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_tls::{advice, pem, trust};
use reqwest::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue,
    LOCATION,
};
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Proxy, StatusCode};
use url::Url;
use xxhash_rust::xxh3::xxh3_128;

use super::encoding::{Encoding, unpack};
use super::verdict::Reply;
use super::{Answer, Response, Store, Stores};
use crate::config::{Client, Login, Secret, Tls};
use crate::exec::Exec;
use crate::identity::Identity;
use crate::metrics::{Metrics, REQUEST_DURATION};
use crate::response::beginning;

/// Maximum number of redirects that one request follows.
const REDIRECTS_MAX: usize = 5;
/// Number of bytes of a response that are read. A cause that the agent can correct may follow many others.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The `User-Agent` header of the agent.
pub const USER_AGENT: &str = concat!("grapevine-agent/", env!("CARGO_PKG_VERSION"));

/// Installs `ring` as the TLS crypto provider. Only the first call has an effect.
pub fn install_crypto() {
    grapevine_tls::install_crypto();
}

/// Returns an HTTP client builder. On a host without `ca-certificates`, it trusts only the configured CAs.
pub fn client_builder() -> ClientBuilder {
    static HAS_AUTHORITIES: OnceLock<bool> = OnceLock::new();
    install_crypto();
    match HAS_AUTHORITIES.get_or_init(|| ClientBuilder::new().build().is_ok()) {
        true => ClientBuilder::new(),
        false => ClientBuilder::new().tls_certs_only([]),
    }
}

/// Applies the TLS settings for server verification and the client certificate. They replace those of `builder`.
///
/// # Errors
/// A certificate or a key that cannot be read.
pub fn with_tls(builder: ClientBuilder, tls: &Tls) -> Result<ClientBuilder> {
    let mut config = match tls.authorities.as_ref().map(trust_only).transpose()? {
        _ if tls.trusts_anyone => trust::any_server(),
        config => config.unwrap_or_else(trust::system),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];

    if let (Some(certificate), Some(key)) = (&tls.certificate, &tls.key) {
        config.client_auth_cert_resolver = Identity::load(certificate, key)
            .context("failed to load the client certificate or key in `tls_config`")?;
        // A resumed session would keep the previous certificate after a renewal.
        config.resumption = rustls::client::Resumption::disabled();
    }
    Ok(builder.tls_backend_preconfigured(config))
}

fn trust_only(authorities: &Secret) -> Result<rustls::ClientConfig> {
    let text = authorities.read().context("failed to read the CA certificates in `tls_config`")?;
    let certificates =
        pem::parse_certificates(&text).context("failed to parse the CA certificates in `tls_config`")?;

    Ok(match authorities {
        Secret::File(path) => trust::only(certificates, Some(path)),
        Secret::Text(_) => trust::only(certificates, None),
    })
}

/// A log server that is reached over HTTP.
#[derive(Debug)]
pub struct Http {
    client: reqwest::Client,
    urls: Vec<Url>,
    /// The index of the URL in use. It advances after a failure, since the URLs are interchangeable.
    current: AtomicUsize,
    /// Whether the last response advertised gzip (RFC 7694), which compresses better than Snappy.
    takes_gzip: AtomicBool,
    login: Login,
    timeout: Duration,
    metrics: Metrics,
}

impl Http {
    /// Creates the HTTP client for a destination.
    ///
    /// # Errors
    /// Headers, certificates or a proxy that cannot be used.
    pub fn new(client: &Client, metrics: Metrics) -> Result<Http> {
        let mut headers = HeaderMap::new();
        for (name, value) in &client.headers {
            let wrong = || format!("invalid header `{name}` in `headers`");
            let value = HeaderValue::from_str(value).with_context(wrong)?;
            headers.insert(HeaderName::from_bytes(name.as_bytes()).with_context(wrong)?, value);
        }
        // Other redirects turn the push into a GET without the lines.
        let redirects = Policy::custom(|attempt| {
            let keeps_body =
                matches!(attempt.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
            if keeps_body && attempt.previous().len() <= REDIRECTS_MAX {
                attempt.follow()
            } else {
                attempt.stop()
            }
        });
        let builder =
            ClientBuilder::new().user_agent(USER_AGENT).connect_timeout(client.timeout).redirect(redirects);
        // A relay before a thin link can stop reading for longer than the default of 30 seconds.
        let builder = builder.tcp_user_timeout(None);
        let mut builder = with_tls(builder.default_headers(headers), &client.tls)?;
        if let Some(proxy) = &client.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).context("invalid `proxy_url`")?);
        }
        Ok(Http {
            client: builder.build().context("failed to create the HTTP client")?,
            urls: client.urls.clone(),
            current: AtomicUsize::new(0),
            takes_gzip: AtomicBool::new(false),
            login: client.login.clone(),
            timeout: client.timeout,
            metrics,
        })
    }

    /// Pushes a body, and rejects it only if the lines are the cause.
    async fn deliver(
        &self,
        url: &Url,
        tenant: Option<&str>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, String> {
        let reply = self.post(url, tenant, body.clone(), timeout).await?;
        if !reply.is_unexplained() {
            return Ok(reply);
        }
        // A wrong path or scheme gets a 400 from some servers. If a push without lines fails too, that is the case.
        if self
            .post(url, tenant, self.encoding().pack(&[]), timeout)
            .await?
            .into_response()
            .is_from_push_api()
        {
            return self.post(url, tenant, body, timeout).await;
        }
        let text = &reply.text[..reply.text.floor_char_boundary(200)];
        Err(format!("{}: {text}; the scheme or path of `{url}` seems to be wrong", reply.status))
    }

    /// Sends one request. An error says why there is no usable response.
    async fn post(
        &self,
        url: &Url,
        tenant: Option<&str>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, String> {
        let wanted = self.encoding();
        let body = match Encoding::of(&body) == wanted {
            true => body,
            false => Exec::Threads.run(move || unpack(&body).map_or(body, |plain| wanted.pack(&plain))).await,
        };
        let is_gzip = Encoding::of(&body) == Encoding::Gzip;
        let request =
            self.client.post(url.clone()).timeout(timeout).header(CONTENT_TYPE, "application/x-protobuf");
        let mut request =
            request.header("Idempotency-Key", format!("\"{:032x}\"", xxh3_128(&body))).body(body);
        if is_gzip {
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        if let Some(login) =
            self.login.header().map_err(|error| format!("failed to read the credentials: {error}"))?
        {
            request = request.header(AUTHORIZATION, login);
        }
        if let Some(tenant) = tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        let start = tokio::time::Instant::now();
        let sent = request.send().await;
        let status = sent.as_ref().map_or("-1".to_owned(), |answer| answer.status().as_u16().to_string());
        let labels = [("status_code", status.as_str()), ("host", url.host_str().unwrap_or_default())];
        self.metrics.observe(&REQUEST_DURATION, &labels, start.elapsed().as_secs_f64());

        let response = sent.map_err(|error| unreachable(url, &error))?;
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let status = response.status();
        let takes_gzip =
            header(ACCEPT_ENCODING).is_some_and(|all| all.split(',').any(|one| one.trim() == "gzip"));
        self.takes_gzip.store(takes_gzip, Ordering::Relaxed);
        if is_gzip && !takes_gzip && status.is_client_error() {
            return Err(format!("{status}, from a server that may not accept gzip"));
        }
        let is_html = header(CONTENT_TYPE).is_some_and(|kind| kind.contains("html"));
        let location = match status.is_redirection() {
            true => header(LOCATION).map(str::to_owned),
            false => (response.url() != url).then(|| response.url().to_string()),
        };
        let rejected = header(HeaderName::from_static("x-grapevine-rejected-lines"))
            .and_then(|count| count.parse().ok());
        Ok(Reply {
            status,
            rejected,
            is_html,
            location,
            date: date(&response),
            text: beginning(response, RESPONSE_BYTES_MAX).await,
        })
    }
}

/// The `Date` of a response, in nanoseconds since the Unix epoch.
fn date(response: &reqwest::Response) -> Option<i64> {
    let time = jiff::fmt::rfc2822::parse(response.headers().get(DATE)?.to_str().ok()?).ok()?;

    i64::try_from(time.timestamp().as_nanosecond()).ok()
}

fn unreachable(url: &Url, error: &reqwest::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let is_plain = url.scheme() == "https" && cause.to_string().contains("corrupt message");
    let error = format!("failed to reach `{url}`: {cause}");

    if is_plain {
        format!("{error}; the server does not seem to use TLS, try http://")
    } else if error.contains("invalid peer certificate") {
        advice::append(&error, "`ca_file` in `tls_config`")
    } else {
        error
    }
}

/// Creates HTTP connections to log servers.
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
        self.exchange(tenant, body, self.timeout).await.answer
    }

    async fn exchange(&self, tenant: Option<&str>, body: Bytes, timeout: Duration) -> Response {
        let at = self.current.load(Ordering::Relaxed);
        let response = match self.deliver(&self.urls[at % self.urls.len()], tenant, body, timeout).await {
            Ok(reply) => reply.into_response(),
            Err(reason) => Response::new(Answer::Later(reason), None),
        };

        if matches!(response.answer, Answer::Later(_)) {
            self.current.store(at + 1, Ordering::Relaxed);
        }
        response
    }

    async fn time(&self) -> Option<i64> {
        for url in &self.urls {
            let mut ready = url.clone();
            ready.set_path(&format!(
                "{}/ready",
                url.path().strip_suffix("/loki/api/v1/push").unwrap_or_default()
            ));
            let Ok(response) = self.client.get(ready).timeout(self.timeout).send().await else { continue };

            // Without TLS, a web page can come from a captive portal, whose clock proves nothing.
            let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
            let is_page =
                response.status().is_redirection() || kind.is_some_and(|kind| kind.contains("html"));
            return date(&response).filter(|_| url.scheme() == "https" || !is_page);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::{StatusCode, header};
    use axum::response::{Html, IntoResponse};
    use axum::routing::any;
    use bytes::Bytes;

    use super::Http;
    use crate::config::Client;
    use crate::metrics::Metrics;
    use crate::send::encoding::Encoding;
    use crate::send::{Answer, Store};

    /// Pushes a batch to one path of a mock server and returns the result.
    async fn push(scheme: &str, path: &str) -> Answer {
        let redirect = |status: u16, to: &'static str| {
            any(move || async move { (StatusCode::from_u16(status).unwrap(), [(header::LOCATION, to)]) })
        };
        let picky = |body: Bytes| async move {
            match body.len() {
                1 => (StatusCode::UNPROCESSABLE_ENTITY, "error at least one valid stream is required")
                    .into_response(),
                _ => (StatusCode::BAD_REQUEST, "a rule that nobody has heard of").into_response(),
            }
        };
        let routes = Router::new()
            .route("/push", any(async || StatusCode::NO_CONTENT))
            .route("/login", any(async || Html("<form>Sign in</form>")))
            .route("/plain-login", any(async || "Sign in"))
            .route("/302", redirect(302, "/login"))
            .route("/307", redirect(307, "/plain-login"))
            .route("/moved", redirect(308, "/push"))
            .route(
                "/old",
                any(async || (StatusCode::BAD_REQUEST, "entry for stream '{a=\"b\"}' has timestamp too old")),
            )
            .route("/picky", any(picky))
            .fallback(async || (StatusCode::BAD_REQUEST, "unsupported path requested"));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}{path}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async { axum::serve(listener, routes).await });
        let store = Http::new(&Client { urls: vec![url], ..Client::default() }, Metrics::default()).unwrap();
        store.push(None, Encoding::Snappy.pack(b"lines")).await
    }

    #[tokio::test]
    async fn lines_are_kept_and_the_cause_is_named_if_the_url_leads_to_no_push_api() {
        for (scheme, path, cause) in [
            ("http", "/wrong", "unsupported path requested; the scheme or path"),
            ("http", "/302", "redirected to `/login`"),
            ("http", "/307", "/plain-login"),
            ("http", "/login", "web page"),
            ("https", "/push", "try http://"),
        ] {
            let answer = push(scheme, path).await;
            assert!(matches!(&answer, Answer::Later(reason) if reason.contains(cause)), "{path}: {answer:?}");
        }
    }

    #[tokio::test]
    async fn a_push_api_decides_whether_lines_are_accepted() {
        assert_eq!(
            [push("http", "/push").await, push("http", "/moved").await],
            [Answer::Taken, Answer::Taken]
        );
        for path in ["/old", "/picky"] {
            assert!(matches!(push("http", path).await, Answer::Refused(_)), "{path}");
        }
    }
}
