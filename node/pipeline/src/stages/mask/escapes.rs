//! Backslash escapes and percent-encoding, which can hide a value or its boundaries from a pattern.

use std::ops::Range;

/// The value of hexadecimal digits at a position.
fn hex(text: &str, at: usize, digits: usize) -> Option<u32> {
    text.get(at..at + digits)?.chars().try_fold(0, |value, c| Some(value * 16 + c.to_digit(16)?))
}

/// The length and meaning of the escape at the start of a text that begins with a backslash.
///
/// All consecutive backslashes belong to one escape, because JSON within a JSON string doubles them. Removing a whole
/// escape never changes where a quoted string ends.
pub(super) fn backslash(text: &str) -> (usize, char) {
    let run = text.bytes().take_while(|byte| *byte == b'\\').count();
    match (text.as_bytes().get(run), hex(text, run + 1, 4)) {
        (Some(b'n' | b'r' | b'b' | b'f'), _) => (run + 1, '\n'),
        (Some(b't'), _) => (run + 1, '\t'),
        (Some(b'/'), _) => (run + 1, '/'),
        (Some(b'"'), _) if run % 2 == 1 => (run + 1, '"'),
        (Some(b'u'), Some(code)) => {
            let end = run + 5;
            let is_pair = (0xD800..0xDC00).contains(&code)
                && text[end..].starts_with("\\u")
                && hex(text, end + 2, 4).is_some();
            (if is_pair { end + 6 } else { end }, char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
        }
        _ => (run, '\\'),
    }
}

/// The length and meaning of the first character or escape of a text.
fn first(text: &str) -> Option<(usize, char)> {
    let c = text.chars().next()?;
    let encoded = || hex(text, 1, 2).filter(|code| *code < 0x80).and_then(char::from_u32);
    Some(match c {
        // nginx escapes quotes and control characters like this.
        '\\' if text.starts_with("\\x") => {
            hex(text, 2, 2).and_then(char::from_u32).map_or((1, c), |c| (4, c))
        }
        '\\' => backslash(text),
        '%' => encoded().map_or((1, c), |c| (3, c)),
        _ => (c.len_utf8(), c),
    })
}

/// The text with its escapes decoded, or `None` if it has none.
pub(super) fn decode(text: &str) -> Option<String> {
    memchr::memchr2(b'\\', b'%', text.as_bytes())?;
    let (mut decoded, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = memchr::memchr2(b'\\', b'%', rest.as_bytes()) {
        let (len, c) = first(&rest[at..])?;
        decoded.push_str(&rest[..at]);
        decoded.push(c);
        rest = &rest[at + len..];
    }
    decoded.push_str(rest);
    (decoded != text).then_some(decoded)
}

/// Converts sorted ranges of the decoded text to ranges of `text`.
pub(super) fn locate(text: &str, ranges: Vec<Range<usize>>) -> impl Iterator<Item = Range<usize>> {
    let (mut encoded, mut decoded) = (0, 0);
    let mut advance = move |to: usize| {
        while decoded < to
            && let Some((len, c)) = first(&text[encoded..])
        {
            (encoded, decoded) = (encoded + len, decoded + c.len_utf8());
        }
        encoded
    };
    ranges.into_iter().map(move |range| advance(range.start)..advance(range.end))
}
