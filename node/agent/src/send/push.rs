//! The HTTP client for the push API of Loki, VictoriaLogs and Grapevine.

pub mod commands;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::host_protocol::{
    CREDENTIAL_PREFIX, PUSH_PATH, RECEIPT_HEADER, REPORT_PATH, Report, ReportResponse, SUPPORT_HEADER,
    TIME_HEADER,
};
use grapevine_tls::host::HostTrust;
use grapevine_tls::identity::Identity;
use grapevine_tls::secret::Secret;
use grapevine_tls::{advice, pem, trust};
use reqwest::header::{
    self, ACCEPT_ENCODING, AGE, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, DATE, HeaderMap, HeaderName,
    HeaderValue, LOCATION,
};
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, Proxy, RequestBuilder, StatusCode};
use rustls::pki_types::CertificateDer;
use url::Url;
use xxhash_rust::xxh3::xxh3_128;

use super::encoding::{Encoding, unpack};
use super::offset::ResponseTime;
use super::store::{Joined, Receipt, Store, Stores};
use super::verdict::{Answer, Reply, Response};
use crate::config::{Client, Login, Tls};
use crate::exec::Exec;
use crate::metrics::{Metrics, REQUEST_DURATION};
use crate::response::{beginning, excerpt};

/// Maximum number of redirects that one request follows.
const REDIRECTS_MAX: usize = 5;
/// Number of bytes of a response that are read. A cause that the agent can correct may follow many others.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The timeout of a health report, which may wait behind two pushes on a thin link.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// The idle time before TCP keepalive probes start. It exceeds the interval of health reports, so an idle host sends no probes.
const KEEPALIVE: Duration = Duration::from_secs(40);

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
    configure_tls(builder, tls, None)
}

