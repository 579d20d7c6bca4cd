//! Reads request bodies with a size limit and a minimum transfer rate.
//!
//! A client that reserves memory for a large body and sends it slowly would block others. After a grace period, a body must
//! therefore arrive at a minimum rate. Pushes may be slower; see `api/write/push_body`.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use grapevine_ingest::push::error::PushError;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::time::{Instant, timeout_at};

use super::error::ApiError;
use super::header::text;

/// The time allowed for any body, regardless of its size.
const GRACE: Duration = Duration::from_secs(30);
/// The minimum transfer rate after the grace period.
const BYTES_PER_S_MIN: usize = 16 << 10;

/// The deadline for the next part of a body, counted from its start, given the bytes received so far.
pub(crate) fn read_deadline(received: usize) -> Duration {
    GRACE + Duration::from_secs((received / BYTES_PER_S_MIN) as u64)
}

/// Reads a body of at most `most` bytes.
///
/// # Errors
/// 413 if the body is larger, 408 if it arrives too slowly, 400 if the client stops sending.
pub async fn read_body(request: Request, most: usize) -> Result<Bytes, ApiError> {
    let mut body = BodyReader::new(request, most)?;
    let began = Instant::now();

    loop {
        let received = body.received();
        let read = timeout_at(began + read_deadline(received), body.read_part()).await;
        if !read.map_err(|_| too_slow(received))?? {
            return Ok(body.finish());
        }
    }
}

/// Collects a body of limited size, part by part.
pub(crate) struct BodyReader {
    body: Limited<Body>,
    most: usize,
    declared: Option<usize>,
    /// A body that arrives in one part is not copied.
    only_part: Bytes,
    /// Several parts are copied as they arrive, because even a small one keeps a whole read buffer alive.
    joined: Vec<u8>,
}

impl BodyReader {
    /// Fails with 413 if the request declares more than `most` bytes.
    pub(crate) fn new(request: Request, most: usize) -> Result<Self, ApiError> {
        let declared =
            text(request.headers(), header::CONTENT_LENGTH.as_str()).and_then(|t| t.parse::<u64>().ok());
        if let Some(bytes) = declared.filter(|bytes| *bytes > most as u64) {
            return Err(too_large(bytes, most));
        }

        Ok(BodyReader {
            body: Limited::new(request.into_body(), most),
            most,
            declared: declared.map(|bytes| bytes as usize),
            only_part: Bytes::new(),
            joined: Vec::new(),
        })
    }

    /// The value of `Content-Length`.
    pub(crate) fn declared(&self) -> Option<usize> {
        self.declared
    }

    pub(crate) fn received(&self) -> usize {
        self.only_part.len() + self.joined.len()
    }

    /// Reads the next part. Returns `false` at the end of the body.
    pub(crate) async fn read_part(&mut self) -> Result<bool, ApiError> {
        let Some(frame) = self.body.frame().await else { return Ok(false) };
        let frame = frame.map_err(|error| match error.is::<LengthLimitError>() {
            true => too_large(self.most as u64 + 1, self.most),
            false => ApiError::bad(format!("failed to read the request body: {error}")),
        })?;

        // Trailers are ignored.
        let part = frame.into_data().unwrap_or_default();
        if self.received() == 0 {
            self.only_part = part;
        } else if !part.is_empty() {
            let needed = self.received() + part.len();
            if needed > self.joined.capacity() {
                let room = (2 * needed).min(self.declared.unwrap_or(self.most)).max(needed);
                self.joined.reserve_exact(room - self.joined.len());
            }
            self.joined.extend_from_slice(&std::mem::take(&mut self.only_part));
            self.joined.extend_from_slice(&part);
        }
        Ok(true)
    }

    pub(crate) fn finish(self) -> Bytes {
        if self.joined.is_empty() { self.only_part } else { self.joined.into_boxed_slice().into() }
    }
}

fn too_large(bytes: u64, most: usize) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, PushError::too_large(bytes, most as u64).message)
}

fn too_slow(received: usize) -> ApiError {
    let seconds = read_deadline(received).as_secs();
    let text = format!(
        "the request body arrived too slowly: {received} bytes in {seconds} s; the minimum is \
         {BYTES_PER_S_MIN} bytes per second after the first {} s",
        GRACE.as_secs()
    );
    ApiError::new(StatusCode::REQUEST_TIMEOUT, text)
}
