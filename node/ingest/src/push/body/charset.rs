//! Converts bodies in other encodings to UTF-8. The encoding is detected from a byte order mark, from zero bytes between
//! letters, or from the request's `charset`.

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::content::UNPACKED_BYTES_MAX;
use crate::push::error::PushError;

/// The byte order mark that Excel, PowerShell and .NET put before UTF-8.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Maximum size of a body that is converted to UTF-8, which can triple its size.
const FOREIGN_BYTES_MAX: usize = UNPACKED_BYTES_MAX / 3;

/// Detects the encoding from a byte order mark, or from ASCII text in which every other byte is zero.
pub fn marked(begin: &[u8]) -> Option<&'static Encoding> {
    match begin {
        [0xEF, 0xBB, 0xBF, ..] => Some(UTF_8),
        // This is the mark of UTF-32, which is not used for logs.
        [0xFF, 0xFE, 0, 0, ..] => None,
        [0xFF, 0xFE, ..] => Some(UTF_16LE),
        [0xFE, 0xFF, ..] => Some(UTF_16BE),
        [a, 0, b, 0, ..] if *a > 0 && *b > 0 => Some(UTF_16LE),
        [0, a, 0, b, ..] if *a > 0 && *b > 0 => Some(UTF_16BE),
        _ => None,
    }
}

/// Converts a JSON body to UTF-8, which it nearly always is already. The `charset` parameter is used only if the body
/// is not valid UTF-8, because many clients send a wrong one.
///
/// # Errors
/// 413 if a body that has to be converted is larger than 42 MB.
pub(crate) fn utf8(body: Bytes, content_type: Option<&str>) -> Result<Bytes, PushError> {
    let encoding = match marked(&body) {
        Some(marked) if marked == UTF_8 => return Ok(body.slice(BYTE_ORDER_MARK.len()..)),
        Some(marked) => marked,
        None => match content_type.and_then(named).filter(|encoding| *encoding != UTF_8) {
            Some(named) if std::str::from_utf8(&body).is_err() => named,
            _ => return Ok(body),
        },
    };
    if body.len() > FOREIGN_BYTES_MAX {
        return Err(PushError::too_large(body.len() as u64, FOREIGN_BYTES_MAX as u64));
    }
    Ok(encoding.decode(&body).0.into_owned().into_bytes().into())
}

/// The encoding that a `Content-Type` names.
fn named(content_type: &str) -> Option<&'static Encoding> {
    content_type.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        let value = value.trim().trim_matches('"');
        name.trim().eq_ignore_ascii_case("charset").then(|| Encoding::for_label(value.as_bytes())).flatten()
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use encoding_rs::{KOI8_R, WINDOWS_1252};
    use proptest::prelude::*;

    use super::{FOREIGN_BYTES_MAX, utf8};

    fn check(body: &[u8], content_type: &str, expected: &str) {
        let read = utf8(Bytes::copy_from_slice(body), Some(content_type)).unwrap();
        assert_eq!(String::from_utf8_lossy(&read), expected, "{content_type}");
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_declared_charset_applies_only_if_the_body_is_not_utf8() {
        let (latin, cyrillic) = (WINDOWS_1252.encode("{\"ü\"}").0, KOI8_R.encode("{\"Нет\"}").0);
        check(&latin, "application/json; charset=ISO-8859-1", "{\"ü\"}");
        check(&cyrillic, "application/json; x=y; Charset=\"koi8-r\"", "{\"Нет\"}");
        check("{\"ü\"}".as_bytes(), "application/json; charset=iso-8859-1", "{\"ü\"}");
        check("{\"ü\"}".as_bytes(), "application/json; charset=nonsense", "{\"ü\"}");
        check(&latin, "application/json", "{\"\u{FFFD}\"}");
        check("\u{feff}{}".as_bytes(), "application/json", "{}");
    }

    #[test]
    fn a_body_that_would_grow_too_much_is_rejected() {
        let body = utf16(&"x".repeat(FOREIGN_BYTES_MAX / 2 + 1), u16::to_le_bytes);
        assert_eq!(utf8(body.into(), None).unwrap_err().code.status(), 413);
    }

    proptest! {
        #[test]
        fn utf16_json_is_decoded_in_both_byte_orders(text in "\\{\"[a-zäЖ漢😀]{0,20}\"\\}", mark in any::<bool>()) {
            let text = format!("{}{text}", if mark { "\u{feff}" } else { "" });
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let read = utf8(utf16(&text, order).into(), Some("application/json")).unwrap();
                prop_assert_eq!(std::str::from_utf8(&read).unwrap(), text.trim_start_matches('\u{feff}'));
            }
        }
    }
}
