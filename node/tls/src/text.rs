//! Reads configurations and credentials. Editors and PowerShell on Windows add a byte order mark, or write UTF-16.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::encoding::{self, Encoding, UTF_8};

/// Like [`decode`], for the content of a file.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark. Invalid bytes are an error.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let decoded = encoding::decode(bytes, UTF_8);

    let problem = if decoded.text.contains('\0') {
        "the text has NUL bytes, as UTF-16 without a byte order mark does; save it as UTF-8".to_owned()
    } else if decoded.has_replacements {
        format!("the text is not valid {}", decoded.encoding.name())
    } else {
        return Ok(decoded.text.trim_start_matches('\u{feff}').to_owned());
    };
    Err(io::Error::new(ErrorKind::InvalidData, problem))
}

/// Like [`decode`], but keeps the mark of UTF-8, because the stored hash of a password may include it.
pub fn decode_password(bytes: &[u8]) -> io::Result<String> {
    let text = decode(bytes)?;

    Ok(str::from_utf8(bytes).map_or(text, str::to_owned))
}

/// The warning about a password that has kept its mark. `source` says where it is.
pub fn password_warning(password: &str, source: &str) -> Option<String> {
    let effect =
        "starts with a byte order mark, which counts as a part of it; remove it unless you mean that";

    password.starts_with('\u{feff}').then(|| format!("the password {source} {effect}"))
}

/// Removes the white space and the byte order marks around a token, which a shell may have copied from a file.
pub fn trim(token: &str) -> &str {
    token.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Whether a text starts with the byte order mark of UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    Encoding::for_bom(start).is_some_and(|(encoding, _)| encoding != UTF_8)
}

#[cfg(test)]
mod tests {
    use super::decode;

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|order| text.encode_utf16().flat_map(order).collect())
    }

    #[test]
    fn each_encoding_with_a_mark_gives_the_same_text() {
        let (text, marked) = ("pä🔑\r\n", "\u{feff}pä🔑\r\n");

        for bytes in utf16(marked).into_iter().chain([text.into(), marked.into()]) {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
    }

    #[test]
    fn utf16_without_a_mark_is_an_error_that_names_the_cause() {
        for bytes in utf16("a = 1").into_iter().chain(utf16("pä🔑")) {
            assert!(decode(&bytes).unwrap_err().to_string().contains("UTF-16 without a byte order mark"));
        }
    }

    #[test]
    fn invalid_text_is_an_error_that_names_the_encoding() {
        for (bytes, encoding) in
            [(&b"p\xe4"[..], "UTF-8"), (b"\xff\xfea", "UTF-16LE"), (b"\xff\xfe\x00\xd8", "UTF-16LE")]
        {
            assert!(decode(bytes).unwrap_err().to_string().ends_with(encoding));
        }
    }
}