fn configure_tls(builder: ClientBuilder, tls: &Tls, joined: Option<&Joined>) -> Result<ClientBuilder> {
    let certificates = tls.authorities.as_ref().map(read_authorities).transpose()?;
    let file = if let Some(Secret::File(path)) = &tls.authorities { Some(path.as_path()) } else { None };

    let mut config = match (certificates, joined) {
        _ if tls.trusts_anyone => trust::any_server(),
        (certificates, Some(joined)) => {
            let trusts_public_cas = joined.trust.trusts_public_cas || certificates.is_none();
            HostTrust { trusts_public_cas, ..joined.trust.clone() }
                .config(certificates.unwrap_or_default(), file)
        }
        (Some(certificates), None) => trust::only(certificates, file),
        (None, None) => trust::system(),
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

fn read_authorities(authorities: &Secret) -> Result<Vec<CertificateDer<'static>>> {
    let place: String = match authorities {
        Secret::File(path) => format!("`{}`, the `ca_file` of `tls_config`", path.display()),
        Secret::Text(_) => "`tls_config`".to_owned(),
    };
    let text =
        authorities.read().with_context(|| format!("failed to read the CA certificates in {place}"))?;

    pem::parse_certificates(&text).with_context(|| format!("failed to parse the CA certificates in {place}"))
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
    /// The index of the URL that took the last health report.
    reporting: AtomicUsize,
    /// Whether each URL that has responded takes health reports.
    takes_reports: Mutex<BTreeMap<Url, bool>>,
    /// Health reports omit it to stay small, unless it is configured.
    user_agent: HeaderValue,
    login: Login,
    receipt: Receipt,
    /// Whether the URL must show that it leads to a node, as one from an announcement does.
    is_learned: bool,
    timeout: Duration,
    metrics: Metrics,
}

impl Http {
    /// Creates the HTTP client for a destination.
    ///
    /// # Errors
    /// Headers, certificates or a proxy that cannot be used.
    pub fn new(client: &Client, metrics: Metrics) -> Result<Http> {
        Http::open(client, None, metrics)
    }

    fn open(client: &Client, joined: Option<&Joined>, metrics: Metrics) -> Result<Http> {
        let mut headers = HeaderMap::new();
        for (name, value) in &client.headers {
            let wrong = || format!("invalid header `{name}` in `headers`");
            let value = HeaderValue::from_str(value).with_context(wrong)?;
            headers.insert(HeaderName::from_bytes(name.as_bytes()).with_context(wrong)?, value);
        }
        let user_agent =
            headers.get(header::USER_AGENT).cloned().unwrap_or(HeaderValue::from_static(USER_AGENT));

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
            ClientBuilder::new().tcp_keepalive(KEEPALIVE).connect_timeout(client.timeout).redirect(redirects);
        // A relay before a thin link can stop reading for longer than the default of 30 seconds.
        let builder = builder.tcp_user_timeout(None);
        // This also applies to redirects, which must not let an unverified server announce URLs.
        let builder =
            builder.https_only(joined.is_some() && client.urls.iter().all(|url| url.scheme() == "https"));
        let mut builder = configure_tls(builder.default_headers(headers), &client.tls, joined)?;
        if let Some(proxy) = &client.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).context("invalid `proxy_url`")?);
        }
        Ok(Http {
            client: builder.build().context("failed to create the HTTP client")?,
            urls: client.urls.clone(),
            current: AtomicUsize::new(0),
            takes_gzip: AtomicBool::new(false),
            reporting: AtomicUsize::new(0),
            takes_reports: Mutex::default(),
            user_agent,
            login: client.login.clone(),
            receipt: joined.map(|joined| joined.receipt.clone()).unwrap_or_default(),
            is_learned: joined.is_some_and(|joined| joined.is_learned),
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
        self.check_is_node(url).await?;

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
        let request = self
            .authorize(request, self.login()?.as_deref(), tenant)
            .header(header::USER_AGENT, &self.user_agent);
        let start = tokio::time::Instant::now();
        let nonce: u32 = rand::random();
        let sent = request.header(TIME_HEADER, nonce).send().await;
        let status = sent.as_ref().map_or("-1".to_owned(), |answer| answer.status().as_u16().to_string());
        let labels = [("status_code", status.as_str()), ("host", url.host_str().unwrap_or_default())];
        self.metrics.observe(&REQUEST_DURATION, &labels, start.elapsed().as_secs_f64());

        let response = sent.map_err(|error| unreachable(url, &error))?;
        self.learn_support(url, &response);
        if let Some(receipt) = response.headers().get(RECEIPT_HEADER) {
            *self.receipt() = Some(receipt.clone());
        }

        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let status = response.status();
        let takes_gzip =
            header(ACCEPT_ENCODING).is_some_and(|all| all.split(',').any(|one| one.trim() == "gzip"));
        self.takes_gzip.store(takes_gzip, Ordering::Relaxed);
        if is_gzip && !takes_gzip && status.is_client_error() && status != StatusCode::UNAUTHORIZED {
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
            time: response_time(response.headers(), nonce),
            text: beginning(response, RESPONSE_BYTES_MAX).await,
        })
    }

    fn login(&self) -> Result<Option<String>, String> {
        self.login.header().map_err(|error| format!("failed to read the credentials: {error}"))
    }

    /// Learns whether a server takes reports, and returns the time that it states. Returns `None` if it does not respond.
    async fn get_ready(&self, url: &Url) -> Option<Option<i64>> {
        let nonce: u32 = rand::random();
        let request = self.client.get(route(url, "/ready")).header(header::USER_AGENT, &self.user_agent);
        let response = request.header(TIME_HEADER, nonce).timeout(self.timeout).send().await.ok()?;

        self.learn_support(url, &response);
        Some(stated_time(response.headers(), nonce))
    }

    /// A wrong announcement may lead to another web service, which must get neither the credential nor lines.
    async fn check_is_node(&self, url: &Url) -> Result<(), String> {
        let is_node = || !self.is_learned || self.support().get(url) == Some(&true);

        // A proxy may pass only the routes of hosts.
        for request in [self.client.get(route(url, "/ready")), self.client.post(url.clone()).body(Vec::new())]
        {
            if !is_node() {
                let response =
                    request.timeout(self.timeout).send().await.map_err(|error| unreachable(url, &error))?;
                self.learn_support(url, &response);
            }
        }
        if is_node() { Ok(()) } else { Err(format!("`{url}` does not lead to a Grapevine node")) }
    }

    fn support(&self) -> MutexGuard<'_, BTreeMap<Url, bool>> {
        self.takes_reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Support is never unlearned, because a proxy or an older node behind the same URL responds without the header.
    fn learn_support(&self, url: &Url, response: &reqwest::Response) {
        let has_header = response.headers().contains_key(SUPPORT_HEADER);

        if has_header || !response.status().is_server_error() {
            *self.support().entry(url.clone()).or_default() |= has_header;
        }
    }

    async fn takes_reports(&self, url: &Url) -> bool {
        if !self.support().contains_key(url) {
            self.get_ready(url).await;
        }

        self.support().get(url) == Some(&true)
    }

    fn receipt(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.receipt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn authorize(
        &self,
        mut request: RequestBuilder,
        login: Option<&str>,
        tenant: Option<&str>,
    ) -> RequestBuilder {
        if let Some(login) = login {
            request = request.header(AUTHORIZATION, login);
        }
        if let Some(tenant) = tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        if let Some(receipt) = self.receipt().clone() {
            request = request.header(RECEIPT_HEADER, receipt);
        }

        request
    }
}

