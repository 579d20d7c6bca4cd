//! The URL at which a browser sees the web UI, and the cookies for that URL.

use axum::http::{HeaderMap, HeaderValue, header};
use grapevine_base::config::Config;
use grapevine_base::config::sections::oidc::plain_url;
use url::Url;

use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;

/// The URL of the web UI. It ends with a slash.
#[derive(Debug)]
pub(super) struct Site(Url);

impl Site {
    /// Returns `oidc.external_url`, or else the URL that the request was sent to.
    ///
    /// The headers need not come from a trusted proxy. They affect only the response to the client that sent them, another
    /// site cannot make a browser send them, and the provider accepts only registered redirect URIs.
    pub(super) fn of(config: &Config, headers: &HeaderMap) -> Result<Self, ApiError> {
        let url = match config.oidc.external_url.as_str() {
            "" => requested(config, headers),
            configured => plain_url(&format!("{}/", configured.trim_end_matches('/'))),
        };
        let unknown = "failed to derive the URL of the web UI from the request; set `oidc.external_url`\n";
        url.map(Site).ok_or_else(|| ApiError::bad(unknown))
    }

    /// Whether the request was sent to this site's host, so that cookies in the response belong to the site.
    pub(super) fn is_host_of(&self, config: &Config, headers: &HeaderMap) -> bool {
        requested(config, headers).is_some_and(|url| url.host() == self.0.host())
    }

    /// The URL of a path below the web UI.
    pub(super) fn url(&self, path: &str) -> Url {
        let mut url = self.0.clone();
        url.set_path(&format!("{}{path}", self.0.path()));
        url
    }

    /// A `Set-Cookie` value. A lifetime of 0 seconds deletes the cookie.
    pub(super) fn cookie(&self, name: &str, value: &str, seconds: u64) -> HeaderValue {
        let secure = if self.0.scheme() == "https" { "; Secure" } else { "" };
        // `Strict` would withhold the login cookie from the callback, which is a navigation from the provider's site.
        let path = self.0.path();
        let cookie =
            format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        HeaderValue::try_from(cookie).expect("URL paths and base64 are valid in a header")
    }
}

fn requested(config: &Config, headers: &HeaderMap) -> Option<Url> {
    // Each proxy appends to these headers, so the first value is the browser's.
    let first = |name: &str| text(headers, name).and_then(|values| values.split(',').next()).map(str::trim);
    let is_https =
        first("X-Forwarded-Proto").map_or(config.http.has_tls(), |name| name.eq_ignore_ascii_case("https"));
    let host = first("X-Forwarded-Host").or_else(|| first(header::HOST.as_str()))?;
    let prefix = first("X-Forwarded-Prefix").unwrap_or(&config.http.path_prefix).trim_end_matches('/');
    if host.is_empty() || host.contains(['/', '\\']) || !(prefix.is_empty() || prefix.starts_with('/')) {
        return None;
    }
    let mut url = plain_url(&format!("{}://{host}{prefix}/", if is_https { "https" } else { "http" }))?;
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let forwarded: Option<u16> = first("X-Forwarded-Port").and_then(|port| port.parse().ok());
    // Behind a load balancer that terminates TLS, a proxy reports port 80 for HTTPS.
    if let Some(port) = forwarded.filter(|port| !has_port && ![80, 443].contains(port)) {
        url.set_port(Some(port)).ok()?;
    }
    Some(url)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use grapevine_base::config::Config;

    use super::requested;

    #[test]
    fn a_host_without_a_port_gets_the_forwarded_port() {
        let config = Config::load("", [], []).unwrap();
        for (host, port, expected) in [
            ("logs.lan", "8443, 3100", "https://logs.lan:8443/"),
            ("[::1]", "8443", "https://[::1]:8443/"),
            ("logs.lan:9443", "8443", "https://logs.lan:9443/"),
            ("logs.lan:443", "8443", "https://logs.lan/"),
            ("logs.lan", "80", "https://logs.lan/"),
            ("logs.lan", "x", "https://logs.lan/"),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [("host", host), ("x-forwarded-port", port), ("x-forwarded-proto", "https")]
            {
                headers.insert(name, value.parse().unwrap());
            }
            assert_eq!(requested(&config, &headers).unwrap().as_str(), expected);
        }
    }
}
