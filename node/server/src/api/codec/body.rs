//! Reads request bodies with a size limit and a minimum transfer rate.
//!
//! A body holds its share of the in-flight memory while it is read, so a client that declares a large body and sends it slowly
//! would block others. After a grace period, a body must therefore arrive at a minimum rate.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use grapevine_ingest::push::error::PushError;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::time::{Instant, timeout_at};

use super::error::ApiError;
use super::header::text;

/// The time allowed for any body, regardless of its size.
const GRACE: Duration = Duration::from_secs(30);
/// The minimum transfer rate after the grace period: an eighth of the slowest commercially available link.
const BYTES_PER_S_MIN: u64 = 16 << 10;

/// The deadline for the next part of a body, counted from its start, given the bytes received so far.
fn read_deadline(received: u64) -> Duration {
    GRACE + Duration::from_secs(received / BYTES_PER_S_MIN)
}

/// Reads a body of at most `most` bytes.
///
/// # Errors
/// 413 if the body is larger, 408 if it arrives too slowly, 400 if the client stops sending.
pub async fn read_body(request: Request, most: usize) -> Result<Bytes, ApiError> {
    let declared =
        text(request.headers(), header::CONTENT_LENGTH.as_str()).and_then(|t| t.parse::<u64>().ok());
    if let Some(bytes) = declared.filter(|bytes| *bytes > most as u64) {
        return Err(too_large(bytes, most));
    }
    let mut body = Limited::new(request.into_body(), most);
    let (began, mut received, mut parts) = (Instant::now(), 0, Vec::new());
    loop {
        let frame = timeout_at(began + read_deadline(received), body.frame()).await;
        let Some(frame) = frame.map_err(|_| too_slow(received))? else { break };
        let frame = frame.map_err(|error| match error.is::<LengthLimitError>() {
            true => too_large(most as u64 + 1, most),
            false => ApiError::bad(format!("failed to read the request body: {error}")),
        })?;
        // Trailers are ignored.
        if let Ok(part) = frame.into_data() {
            received += part.len() as u64;
            parts.push(part);
        }
    }
    Ok(join(parts, received as usize))
}

/// Concatenates the parts of a body. A single part is not copied.
fn join(mut parts: Vec<Bytes>, length: usize) -> Bytes {
    if parts.len() <= 1 {
        return parts.pop().unwrap_or_default();
    }
    let mut body = Vec::with_capacity(length);
    parts.iter().for_each(|part| body.extend_from_slice(part));
    body.into()
}

fn too_large(bytes: u64, most: usize) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, PushError::too_large(bytes, most as u64).message)
}

fn too_slow(received: u64) -> ApiError {
    let seconds = read_deadline(received).as_secs();
    let text = format!(
        "the request body arrived too slowly: {received} bytes in {seconds} s; the minimum is \
         {BYTES_PER_S_MIN} bytes per second after the first {} s",
        GRACE.as_secs()
    );
    ApiError::new(StatusCode::REQUEST_TIMEOUT, text)
}
