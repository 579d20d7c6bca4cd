//! Protects a node without authentication, or with a trusted proxy, against DNS rebinding.
//!
//! If a malicious site points its host name at the node, the browser treats both as the same origin. The `Host` header still
//! has the attacker's name, so unknown names are rejected. This applies only to requests that a browser sends directly over
//! plain HTTP; programs, proxies and containers may use any name.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::routes::class::Need;
use crate::api::routes::table::class_of;

/// Domain suffixes under which nobody can register a public name.
const LOCAL: [&str; 8] =
    [".localhost", ".local", ".internal", ".lan", ".home", ".home.arpa", ".svc", ".cluster.local"];

/// The host names that browsers may use for this node.
#[derive(Clone, Debug)]
pub struct Names(pub Vec<String>);

/// Middleware that rejects browser requests for an unknown host name, to prevent DNS rebinding.
pub async fn guard(State(names): State<Names>, request: Request, next: Next) -> Response {
    let name = foreign_name(request.headers(), &names).filter(|_| class_of(&request).need != Need::Nothing);
    let refusal = name.map(|name| {
        format!(
            "unknown host name `{name}`, rejected to prevent DNS rebinding; add the name to `http.names`, \
             or open the node by its IP address\n"
        )
    });
    match refusal {
        Some(text) => ApiError::new(StatusCode::FORBIDDEN, text).into_response(),
        None => next.run(request).await,
    }
}

/// The host name that a browser requested, if an attacker could control it.
fn foreign_name<'a>(headers: &'a HeaderMap, names: &Names) -> Option<&'a str> {
    let host = text(headers, header::HOST.as_str())?;
    let name = without_port(host);
    (!names.has(name) && is_of_browser(headers, host)).then_some(name)
}

/// Whether a browser sent this request directly, from a same-origin page over plain HTTP. Scripts can neither omit nor
/// forge the headers that this checks.
fn is_of_browser(headers: &HeaderMap, host: &str) -> bool {
    // Browsers send these only over HTTPS, where the certificate proves the name, or to localhost.
    if headers.keys().any(|name| name.as_str().starts_with("sec-fetch-")) {
        return false;
    }
    if let Some(origin) = text(headers, header::ORIGIN.as_str()) {
        return origin.split_once("://").is_some_and(|(_, site)| site.eq_ignore_ascii_case(host));
    }
    // Same-origin reads have no `Origin`. Proxies forward `Accept-Language`, but not the `Connection` header.
    let keeps = text(headers, header::CONNECTION.as_str()).unwrap_or_default();
    headers.contains_key(header::ACCEPT_LANGUAGE) && keeps.eq_ignore_ascii_case("keep-alive")
}

fn without_port(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.trim_end_matches('.')
}

impl Names {
    /// Whether a name is configured for this node or cannot belong to an attacker: an IP address, a name without a dot
    /// (as containers have), or a name with a local suffix.
    fn has(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let address = name.trim_start_matches('[').trim_end_matches(']');
        let is_own = |own: &String| match own.strip_prefix('*') {
            Some(end) => name.ends_with(&end.to_ascii_lowercase()),
            None => name.eq_ignore_ascii_case(own),
        };
        address.parse::<IpAddr>().is_ok()
            || !name.contains('.')
            || LOCAL.iter().any(|end| name.ends_with(end))
            || self.0.iter().any(is_own)
    }
}

#[cfg(test)]
mod tests {
    use crate::testbed::{SECOND, Testbed};

    type Headers<'a> = &'a [(&'a str, &'a str)];

    /// The headers that Chromium sends from a page that was opened over plain HTTP.
    const READS: Headers<'_> = &[("Accept-Language", "en"), ("Connection", "keep-alive")];

    async fn status(bed: &Testbed, host: &str, headers: Headers<'_>) -> u16 {
        let headers = [&[("Host", host)], headers].concat();
        bed.call_with("GET", "/loki/api/v1/labels", &headers, None).await.0.as_u16()
    }

    #[tokio::test]
    async fn the_host_header_is_checked_only_for_browsers() {
        let names = ("http.names", r#"["Logs.example.com", "*.ships.example.com"]"#);
        let bed = Testbed::new(1_700_000_000 * SECOND, &[names]).await;
        for (host, allowed) in [
            ("stranger.example", false),
            ("stranger.example:3100", false),
            ("stranger.example.:3100", false),
            ("127.0.0.1.stranger.example", false),
            ("localhost.stranger.example", false),
            ("x.logs.example.com", false),
            ("ships.example.com", false),
            ("logs.example.com", true),
            ("a.ships.example.com:3100", true),
            ("127.0.0.1:3100", true),
            ("10.1.2.3", true),
            ("[::1]:3100", true),
            ("localhost:3100", true),
            ("loki:3100", true),
            ("loki.logs.svc.cluster.local", true),
            ("nas.local", true),
        ] {
            let expected = if allowed { 200 } else { 403 };
            assert_eq!(status(&bed, host, READS).await, expected, "{host}");
            let origin = format!("http://{host}");
            assert_eq!(status(&bed, host, &[("Origin", &origin)]).await, expected, "{host}");
            assert_eq!(status(&bed, host, &[]).await, 200, "{host}");
        }
    }

    #[tokio::test]
    async fn proxied_requests_pass_the_host_check() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        for headers in [
            // Grafana's proxy, nginx, a browser over HTTPS, and a JavaScript program.
            &[("Accept-Language", "en"), ("User-Agent", "Mozilla/5.0")] as Headers<'_>,
            &[("Accept-Language", "en"), ("Connection", "close")],
            &[("Accept-Language", "en"), ("Connection", "keep-alive"), ("Sec-Fetch-Site", "same-origin")],
            &[("Accept-Language", "*"), ("Connection", "keep-alive"), ("Sec-Fetch-Mode", "cors")],
        ] {
            assert_eq!(status(&bed, "logs.example.com", headers).await, 200, "{headers:?}");
        }
        let page = [&[("Host", "stranger.example"), ("Accept", "text/html")], READS].concat();
        assert_eq!(
            bed.call_with("GET", "/", &page, None).await.0.as_u16(),
            200,
            "the page says what is wrong"
        );
    }
}
