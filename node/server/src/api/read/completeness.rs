//! Turns partial results into errors for clients that ignore warnings, such as Grafana's alert rules.

use axum::http::HeaderMap;
use grapevine_querier::response::warnings::{Warning, texts_of};

use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;

const HEADER: &str = "X-Grapevine-Partial-Results";

/// Fails with status 500 if a result has gaps that the client does not accept.
pub(super) fn check(headers: &HeaderMap, warnings: &[Warning]) -> Result<(), ApiError> {
    if accepts_partial_results(headers)? || !warnings.iter().any(Warning::is_gap) {
        return Ok(());
    }

    Err(ApiError::internal(format!("the result is incomplete: {}", texts_of(warnings).join("; "))))
}

fn accepts_partial_results(headers: &HeaderMap) -> Result<bool, ApiError> {
    match headers.get(HEADER).map(|value| value.as_bytes()) {
        None => Ok(!text(headers, "FromAlert").is_some_and(|value| value.eq_ignore_ascii_case("true"))),
        Some(value) if value.eq_ignore_ascii_case(b"true") => Ok(true),
        Some(value) if value.eq_ignore_ascii_case(b"false") => Ok(false),
        Some(_) => Err(ApiError::bad(format!("invalid value for the header `{HEADER}`; use true or false"))),
    }
}
