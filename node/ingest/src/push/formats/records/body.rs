//! Decompresses the body of a request with records, and converts it to UTF-8.

use bytes::Bytes;
use encoding_rs::WINDOWS_1252;

use crate::push::body::content::{self, Encoding, Format, UNPACKED_BYTES_MAX};
use crate::push::body::{binary, charset, size_limit};
use crate::push::error::{ErrorCode, PushError};

/// Returns the text of a body as valid UTF-8. Invalid bytes are read as windows-1252, as in syslog messages.
///
/// # Errors
/// The body exceeds a size limit, its compression is damaged or not supported, or it is not text.
pub fn text(
    body: &Bytes,
    content_encoding: Option<&str>,
    content_type: Option<&str>,
) -> Result<Bytes, PushError> {
    let encoding = Encoding::of(content_encoding)?;
    let is_snappy = content_encoding.is_some_and(|name| name.trim().eq_ignore_ascii_case("snappy"));
    let unpacked = match is_snappy.then(|| content::snappy_block(body)) {
        Some(Ok(unpacked)) => unpacked,
        Some(Err(error)) if error.code == ErrorCode::TooLarge => return Err(error),
        _ => content::unpack(body, encoding, Format::Json)?,
    };
    let text = charset::utf8(unpacked, content_type)?;
    binary::check_text(&text, content_type)?;

    match std::str::from_utf8(&text) {
        Ok(_) => Ok(text),
        Err(_) => repair(&text),
    }
}

#[cold]
fn repair(text: &[u8]) -> Result<Bytes, PushError> {
    let bytes_max = size_limit::bytes(UNPACKED_BYTES_MAX);
    let mut repaired = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        repaired.push_str(chunk.valid());
        repaired.push_str(&WINDOWS_1252.decode_without_bom_handling(chunk.invalid()).0);
        if repaired.len() > bytes_max {
            return Err(PushError::too_large(repaired.len() as u64, bytes_max as u64));
        }
    }
    Ok(repaired.into())
}
