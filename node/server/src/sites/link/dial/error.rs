//! Explains why a connection to the hub failed, and which server on the way caused it.

use std::io;

use anyhow::anyhow;
use axum::http::header::{CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use grapevine_base::tls::advice;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use url::Url;

use crate::sites::link::frame::printable;
use crate::sites::link::handshake::HUB_HEADER;

/// Why an attempt to connect failed. The message does not include the hub's URL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// The hub itself rejected the credential.
    #[error("the hub rejected the site's token: {0}")]
    Rejected(String),
    #[error("{0:#}")]
    Failed(anyhow::Error),
}

impl From<anyhow::Error> for DialError {
    fn from(error: anyhow::Error) -> Self {
        DialError::Failed(error)
    }
}

/// Explains an HTTP response that did not upgrade the connection.
pub(super) fn of_response(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> DialError {
    let header =
        |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let text = printable(body.trim_ascii());
    let is_hub = headers.contains_key(HUB_HEADER);
    let older_release =
        "the URL has a wrong path, or the hub runs an older release that does not support sites";
    let cause: String = match status.as_u16() {
        401 | 403 if is_hub => return DialError::Rejected(text),
        _ if is_hub => return anyhow!("the hub responded with {status}: {text}").into(),
        401 if header(WWW_AUTHENTICATE).contains("realm=\"grapevine\"") => older_release.into(),
        404 => older_release.into(),
        200..=299 | 511 => "a captive portal or another web server responded instead of the hub".into(),
        300..=399 => {
            // The rest of a login page's URL may contain secrets.
            let origin = Url::parse(header(LOCATION)).map(|url| url.origin().ascii_serialization());
            let target = printable(origin.as_deref().unwrap_or("another path").as_bytes());
            format!(
                "the redirect to {target} was not followed; check the URL, and look for a login page or a captive portal"
            )
        }
        401 => "a reverse proxy requires its own login; exempt `/sites/connect` from it".into(),
        407 => "a proxy requires authentication; set `site.proxy` to its URL with credentials".into(),
        _ if header(CONTENT_TYPE).starts_with("text/plain") && !text.is_empty() => text,
        502..=504 => "a reverse proxy cannot reach the hub".into(),
        _ => "check that proxies and firewalls on the way allow WebSockets to the hub".into(),
    };
    anyhow!("the server responded with {status}: {cause}").into()
}

/// Explains a proxy's response to `CONNECT`.
pub(super) fn of_tunnel(status: StatusCode, has_credentials: bool) -> anyhow::Error {
    let cause = match status.as_u16() {
        // tinyproxy responds to a wrong password with 401.
        401 | 407 if has_credentials => {
            "it rejected the user name and password, or does not support Basic authentication"
        }
        401 | 407 => "add credentials to its URL, as in http://USER:PASSWORD@HOST:PORT",
        403 if has_credentials => {
            "check the credentials, and that it allows CONNECT to the hub's host and port"
        }
        500 | 502..=504 => "it cannot reach the hub",
        _ => "it must allow CONNECT to the hub's host and port",
    };
    anyhow!("the proxy responded with {status}: {cause}")
}

/// Explains a failed TLS handshake.
pub(super) fn of_tls(error: &io::Error) -> anyhow::Error {
    use rustls::Error::{InvalidCertificate, InvalidMessage};
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(InvalidCertificate(CertificateError::NotValidYetContext { time, not_before })) => anyhow!(
            "the server's certificate is valid from {}, but this host's clock shows {}; correct the clock",
            date(*not_before),
            date(*time)
        ),
        Some(InvalidCertificate(CertificateError::ExpiredContext { time, not_after })) => anyhow!(
            "the server's certificate is valid until {}, and this host's clock shows {}; renew the certificate or \
             correct the clock",
            date(*not_after),
            date(*time)
        ),
        Some(InvalidCertificate(cause @ CertificateError::NotValidForNameContext { .. })) => anyhow!(
            "{}; check the URL, and look for a captive portal",
            printable(cause.to_string().as_bytes())
        ),
        // Naming a CA does not help with these.
        Some(InvalidCertificate(CertificateError::Other(_))) => anyhow!(
            "the server's certificate is not trusted: {}",
            advice::append(&error.to_string(), "`site.ca_file`")
        ),
        Some(InvalidCertificate(cause)) => anyhow!(
            "the server's certificate is not trusted ({cause}); if the hub or a proxy uses a private CA, set \
             `site.ca_file`, and otherwise look for a captive portal"
        ),
        Some(InvalidMessage(_)) => {
            anyhow!("the server did not respond with TLS; check that this port serves HTTPS")
        }
        _ => anyhow!("the TLS handshake failed: {}", advice::append(&error.to_string(), "`site.ca_file`")),
    }
}

fn date(time: UnixTime) -> jiff::Timestamp {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX)
}
