//! Converts bodies to valid UTF-8, from the encoding of their byte order mark or of the request's `charset`.

use std::borrow::Cow;

use bytes::Bytes;
use grapevine_base::tls::encoding::{self, Decoded, Encoding, UTF_8};
use grapevine_pipeline::loss::{Loss, altered};

use super::content::UNPACKED_BYTES_MAX;
use super::size_limit;
use crate::push::error::PushError;

/// Reported once for a body in which bytes were replaced.
pub const INVALID_BODY: Loss = altered(
    "invalid_utf8",
    "replaced invalid bytes in the body of a request; name its encoding with `charset` in the `Content-Type`",
);

/// Maximum size of a body that is converted to UTF-8, which can triple its size.
const FOREIGN_BYTES_MAX: usize = UNPACKED_BYTES_MAX / 3;

/// A decoded body.
#[derive(Debug)]
pub struct Text {
    /// Valid UTF-8 without a byte order mark.
    pub bytes: Bytes,
    /// Whether invalid bytes were replaced.
    pub has_replacements: bool,
    /// The encoding in which the body was read.
    pub(crate) encoding: &'static Encoding,
}

/// Converts a body to UTF-8, which it nearly always is already.
///
/// # Errors
/// 413 if a body that has to be converted is larger than 42 MB, and 400 for UTF-16 that is neither marked nor named.
pub(crate) fn utf8(body: &Bytes, content_type: Option<&str>) -> Result<Text, PushError> {
    let named = content_type.and_then(named).unwrap_or(UTF_8);
    if let Some(name) = encoding::unmarked_utf16(body).filter(|_| named.is_ascii_compatible()) {
        return Err(PushError::invalid(format!(
            "the body looks like UTF-16 without a byte order mark; send UTF-8, or set `charset={name}` in the `Content-Type`"
        )));
    }
    if body.len() > FOREIGN_BYTES_MAX && (named != UTF_8 || str::from_utf8(body).is_err()) {
        return Err(PushError::too_large(body.len() as u64, FOREIGN_BYTES_MAX as u64));
    }

    let Decoded { text, encoding, has_replacements } = encoding::decode(body, named);
    let bytes_max = size_limit::bytes(UNPACKED_BYTES_MAX);
    let bytes = match text {
        Cow::Borrowed(text) => body.slice(body.len() - text.len()..),
        Cow::Owned(text) if text.len() <= bytes_max => text.into(),
        Cow::Owned(text) => return Err(PushError::too_large(text.len() as u64, bytes_max as u64)),
    };
    Ok(Text { bytes, has_replacements, encoding })
}

/// The encoding that a `Content-Type` names.
fn named(content_type: &str) -> Option<&'static Encoding> {
    content_type.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        let value = value.trim().trim_matches('"');
        name.trim().eq_ignore_ascii_case("charset").then(|| encoding::named(value).ok()).flatten()
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use encoding_rs::{KOI8_R, WINDOWS_1252};
    use proptest::prelude::*;

    use super::{FOREIGN_BYTES_MAX, size_limit, utf8};

    fn check(body: &[u8], content_type: &str, expected: &str) {
        let read = utf8(&Bytes::copy_from_slice(body), Some(content_type)).unwrap();
        assert_eq!(read.bytes, expected, "{content_type}");
        assert_eq!(read.has_replacements, expected.contains('\u{FFFD}'));
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_body_is_read_in_its_declared_charset_or_as_utf8() {
        let (latin, cyrillic) = (WINDOWS_1252.encode("{\"ü\"}").0, KOI8_R.encode("{\"Нет\"}").0);
        check(&latin, "application/json; charset=ISO-8859-1", "{\"ü\"}");
        check(&cyrillic, "application/json; x=y; Charset=\"koi8-r\"", "{\"Нет\"}");
        check("{\"ü\"}".as_bytes(), "application/json; charset=iso-8859-1", "{\"Ã¼\"}");
        check("{\"ü\"}".as_bytes(), "application/json; charset=nonsense", "{\"ü\"}");
        check(&latin, "application/json", "{\"\u{FFFD}\"}");
        check("\u{feff}{}".as_bytes(), "application/json", "{}");
    }

    #[test]
    fn a_body_that_would_grow_too_much_is_rejected() {
        let status = |length: usize| utf8(&vec![0xE9; length].into(), None).unwrap_err().code.status();

        assert_eq!(status(FOREIGN_BYTES_MAX + 1), 413);
        assert_eq!(size_limit::within(20, || status(7)), 413);
    }

    #[test]
    fn utf16_without_a_mark_needs_its_charset() {
        for (order, name) in
            [(u16::to_le_bytes as fn(u16) -> [u8; 2], "utf-16le"), (u16::to_be_bytes, "utf-16be")]
        {
            let body = utf16("{\"ü\"}", order);
            check(&body, &format!("application/json; charset={name}"), "{\"ü\"}");

            let error = utf8(&body.into(), Some("application/json")).unwrap_err();
            assert!(error.message.contains(&format!("`charset={name}`")), "{error}");
        }
    }

    proptest! {
        #[test]
        fn utf16_json_is_decoded_in_both_byte_orders(text in "\\{\"[a-zäЖ漢😀]{0,20}\"\\}") {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                check(&utf16(&format!("\u{feff}{text}"), order), "application/json", &text);
            }
        }
    }
}
