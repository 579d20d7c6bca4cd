//! Finds the ends of the keys and values of `key=value` pairs, which may be part of a sentence.

use crate::search::letters::{is_name_letter, last_char};

static KEY_BYTES: [bool; 256] = alphanumeric_or(b"_.-@/");
/// The usual bytes of a value, which cannot end it.
static PLAIN_BYTES: [bool; 256] = alphanumeric_or(b"_.-@/:");

const fn alphanumeric_or(mut others: &[u8]) -> [bool; 256] {
    let mut set = [false; 256];
    let mut byte: u8 = 0;

    while byte.is_ascii() {
        set[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    while let [byte, rest @ ..] = others {
        set[*byte as usize] = true;
        others = rest;
    }
    set
}

fn is_key_byte(byte: &u8) -> bool {
    KEY_BYTES[usize::from(*byte)]
}

/// The key at the end of a text, without the hyphens of a command line flag.
pub(crate) fn key_before(text: &[u8]) -> Option<&[u8]> {
    let key = &text[text.iter().rposition(|byte| !is_key_byte(byte)).map_or(0, |at| at + 1)..];
    let key = &key[key.iter().position(|byte| *byte != b'-')?..];
    (key[0].is_ascii_alphabetic() || b"_@".contains(&key[0])).then_some(key)
}

/// Like [`key_before`], for a key with letters of any alphabet.
pub(super) fn letters_before(text: &[u8]) -> Option<&[u8]> {
    let is_part = |c: &char| is_name_letter(*c) || c.is_ascii() && is_key_byte(&(*c as u8));
    let mut start = text.len();

    while let Some(c) = last_char(&text[..start]).filter(is_part) {
        start -= c.len_utf8();
    }
    Some(&text[start + text[start..].iter().position(|byte| *byte != b'-')?..])
}

pub(crate) fn starts_with_pair(text: &[u8]) -> bool {
    text.iter().position(|byte| !is_key_byte(byte)).is_some_and(|at| at > 0 && text[at] == b'=')
}

/// The value without quotes at the start of a text. It ends before a space, a bracket that it has not opened, or the
/// next pair of a list such as `a=1,b=2`, and excludes the punctuation of a sentence.
pub(crate) fn bare_value(text: &[u8]) -> &[u8] {
    // The pairs in a URL or a distinguished name belong to the value.
    let mut has_pairs = false;
    let mut depth: usize = 0;
    let mut end = text.iter().position(|byte| !PLAIN_BYTES[usize::from(*byte)]).unwrap_or(text.len());

    while let Some(byte) = text.get(end).filter(|byte| **byte > b' ') {
        match byte {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' if depth == 0 => break,
            b')' | b']' | b'}' => depth -= 1,
            b'?' | b'=' => has_pairs = true,
            b',' | b';' | b'&' | b'|' if !has_pairs && starts_with_pair(&text[end + 1..]) => break,
            _ => {}
        }
        end += 1;
    }
    &text[..text[..end]
        .iter()
        .rposition(|byte| !matches!(byte, b',' | b';' | b'.' | b':'))
        .map_or(end, |last| last + 1)]
}

/// Appends the name of a [`key_before`], which is ASCII and does not start with a digit.
pub(super) fn push_key(name: &mut String, key: &[u8]) {
    static NAME_BYTES: [bool; 256] = alphanumeric_or(b"");

    key.iter().for_each(|byte| {
        name.push(if NAME_BYTES[usize::from(*byte)] { char::from(byte & 0x7f) } else { '_' })
    });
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
