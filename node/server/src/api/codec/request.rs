//! Extractors for the tenants, parameters and headers of a request.

use std::sync::Arc;

use axum::extract::{FromRef, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::tenant::tenants;

use super::body::read_body;
use super::error::ApiError;
use super::header::{org_id, text};
use super::params::Params;
use crate::api::middleware::audit::Notes;
use crate::api::stream_access::check_applied;
use crate::api::transport::long_query::query_string;

/// Maximum size of a form-encoded query body.
const FORM_BYTES_MAX: usize = 1 << 20;

/// The tenants whose streams a query may read.
#[derive(Clone, Debug)]
pub struct Tenants(pub Vec<Arc<str>>);

impl<S: Send + Sync> FromRequestParts<S> for Tenants
where
    Tenancy: FromRef<S>,
{
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let names = tenants(Tenancy::from_ref(state), org_id(&parts.headers)).map_err(|error| {
            let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::BAD_REQUEST);
            // Loki's auth middleware ends this message with a newline. Its other messages have none.
            let end = if status == StatusCode::UNAUTHORIZED { "\n" } else { "" };
            ApiError::new(status, format!("{}{end}", error.message))
        })?;
        check_applied()?;
        if names.iter().any(String::is_empty) {
            return Err(ApiError::internal("no queue found: empty tenant is not allowed"));
        }
        Ok(Tenants(names.into_iter().map(Arc::from).collect()))
    }
}

/// Takes parameters from the URL and, for a form, from the body.
impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let mut pairs = pairs_of(query_string(request.uri(), request.headers()).as_bytes())?;
        let form = text(request.headers(), header::CONTENT_TYPE.as_str())
            .is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/x-www-form-urlencoded"));
        if form {
            let notes = Notes::of(request.extensions());
            let body = read_body(request, FORM_BYTES_MAX).await?;
            let mut own = pairs_of(&body)?;
            // As in Go's `ParseForm`, values from the body take precedence.
            own.append(&mut pairs);
            pairs = own;
            notes.set_parameters(&pairs);
        }
        Ok(Params(pairs))
    }
}

/// The parameters of the URL, for endpoints that take no form.
#[derive(Debug)]
pub struct UrlParams(pub Params);

impl<S: Send + Sync> FromRequestParts<S> for UrlParams {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(UrlParams(Params(pairs_of(query_string(&parts.uri, &parts.headers).as_bytes())?)))
    }
}

/// Parses a query string or a form. Invalid UTF-8 becomes U+FFFD, except in LogQL, where it is rejected: a replacement
/// would change the query's meaning, and Loki's lexer rejects it too.
fn pairs_of(text: &[u8]) -> Result<Vec<(String, String)>, ApiError> {
    let pairs = text.split(|byte| *byte == b'&').filter_map(|pair| {
        let at = pair.iter().position(|byte| *byte == b'=')?;
        Some((&pair[..at], &pair[at + 1..]))
    });
    for (name, value) in pairs {
        let is_query = matches!(name, b"query" | b"match" | b"match[]" | b"match%5B%5D" | b"match%5b%5d");
        if is_query && percent_encoding::percent_decode(value).decode_utf8().is_err() {
            return Err(ApiError::bad("parse error : invalid UTF-8 encoding"));
        }
    }
    Ok(url::form_urlencoded::parse(text).into_owned().collect())
}
