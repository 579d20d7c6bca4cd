//! The HTTP client for requests to the provider. It follows no redirects, and limits the time and the size of a response.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::BoxFuture;
use grapevine_base::config::sections::oidc::Oidc as Settings;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use reqwest::header::ACCEPT;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, RequestBuilder};
use url::{Host, Url};

use super::error::OidcError;

/// The timeout of a request, including its response body.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response body. Key sets, which are the largest, have some tens of KB.
const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct ProviderClient(Client);

impl ProviderClient {
    /// Creates the client. It reads CA certificates from the disk.
    pub(super) fn new(settings: &Settings) -> anyhow::Result<Self> {
        let issuer = Url::parse(&settings.issuer)?;
        let mut builder = grapevine_agent::send::push::client_builder()
            .user_agent(concat!("grapevine/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .https_only(issuer.scheme() == "https")
            // Requests are rare, and an idle connection may have been closed without notice.
            .pool_max_idle_per_host(0);
        if is_loopback(&issuer) {
            builder = builder.no_proxy();
        }
        let path = &settings.ca_cert;
        if !path.as_os_str().is_empty() {
            let failed = || format!("failed to load the CA certificates in `{}`", path.display());
            let pem = std::fs::read(path).with_context(failed)?;
            let certificates = Certificate::from_pem_bundle(&pem).with_context(failed)?;
            ensure!(!certificates.is_empty(), "`{}` contains no PEM certificate", path.display());
            builder = builder.tls_certs_only(certificates);
        }
        Ok(ProviderClient(builder.build()?))
    }

    /// Requests a JSON document.
    pub(super) async fn get(&self, url: &str, token: Option<&str>) -> Result<HttpResponse, OidcError> {
        let request = self.0.get(url).header(ACCEPT, "application/json");
        let request = match token {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        send(url, request).await
    }
}

impl<'c> AsyncHttpClient<'c> for ProviderClient {
    type Error = OidcError;
    type Future = BoxFuture<'c, Result<HttpResponse, OidcError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let (parts, body) = request.into_parts();
        let url = parts.uri.to_string();
        let request = self.0.request(parts.method, &url).headers(parts.headers).body(body);
        Box::pin(async move { send(&url, request).await })
    }
}

/// Sends a request. A response that says that the provider is failing or overloaded is an error.
async fn send(url: &str, request: RequestBuilder) -> Result<HttpResponse, OidcError> {
    let sending = async {
        let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
        let status = response.status();
        ensure!(!status.is_server_error() && status.as_u16() != 429, "the response has status {status}");
        let mut whole = HttpResponse::new(Vec::new());
        *whole.status_mut() = status;
        *whole.headers_mut() = response.headers().clone();
        while let Some(chunk) = response.chunk().await? {
            let bytes = whole.body().len() + chunk.len();
            ensure!(bytes <= BODY_BYTES_MAX, "the response is larger than {BODY_BYTES_MAX} bytes");
            whole.body_mut().extend_from_slice(&chunk);
        }
        anyhow::Ok(whole)
    };
    sending.await.map_err(|error| OidcError::unavailable(format!("the request to `{url}` failed: {error:#}")))
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}