/// The URL of another route of the server that has this push URL.
fn route(push: &Url, path: &str) -> Url {
    let mut url = push.clone();
    url.set_path(&format!("{}{path}", push.path().strip_suffix(PUSH_PATH).unwrap_or_default()));

    url
}

async fn send_report(request: RequestBuilder, url: &Url) -> Result<ReportResponse, String> {
    let response = request.timeout(REPORT_TIMEOUT).send().await.map_err(|error| unreachable(url, &error))?;
    let status = response.status();
    let text = if status == StatusCode::OK {
        beginning(response, RESPONSE_BYTES_MAX).await
    } else {
        excerpt(response).await
    };

    match status {
        StatusCode::NO_CONTENT => Ok(ReportResponse::default()),
        StatusCode::OK => {
            serde_json::from_str(&text).map_err(|error| format!("invalid response from `{url}`: {error}"))
        }
        _ => Err(format!("{status}: {text}")),
    }
}

/// The time that a node has stated for the request with this number, in nanoseconds since the Unix epoch.
fn stated_time(headers: &HeaderMap, nonce: u32) -> Option<i64> {
    let seconds = headers.get(TIME_HEADER)?.to_str().ok()?.strip_prefix(&format!("{nonce} "))?;

    seconds.parse::<i64>().ok()?.checked_mul(SECOND)
}

