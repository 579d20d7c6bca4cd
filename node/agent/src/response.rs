//! Reads HTTP response bodies with a limit on their size.

use anyhow::{Context, Result, bail};
use reqwest::Response;
use serde_json::Value;

/// Maximum size of a JSON response, such as the list of all pods or containers of a host.
const JSON_BYTES_MAX: usize = 64 << 20;
/// Number of bytes of an error response that are read.
const EXCERPT_BYTES: usize = 4096;

/// The beginning of a body, for messages.
pub(crate) async fn excerpt(response: Response) -> String {
    beginning(response, EXCERPT_BYTES).await
}

/// Up to so many bytes of a body.
pub(crate) async fn beginning(mut response: Response, bytes_max: usize) -> String {
    let mut bytes = Vec::new();
    while bytes.len() < bytes_max
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes.extend_from_slice(&chunk);
    }
    bytes.truncate(bytes_max);
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

/// A body that is one JSON value.
pub(crate) async fn json(mut response: Response) -> Result<Value> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.context("failed to read the response")? {
        if bytes.len() + chunk.len() > JSON_BYTES_MAX {
            bail!("the response is larger than {} MiB", JSON_BYTES_MAX >> 20);
        }
        bytes.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&bytes).context("failed to parse the response")
}

/// A streamed body with one JSON value on each line.
#[derive(Debug)]
pub(crate) struct JsonLines {
    response: Response,
    buffer: Vec<u8>,
}

impl JsonLines {
    pub(crate) fn new(response: Response) -> Self {
        JsonLines { response, buffer: Vec::new() }
    }

    /// The next value; `None` at the end of the body. It is safe to cancel.
    pub(crate) async fn next(&mut self) -> Result<Option<Value>> {
        let mut searched = 0;
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.buffer[searched..]) {
                let line: Vec<u8> = self.buffer.drain(..=searched + end).collect();
                searched = 0;
                if !line.trim_ascii().is_empty() {
                    return serde_json::from_slice(&line).context("failed to parse an event").map(Some);
                }
                continue;
            }
            searched = self.buffer.len();
            if searched > JSON_BYTES_MAX {
                bail!("an event is larger than {} MiB", JSON_BYTES_MAX >> 20);
            }
            match self.response.chunk().await.context("failed to read the next event")? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None if self.buffer.trim_ascii().is_empty() => return Ok(None),
                None => self.buffer.push(b'\n'),
            }
        }
    }
}
