//! Rejects cross-site requests (CSRF), which a browser would send with its cached credentials.
//!
//! Browsers do not let other sites read our responses, and send a CORS preflight for anything that a form cannot send. That
//! leaves forms, which could push, flush or delete, and WebSockets, which any site may read. A proxy that allows another site
//! through CORS is not affected, unless the request has the session cookie.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::cookies;
use grapevine_base::config::sections::oidc::plain_url;

use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::routes::class::{Audit, Class, Need};
use crate::api::routes::table::class_of;

/// The content types that an HTML form can send.
const FORMS: [&str; 3] = ["application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];

/// The configured origin of the web UI. It is accepted whatever a proxy makes of the `Host` header.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnOrigin(Option<Arc<str>>);

impl OwnOrigin {
    pub(crate) fn of(external_url: &str) -> Self {
        OwnOrigin(plain_url(external_url).map(|url| url.origin().ascii_serialization().into()))
    }
}

/// Middleware that rejects cross-site requests from browsers.
pub async fn guard(request: Request, next: Next) -> Response {
    guard_with(State(OwnOrigin::default()), request, next).await
}

/// Like [`guard`], for a node that knows its own origin.
pub(crate) async fn guard_with(State(own): State<OwnOrigin>, request: Request, next: Next) -> Response {
    let (class, headers) = (class_of(&request), request.headers());
    let is_exposed = is_open(request.method(), class, headers) || acts_on_session(class, headers);
    match is_exposed && is_foreign(headers, &own) {
        true => {
            let text = "cross-site request rejected; use the node's own web UI, or configure the proxy to \
                 forward the `Host` header with its port (in nginx, `$http_host` instead of `$host`)\n";
            ApiError::new(StatusCode::FORBIDDEN, text).into_response()
        }
        false => next.run(request).await,
    }
}

/// Whether any site can make a browser send this request, and it is a WebSocket upgrade or changes state.
fn is_open(method: &Method, class: Class, headers: &HeaderMap) -> bool {
    let kind = text(headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_form = *method == Method::POST && (kind.is_empty() || FORMS.contains(&&*kind));
    let changes = !matches!(class.need, Need::Nothing | Need::Read | Need::ReadOrAdmin);
    headers.contains_key(header::UPGRADE) || is_form && changes
}

/// Whether the request uses or ends a login session. `SameSite` does not keep the cookie from other subdomains and ports.
fn acts_on_session(class: Class, headers: &HeaderMap) -> bool {
    class.audit == Audit::Logout || cookies::has_session(headers) && class.need != Need::Nothing
}

/// Whether the browser's headers show that another site initiated the request. Other clients do not send them.
fn is_foreign(headers: &HeaderMap, own: &OwnOrigin) -> bool {
    if let Some(site) = text(headers, "Sec-Fetch-Site") {
        return !matches!(site, "same-origin" | "none");
    }
    let Some(origin) = text(headers, header::ORIGIN.as_str()) else { return false };
    if own.0.as_deref() == Some(origin) {
        return false;
    }
    let (scheme, origin) = origin.split_once("://").unwrap_or(("", origin));
    // Browsers leave out the default port, but a proxy may add it.
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let is_origin = |host: &str| host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(origin);
    // A web page cannot forge these headers.
    let values = |name: &str| text(headers, name).into_iter().flat_map(|list| list.split(',')).map(str::trim);
    !values("Host").chain(values("X-Forwarded-Host")).any(|host| {
        is_origin(host) || values("X-Forwarded-Port").any(|port| is_origin(&format!("{host}:{port}")))
    })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;

    use super::{OwnOrigin, is_foreign};
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn cross_site_writes_and_tails_are_rejected_and_other_requests_pass() {
        let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
        let elsewhere = [("Sec-Fetch-Site", "cross-site")];
        let neighbour = [("Sec-Fetch-Site", "same-site")];
        let old_browser = [("Origin", "http://evil.test"), ("Host", "node:3100")];
        let sandbox = [("Origin", "null"), ("Host", "node:3100")];
        let own = [("Origin", "http://node:3100"), ("Host", "node:3100")];
        let proxied =
            [("Origin", "https://logs.test"), ("Host", "10.0.0.1"), ("X-Forwarded-Host", "logs.test")];
        let json = [("Sec-Fetch-Site", "cross-site"), ("Content-Type", "application/json")];
        let form = [("Sec-Fetch-Site", "cross-site"), ("Content-Type", "Text/Plain; charset=x")];
        let tail = [("Sec-Fetch-Site", "cross-site"), ("Upgrade", "websocket")];
        let tail_here = [("Sec-Fetch-Site", "same-origin"), ("Upgrade", "websocket")];
        let tail_path = "/loki/api/v1/tail?query=%7Ba%3D%22b%22%7D";
        type Headers<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, &str, Headers<'_>, u16); 13] = [
            ("POST", "/flush", &[], 204),
            ("POST", "/flush", &own, 204),
            ("POST", "/flush", &proxied, 204),
            ("POST", "/flush", &elsewhere, 403),
            ("POST", "/flush", &neighbour, 403),
            ("POST", "/flush", &old_browser, 403),
            ("POST", "/flush", &sandbox, 403),
            ("POST", "/loki/api/v1/push", &form, 403),
            ("POST", "/loki/api/v1/push", &json, 400),
            ("POST", "/loki/api/v1/labels", &elsewhere, 200),
            ("GET", "/ready", &elsewhere, 200),
            ("GET", tail_path, &tail, 403),
            ("GET", tail_path, &tail_here, 400),
        ];
        for (method, path, headers, status) in cases {
            let answer = bed.call_text(method, path, headers, "").await;
            assert_eq!(answer.0.as_u16(), status, "{method} {path} {headers:?}: {}", answer.1);
        }
    }

    #[test]
    fn the_port_of_an_origin_may_come_from_the_external_url_or_from_a_proxy() {
        for (origin, host, port, external_url, is_accepted) in [
            ("http://logs.lan:8080", "logs.lan", None, "", false),
            ("http://logs.lan:8080", "logs.lan", None, "http://Logs.lan:8080/ui/", true),
            ("http://logs.lan:9090", "logs.lan", None, "http://logs.lan:8080/", false),
            ("http://logs.lan:8080", "logs.lan", Some("8080"), "", true),
            ("http://logs.lan:9090", "logs.lan", Some("8080"), "", false),
            ("https://logs.lan", "logs.lan:443", None, "", true),
            ("http://logs.lan", "logs.lan:443", None, "", false),
        ] {
            let mut headers = HeaderMap::new();
            let port = port.map(|port| ("x-forwarded-port", port));
            for (name, value) in [("origin", origin), ("host", host)].into_iter().chain(port) {
                headers.insert(name, value.parse().unwrap());
            }
            assert_eq!(is_foreign(&headers, &OwnOrigin::of(external_url)), !is_accepted, "{headers:?}");
        }
    }
}
