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
    plain_url(&format!("{}://{host}{prefix}/", if is_https { "https" } else { "http" }))
}