fn response_time(headers: &HeaderMap, nonce: u32) -> Option<ResponseTime> {
    if headers.contains_key(TIME_HEADER) {
        return stated_time(headers, nonce).map(ResponseTime::Stated);
    }

    let date = headers.get(DATE).filter(|_| !headers.contains_key(AGE))?;
    let time = jiff::fmt::rfc2822::parse(date.to_str().ok()?).ok()?;
    i64::try_from(time.timestamp().as_nanosecond()).ok().map(ResponseTime::Date)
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
        // An edit would end the default jobs of a joined host, and keep what it has learned.
        let is_other_ca = error.contains("UnknownIssuer") || error.contains("BadSignature");
        let of_joined = if is_other_ca {
            "; a host that has joined needs `agent join` with a new token instead"
        } else {
            ""
        };

        advice::append(&error, "`ca_file` in `tls_config`") + of_joined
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

    fn open_joined(&self, client: &Client, joined: &Joined, metrics: &Metrics) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(Http::open(client, Some(joined), metrics.clone())?))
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

    async fn report(&self, tenant: Option<&str>, report: &Report) -> Result<Option<ReportResponse>, String> {
        let login = self.login()?;
        let token = login.as_deref().and_then(|login| login.split_once(' '));
        let has_credential = token.is_some_and(|(_, token)| token.starts_with(CREDENTIAL_PREFIX));
        let mut report = report.clone();
        if has_credential {
            report.name.clear();
        } else if report.name.is_empty() {
            return Ok(None);
        }

        let body = serde_json::to_vec(&report).expect("a report has only strings and numbers");
        let first = self.reporting.load(Ordering::Relaxed);
        let mut outcome = Ok(None);
        for at in (first..self.urls.len()).chain(0..first) {
            if !has_credential && !self.takes_reports(&self.urls[at]).await {
                continue;
            }

            self.check_is_node(&self.urls[at]).await?;
            let url = route(&self.urls[at], REPORT_PATH);
            let request = self.authorize(self.client.post(url.clone()), login.as_deref(), tenant);
            outcome = send_report(request.body(body.clone()), &url).await.map(Some);
            if outcome.is_ok() {
                self.reporting.store(at, Ordering::Relaxed);
                break;
            }
        }
        outcome
    }

    async fn time(&self) -> Option<i64> {
        for url in &self.urls {
            if let Some(time) = self.get_ready(url).await {
                return time;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::{HeaderMap, StatusCode, header};
    use axum::response::{Html, IntoResponse};
    use axum::routing::any;
    use bytes::Bytes;
    use grapevine_pipeline::host_protocol::{Report, SUPPORT_HEADER};
    use grapevine_tls::secret::Secret;

    use super::{Http, Joined, Receipt, ResponseTime, SECOND, TIME_HEADER, response_time};
    use crate::config::{Client, Login};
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
    async fn a_report_goes_to_the_first_working_url_that_is_known_to_take_it() {
        let ready = || any(async || [(SUPPORT_HEADER, "1")]);
        let routes = Router::new()
            .route("/loki/host/report", any(async || r#"{"budget":1}"#))
            .route("/failing/ready", ready())
            .route("/node/ready", ready())
            .route("/node/host/report", any(async || r#"{"budget":2}"#));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async { axum::serve(listener, routes).await });

        for (servers, token, name, expected) in [
            ("loki", "shared", "a", Ok(None)),
            ("loki", "gvhost~a", "", Ok(Some(1))),
            ("loki failing node", "shared", "a", Ok(Some(2))),
            ("failing loki", "shared", "a", Err(())),
            ("node", "shared", "", Ok(None)),
        ] {
            let url = |server| format!("http://{address}/{server}/loki/api/v1/push").parse().unwrap();
            let login = Login::Token("Bearer".into(), Secret::Text(token.into()));
            let client = Client { urls: servers.split(' ').map(url).collect(), login, ..Client::default() };
            let report = Report { name: name.into(), ..Report::default() };

            let outcome = Http::new(&client, Metrics::default()).unwrap().report(None, &report).await;
            assert_eq!(
                outcome.map(|response| Some(response?.budget)).map_err(drop),
                expected,
                "{servers} {token}"
            );
        }
    }

    #[tokio::test]
    async fn a_learned_url_gets_lines_only_if_it_leads_to_a_node() {
        let routes = Router::new()
            .route("/node/ready", any(async || [(SUPPORT_HEADER, "1")]))
            .route("/proxy/loki/api/v1/push", any(async || [(SUPPORT_HEADER, "1")]))
            .fallback(async || StatusCode::NO_CONTENT);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async { axum::serve(listener, routes).await });

        for (server, is_learned, is_used) in
            [("node", true, true), ("proxy", true, true), ("other", true, false), ("other", false, true)]
        {
            let url = format!("http://{address}/{server}/loki/api/v1/push").parse().unwrap();
            let login = Login::Token("Bearer".into(), Secret::Text("gvhost~a".into()));
            let joined = Joined {
                trust: grapevine_tls::host::HostTrust::default(),
                is_learned,
                receipt: Receipt::default(),
            };
            let http = Http::open(
                &Client { urls: vec![url], login, ..Client::default() },
                Some(&joined),
                Metrics::default(),
            )
            .unwrap();

            assert_eq!(
                http.push(None, Encoding::Snappy.pack(b"lines")).await == Answer::Taken,
                is_used,
                "{server}"
            );
            assert_eq!(http.report(None, &Report::default()).await.is_ok(), is_used, "{server}");
        }
    }

    #[test]
    fn a_time_from_a_cache_is_ignored() {
        let date = ("date", "Thu, 01 Jan 1970 00:00:05 GMT");

        for (headers, expected) in [
            (&[date, (TIME_HEADER, "7 9")][..], Some(ResponseTime::Stated(9 * SECOND))),
            (&[date], Some(ResponseTime::Date(5 * SECOND))),
            (&[date, (TIME_HEADER, "6 9")], None),
            (&[date, (TIME_HEADER, "7 99999999999")], None),
            (&[date, ("age", "0")], None),
        ] {
            let map: HeaderMap =
                headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();

            assert_eq!(response_time(&map, 7), expected, "{headers:?}");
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
