//! The HTTP client for requests to the provider. It follows no redirects, and limits the time and the size of a response.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use grapevine_base::tls::{advice, trust};
use openidconnect::HttpResponse;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use url::{Host, Url, form_urlencoded};

use super::error::OidcError;

/// The timeout of a request, including its response body.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response body. Key sets, which are the largest, have some tens of KB.
const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct ProviderClient(Client);

impl ProviderClient {
    /// Creates the client for the provider at `address`. It reads CA certificates from the disk.
    pub(super) fn new(address: &Url, ca_cert: &Path) -> anyhow::Result<Self> {
        let mut builder = Client::builder()
            .tls_backend_preconfigured(trust::file_or_system(ca_cert)?)
            .user_agent(concat!("grapevine/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .https_only(address.scheme() == "https")
            // Requests are rare, and an idle connection may have been closed without notice.
            .pool_max_idle_per_host(0);
        if is_loopback(address) {
            builder = builder.no_proxy();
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

    /// Posts a form. `client` is the ID and the secret for Basic authentication.
    pub(super) async fn post(
        &self,
        url: &str,
        form: &[(&str, &str)],
        client: Option<[&str; 2]>,
    ) -> Result<HttpResponse, OidcError> {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let mut request = self.0.post(url).header(ACCEPT, "application/json").body(body);
        if let Some(client) = client {
            // RFC 6749, section 2.3.1, requires this encoding.
            let [id, secret]: [String; 2] =
                client.map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect());
            request = request.basic_auth(id, Some(secret));
        }
        send(url, request.header(CONTENT_TYPE, "application/x-www-form-urlencoded")).await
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
    sending.await.map_err(|error| {
        let reason = format!("the request to `{url}` failed: {error:#}");
        OidcError::unavailable(advice::append(&reason, "`oidc.ca_cert`"))
    })
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}
