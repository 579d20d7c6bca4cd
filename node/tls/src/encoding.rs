//! Turns bytes into text. All inputs do that here, so the same bytes give the same text however they are sent.

use std::borrow::Cow;

pub use encoding_rs::{Encoding, UTF_8};

/// The result of [`decode`].
#[derive(Debug)]
pub struct Decoded<'a> {
    /// The text without its byte order mark. It is borrowed from valid UTF-8.
    pub text: Cow<'a, str>,
    /// The encoding that was used.
    pub encoding: &'static Encoding,
    /// Whether invalid bytes were replaced with U+FFFD.
    pub has_replacements: bool,
}

/// Decodes bytes in the encoding of their byte order mark, or else in `encoding`, which is UTF-8 unless a user named another.
#[inline]
pub fn decode<'a>(bytes: &'a [u8], encoding: &'static Encoding) -> Decoded<'a> {
    let (text, encoding, has_replacements) = encoding.decode(bytes);

    Decoded { text, encoding, has_replacements }
}

/// The encoding with this WHATWG name.
pub fn named(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(|| {
        format!("unknown encoding `{name}`; expected a name such as windows-1252, koi8-r or shift_jis")
    })
}

/// Like [`named`], for the setting `syslog.encoding`. Messages are split at ASCII bytes, which rules out UTF-16.
pub fn for_syslog(name: &str) -> Result<&'static Encoding, String> {
    let encoding = named(name).map_err(|error| format!("`syslog.encoding`: {error}"))?;

    if encoding.output_encoding() != encoding {
        return Err(format!("`syslog.encoding` cannot be `{name}`; set the sender to UTF-8"));
    }
    Ok(encoding)
}

/// The name to suggest in the error for input that starts like UTF-16, but has no byte order mark.
pub fn unmarked_utf16(start: &[u8]) -> Option<&'static str> {
    match start {
        [1..=0x7F, 0, 1..=0xFF, 0, ..] => Some("utf-16le"),
        [0, 1..=0x7F, 0, 1..=0xFF, ..] => Some("utf-16be"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::{UTF_8, decode, for_syslog, named};

    #[test]
    fn a_mark_overrides_the_named_encoding_and_nothing_is_guessed() {
        for (bytes, name, text, has_replacements) in [
            (&b"M\xc3\xbcller caf\xe9"[..], "utf-8", "Müller caf\u{fffd}", true),
            (b"M\xc3\xbcller caf\xe9", "latin1", "MÃ¼ller café", false),
            (b"\xef\xbb\xbfM\xc3\xbc", "latin1", "Mü", false),
            (b"\xff\xfeM\0\xfc\0", "utf-8", "Mü", false),
            (b"o\0k\0", "utf-8", "o\0k\0", false),
        ] {
            let decoded = decode(bytes, named(name).unwrap());
            assert_eq!((&*decoded.text, decoded.has_replacements), (text, has_replacements));
        }
    }

    #[test]
    fn valid_utf8_is_not_copied() {
        assert!(matches!(decode("\u{feff}Müller".as_bytes(), UTF_8).text, Cow::Borrowed("Müller")));
    }

    #[test]
    fn syslog_takes_any_known_encoding_except_utf16() {
        assert_eq!(for_syslog("Shift_JIS").unwrap().name(), "Shift_JIS");
        for name in ["", "klingon", "iso-2022-kr", "utf-16", "utf-16be"] {
            assert!(for_syslog(name).unwrap_err().starts_with("`syslog.encoding`"), "{name}");
        }
    }
}
