//! Decompresses the body of a request with records, and converts it to UTF-8.

use bytes::Bytes;
use grapevine_base::tls::encoding::UTF_8;

use crate::push::body::binary;
use crate::push::body::charset::{self, Text};
use crate::push::body::content::{self, Encoding, Format};
use crate::push::error::{ErrorCode, PushError};

/// Returns the text of a body as valid UTF-8.
///
/// # Errors
/// The body exceeds a size limit, its compression is damaged or not supported, or it is not text.
pub fn text(
    body: &Bytes,
    content_encoding: Option<&str>,
    content_type: Option<&str>,
) -> Result<Text, PushError> {
    let encoding = Encoding::of(content_encoding)?;
    let is_snappy = content_encoding.is_some_and(|name| name.trim().eq_ignore_ascii_case("snappy"));
    let unpacked = match is_snappy.then(|| content::snappy_block(body)) {
        Some(Ok(unpacked)) => unpacked,
        Some(Err(error)) if error.code == ErrorCode::TooLarge => return Err(error),
        _ => content::unpack(body, encoding, Format::Json)?,
    };

    let text = charset::utf8(&unpacked, content_type)?;
    // A binary format cannot be recognized after its bytes have been replaced.
    binary::check_text(if text.encoding == UTF_8 { &unpacked } else { &text.bytes }, content_type)?;
    Ok(text)
}
