//! Finds the ends of the keys and values of `key=value` pairs, which may be part of a sentence.

fn is_key_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.-@/".contains(byte)
}

/// The key at the end of a text, without the hyphens of a command line flag.
pub(crate) fn key_before(text: &[u8]) -> Option<&[u8]> {
    let key = &text[text.iter().rposition(|byte| !is_key_byte(byte)).map_or(0, |at| at + 1)..];
    let key = &key[key.iter().position(|byte| *byte != b'-')?..];
    (key[0].is_ascii_alphabetic() || b"_@".contains(&key[0])).then_some(key)
}

pub(crate) fn starts_with_pair(text: &[u8]) -> bool {
    text.iter().position(|byte| !is_key_byte(byte)).is_some_and(|at| at > 0 && text[at] == b'=')
}

/// The value without quotes at the start of a text. It ends before a space, a bracket that it has not opened, or the
/// next pair of a list such as `a=1,b=2`, and excludes the punctuation of a sentence.
pub(crate) fn bare_value(text: &[u8]) -> &[u8] {
    // The pairs in a URL or a distinguished name belong to the value.
    let (mut depth, mut has_pairs, mut end) = (0_usize, false, 0_usize);
    while let Some(byte) = text.get(end) {
        match byte {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' if depth == 0 => break,
            b')' | b']' | b'}' => depth -= 1,
            b'?' | b'=' => has_pairs = true,
            b',' | b';' | b'&' | b'|' if !has_pairs && starts_with_pair(&text[end + 1..]) => break,
            ..=b' ' => break,
            _ => {}
        }
        end += 1;
    }
    &text[..text[..end].iter().rposition(|byte| !b",;.:".contains(byte)).map_or(end, |last| last + 1)]
}

/// The keys and values of a text in which a value ends at the next word that is followed by `=`.
pub(super) fn spaced(text: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let key_at = |equals: usize| {
        let start = equals - key_before(&text[..equals])?.len();
        text[..start].last().is_none_or(u8::is_ascii_whitespace).then_some(start..equals)
    };
    let mut keys = memchr::memchr_iter(b'=', text).filter_map(key_at).peekable();

    std::iter::from_fn(move || {
        let key = keys.next()?;
        let value = &text[key.end + 1..keys.peek().map_or(text.len(), |next| next.start)];

        Some((&text[key], value.trim_ascii_end()))
    })
}

/// Replaces the contents of `out` with a value of [`spaced`], without the backslashes before `=`, `|` and a backslash.
pub(super) fn unescape_spaced(mut value: &[u8], out: &mut Vec<u8>) {
    out.clear();

    while let [b'\\', byte @ (b'=' | b'|' | b'\\'), rest @ ..] | [byte, rest @ ..] = value {
        out.push(*byte);
        value = rest;
    }
}
