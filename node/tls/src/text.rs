//! Reads text that holds credentials. Editors and PowerShell on Windows add a byte order mark, or write UTF-16.

use std::io::{self, ErrorKind};
use std::path::Path;

/// Like [`decode`], for the content of a file.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Decodes UTF-8 or UTF-16, and removes a byte order mark.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let invalid =
        |encoding: &str| io::Error::new(ErrorKind::InvalidData, format!("the text is not valid {encoding}"));

    let text = match utf16_order(bytes) {
        None => String::from_utf8(bytes.to_vec()).map_err(|_| invalid("UTF-8"))?,
        Some(unit) => {
            let (pairs, []) = bytes.as_chunks::<2>() else { return Err(invalid("UTF-16")) };
            char::decode_utf16(pairs.iter().copied().map(unit))
                .collect::<Result<String, _>>()
                .map_err(|_| invalid("UTF-16"))?
        }
    };
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Like [`decode`], but keeps the mark of UTF-8, because the stored hash of a password may include it.
pub fn decode_password(bytes: &[u8]) -> io::Result<String> {
    if is_utf16(bytes) {
        return decode(bytes);
    }
    String::from_utf8(bytes.to_vec()).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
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

/// Whether a text that starts with these bytes is in UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    utf16_order(start).is_some()
}

fn utf16_order(start: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match start {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => Some(u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn each_encoding_gives_the_same_text_with_and_without_a_mark() {
        for text in ["pä🔑\r\n", "\u{feff}pä🔑\r\n"] {
            let utf16 = |order: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(order));

            for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode(&bytes).unwrap(), "pä🔑\r\n");
            }
        }
    }

    #[test]
    fn invalid_text_is_an_error_that_names_the_encoding() {
        for (bytes, encoding) in
            [(&b"p\xe4"[..], "UTF-8"), (b"\xff\xfea", "UTF-16"), (b"\xff\xfe\x00\xd8", "UTF-16")]
        {
            assert!(decode(bytes).unwrap_err().to_string().ends_with(encoding));
        }
    }
}
