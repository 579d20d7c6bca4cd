//! The URLs of hubs and proxies, and the choice of a proxy for a hub.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use axum::http::HeaderValue;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// A server to connect to. It is displayed as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// A name or an IP address, without brackets.
    pub(super) host: String,
    port: u16,
    pub(super) is_tls: bool,
}

/// The base URL of a hub: HTTPS, or plain HTTP to a loopback address. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubUrl {
    url: Url,
    pub(super) endpoint: Endpoint,
}

/// An HTTP proxy that supports `CONNECT`. Its credentials are never displayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub(super) endpoint: Endpoint,
    pub(super) authorization: Option<HeaderValue>,
}

impl Endpoint {
    fn of(url: &Url) -> Option<Self> {
        let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
        let (port, is_tls) = (url.port_or_known_default()?, url.scheme() == "https");
        (is_tls || url.scheme() == "http").then_some(Endpoint { host, port, is_tls })
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl HubUrl {
    /// Whether the URL leads to the host that uses it.
    pub fn is_loopback(&self) -> bool {
        self.endpoint.is_loopback()
    }

    /// The value of the `Host` header.
    pub(super) fn authority(&self) -> &str {
        &self.url[Position::BeforeHost..Position::AfterPort]
    }

    pub(super) fn path_prefix(&self) -> &str {
        self.url.path().trim_end_matches('/')
    }
}

impl FromStr for HubUrl {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        // This is checked first, because the other errors quote the URL.
        ensure!(
            !text.contains(['@', '?', '#']),
            "a hub URL must not contain credentials, a query or a fragment"
        );
        let invalid =
            || format!("invalid hub URL `{}`; use one such as https://hub.example.com", text.escape_debug());
        let url = Url::parse(text).ok().with_context(invalid)?;
        let hub = HubUrl { endpoint: Endpoint::of(&url).with_context(invalid)?, url };
        ensure!(
            hub.endpoint.is_tls || hub.endpoint.is_loopback(),
            "the hub URL `{hub}` must use HTTPS; plain HTTP is allowed only to loopback addresses"
        );
        Ok(hub)
    }
}

impl fmt::Display for HubUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url.as_str().trim_end_matches('/'))
    }
}

impl Proxy {
    /// The proxy for a hub: the configured one, or else the one in the environment variables.
    pub(super) fn select(
        hub: &HubUrl,
        configured: Option<&Proxy>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Proxy>> {
        let proxy = match configured {
            Some(proxy) => Ok(Some(proxy.clone())),
            None => Proxy::from_variables(hub, variable),
        };
        if hub.endpoint.is_loopback() {
            // A proxy on another host cannot reach this hub, and plain HTTP must not leave this host.
            return Ok(proxy.ok().flatten().filter(|proxy| proxy.endpoint.is_loopback()));
        }
        proxy
    }

    fn from_variables(hub: &HubUrl, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>> {
        let Some((name, value)) = hub.proxy_variable(variable)? else { return Ok(None) };

        Proxy::from_str(&value)
            .map(Some)
            .with_context(|| format!("cannot use the environment variable `{name}`"))
    }
}

impl HubUrl {
    /// The name and the value of the environment variable that names the proxy for this URL.
    pub fn proxy_variable(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<(String, String)>> {
        let find = |name: &str| {
            let mut names = [name.to_owned(), name.to_lowercase()].into_iter();
            names
                .find_map(|name| variable(&name).filter(|value| !value.is_empty()).map(|value| (name, value)))
        };
        let name = if self.endpoint.is_tls { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        let Some((name, value)) = find(name).or_else(|| find("ALL_PROXY")) else { return Ok(None) };
        if let Some((_, exceptions)) = find("NO_PROXY") {
            // The matcher only evaluates the exceptions, because it would ignore an invalid proxy without an error. Its
            // wildcard does not cover IP addresses.
            let matcher = Matcher::builder().all("proxy.invalid").no(&exceptions).build_lossy();
            if exceptions.trim() == "*" || matcher.intercept(&self.url.as_str().parse()?).is_none() {
                return Ok(None);
            }
        }
        Ok(Some((name, value)))
    }
}

impl FromStr for Proxy {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = "invalid proxy URL; use http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, and \
                       percent-encode special characters in the password";
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok().context(invalid)?;
        let endpoint =
            Endpoint::of(&url).context("unsupported proxy URL; it must start with http:// or https://")?;
        // An unescaped `/`, `?` or `#` in the password would turn the credentials into the host and port.
        ensure!(&url[Position::BeforePath..] == "/", invalid);
        let credentials = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let decoded: Vec<u8> = percent_decode_str(&credentials).collect();
        let mut header = HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(decoded)))?;
        header.set_sensitive(true);
        Ok(Proxy { endpoint, authorization: (credentials != ":").then_some(header) })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.endpoint.is_tls { "https" } else { "http" }, self.endpoint)
    }
}
