//! Recognizes strings, brackets and pairs in text that may be prose, invalid or truncated.

use crate::stages::mask::quotes;

/// How far to look for the separator of the next pair.
const NEXT_KEY_BYTES_MAX: usize = 128;
/// How far to look back for the start of a URL.
const URL_BYTES_MAX: usize = 1024;

pub(super) fn is_key_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.-@/%".contains(byte)
}

pub(super) fn closing_bracket(open: u8) -> Option<u8> {
    b"([{".iter().position(|byte| *byte == open).map(|index| b")]}"[index])
}

/// Whether a string or a bracket can end before this position.
pub(super) fn is_boundary(text: &[u8], at: usize) -> bool {
    text.get(at).is_none_or(|byte| byte.is_ascii_whitespace() || b",;:.=>|)]}".contains(byte))
}

/// The end of the contents of the string that starts at `open`, or `None` for a stray quote such as that in `5" disk`.
pub(super) fn string_end(text: &[u8], open: usize) -> Option<usize> {
    let before = match &text[..open] {
        [.., b'\\'] => return None,
        [before @ .., b'b' | b'u'] | before => before,
    };
    if before.last().is_some_and(u8::is_ascii_alphanumeric) {
        return None;
    }

    let is_double = text[open] == b'"';
    let Some(close) = quotes::closing(text, open) else { return is_double.then_some(text.len()) };
    (is_boundary(text, close + 1) && (is_double || can_unescape(&text[open..close]))).then_some(close)
}

/// Whether text in single quotes can be decoded without cutting a string in double quotes. Python escapes the backslashes of
/// JSON in it, but a shell does not.
fn can_unescape(text: &[u8]) -> bool {
    let mut quotes: usize = 0;

    for at in memchr::memchr_iter(b'"', text) {
        match text[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 4 {
            0 => quotes += 1,
            2 => {}
            _ => return false,
        }
    }
    quotes.is_multiple_of(2)
}

/// The end of the contents of a quoted value. SQL and connection strings escape a quote by doubling it.
pub(super) fn quoted_value_end(text: &[u8], mut open: usize) -> usize {
    while let Some(close) = quotes::closing(text, open) {
        if text.get(close + 1) != Some(&text[open]) || quotes::closing(text, close + 1).is_none() {
            return close;
        }
        open = close + 1;
    }
    text.len()
}

/// The position after the bracket that closes the one at `open`.
pub(super) fn bracket_end(text: &[u8], open: usize) -> Option<usize> {
    let close = closing_bracket(text[open])?;
    let mut depth: usize = 0;
    let mut at = open;

    loop {
        match *text.get(at)? {
            b'"' | b'\'' => at = string_end(text, at).unwrap_or(at),
            byte if byte == text[open] => depth += 1,
            byte if byte == close && depth == 1 => return Some(at + 1),
            byte if byte == close => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// The length of the escaped quote at the start of a text.
pub(super) fn escaped_quote(text: &[u8]) -> Option<usize> {
    let backslashes = text.iter().take(32).take_while(|byte| **byte == b'\\').count();
    let quote = ["\"", "'", "x22", "x27", "u0022", "u0027"]
        .into_iter()
        .find(|quote| backslashes > 0 && text[backslashes..].starts_with(quote.as_bytes()))?;

    Some(backslashes + quote.len())
}

/// The key of the pair at the start of a text, and the text after its separator. The key may also contain the `extra` bytes.
pub(super) fn pair<'t>(text: &'t [u8], separator: u8, extra: &[u8]) -> Option<(&'t [u8], &'t [u8])> {
    let length =
        text.iter().take(NEXT_KEY_BYTES_MAX).position(|byte| !is_key_byte(byte) && !extra.contains(byte))?;

    (length > 0 && text[length] == separator && text.get(length + 1) != Some(&separator))
        .then(|| (&text[..length], &text[length + 1..]))
}

/// Whether the last word of a text is a request path or an HTTP URL, and not a value in a connection string. The first word
/// does not count, because the text may be a decoded URL, in which a space is part of a value.
pub(super) fn ends_with_url(text: &[u8]) -> bool {
    let length = text.iter().rev().take(URL_BYTES_MAX).take_while(|byte| !byte.is_ascii_whitespace()).count();
    let (before, word) = text.split_at(text.len() - length);

    length < URL_BYTES_MAX
        && ["/", "http://", "https://"].iter().any(|start| word.starts_with(start.as_bytes()))
        && before.trim_ascii_end().last().is_some_and(|byte| *byte != b'=')
}

/// Whether a text starts with a Go type such as `[]string` or `[4]uint8`.
pub(super) fn starts_go_array_type(text: &[u8]) -> bool {
    matches!(
        text.strip_prefix(b"[").map(skip_digits),
        Some([b']', next, ..]) if next.is_ascii_alphabetic() || b"*[".contains(next)
    )
}

/// The length of the type that PHP's `var_dump` prints before a string, as in `string(1) "a"`.
pub(super) fn php_string_type(text: &[u8]) -> Option<usize> {
    let value = skip_digits(text.strip_prefix(b"string(")?).strip_prefix(b") ")?;

    Some(text.len() - value.len())
}

fn skip_digits(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| byte.is_ascii_digit()).count()..]
}
