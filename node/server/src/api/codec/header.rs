//! Reads request headers as text.

use axum::http::HeaderMap;

/// The value of `X-Scope-OrgID`.
pub fn org_id(headers: &HeaderMap) -> Option<&str> {
    text(headers, "X-Scope-OrgID")
}

/// Whether a request claims to come from the web UI. Any client can claim that.
pub(crate) fn is_from_web_ui(headers: &HeaderMap) -> bool {
    text(headers, "X-Requested-With") == Some("XMLHttpRequest")
}

/// Returns a header as text. A value that is not valid text is treated as absent.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
