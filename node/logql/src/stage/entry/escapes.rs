//! Decodes the escapes of JSON and logfmt strings, so that `José` finds a line with `Jos\u00e9`.

/// Whether encoders always write a character as it is. Escapes of these are not decoded, so skip indexes can rely on them.
fn is_verbatim(c: char) -> bool {
    c.is_ascii() && !c.is_ascii_control() && !"\"'`\\/&<>=+".contains(c)
}

/// Replaces the contents of `out` with the decoded line. Returns false if the line has no backslash.
pub(crate) fn decode(line: &[u8], out: &mut Vec<u8>) -> bool {
    let mut rest = line;
    out.clear();
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (c, bytes) = escape(&rest[at..]).filter(|(c, _)| !is_verbatim(*c)).unwrap_or(('\\', 1));
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + bytes..];
    }
    let has_escapes = !out.is_empty();
    if has_escapes {
        out.extend_from_slice(rest);
    }
    has_escapes
}

/// The character and the length of the escape at the start of a text.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    match *text.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => Some((char::from(byte), 2)),
        b'n' => Some(('\n', 2)),
        b'r' => Some(('\r', 2)),
        b't' => Some(('\t', 2)),
        _ => {
            let unit =
                |one: &[u8; 6]| u16::from_str_radix(str::from_utf8(one.strip_prefix(b"\\u")?).ok()?, 16).ok();
            let c = char::decode_utf16(text.as_chunks().0.iter().map_while(unit)).next()?.ok()?;
            Some((c, 6 * c.len_utf16()))
        }
    }
}

/// The first four characters of the Unicode escape of a character, which it shares with most of its alphabet.
pub(crate) fn escape_start(c: char) -> String {
    format!("\\u{:02x}", c.encode_utf16(&mut [0; 2])[0] >> 8)
}
