//! Rejects cross-site requests (CSRF), which a browser would send with its cached credentials.
//!
//! Browsers do not let other sites read our responses, and send a CORS preflight for anything that a form cannot send. That
//! leaves forms, which could push, flush or delete, and WebSockets, which any site may read. A proxy that allows another site
//! through CORS is not affected, unless the request has the session cookie.

use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::cookies;
use grapevine_access::users::Permission;

use super::auth::needed;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;

/// The content types that an HTML form can send.
const FORMS: [&str; 3] = ["application/x-www-form-urlencoded", "multipart/form-data", "text/plain"];

/// Middleware that rejects cross-site requests from browsers.
pub async fn guard(request: Request, next: Next) -> Response {
    let (method, path, headers) = (request.method(), request.uri().path(), request.headers());
    match (is_open(method, path, headers) || acts_on_session(method, path, headers)) && is_foreign(headers) {
        true => {
            let text = "cross-site request rejected; use the node's own web UI, or configure the proxy to \
                 forward the `Host` header\n";
            ApiError::new(StatusCode::FORBIDDEN, text).into_response()
        }
        false => next.run(request).await,
    }
}

/// Whether any site can make a browser send this request, and it is a WebSocket upgrade or changes state.
fn is_open(method: &Method, path: &str, headers: &HeaderMap) -> bool {
    let kind = text(headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_form = *method == Method::POST && (kind.is_empty() || FORMS.contains(&&*kind));
    let changes = !matches!(needed(method, path), None | Some(Permission::Read));
    headers.contains_key(header::UPGRADE) || is_form && changes
}

/// Whether the request uses or ends a login session. `SameSite` does not keep the cookie from other subdomains and ports.
fn acts_on_session(method: &Method, path: &str, headers: &HeaderMap) -> bool {
    path == "/auth/logout" || cookies::has_session(headers) && needed(method, path).is_some()
}

/// Whether the browser's headers show that another site initiated the request. Other clients do not send them.
fn is_foreign(headers: &HeaderMap) -> bool {
    if let Some(site) = text(headers, "Sec-Fetch-Site") {
        return !matches!(site, "same-origin" | "none");
    }
    let Some(origin) = text(headers, header::ORIGIN.as_str()) else { return false };
    let origin = origin.split_once("://").map_or(origin, |(_, host)| host);
    // A web page cannot forge either header.
    let hosts =
        [header::HOST.as_str(), "X-Forwarded-Host"].into_iter().filter_map(|name| text(headers, name));
    !hosts.flat_map(|hosts| hosts.split(',')).any(|host| host.trim().eq_ignore_ascii_case(origin))
}

#[cfg(test)]
mod tests {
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
}
