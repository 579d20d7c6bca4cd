//! Replaces the numbers, IDs, paths, addresses and dates of a text with placeholders.

use super::{Definition, MESSAGE_BYTES_MAX, PLACEHOLDER, codes, quotes};

/// The maximum number of bytes that are read from a text.
const TEXT_BYTES_MAX: usize = 1024;
/// A message of this size takes no more words. It still has room for a placeholder.
const FULL_BYTES: usize = MESSAGE_BYTES_MAX - 2 * PLACEHOLDER.len();
/// A word of this many hexadecimal digits is an ID, even if all are letters.
const ID_DIGITS_MIN: usize = 7;

const WORD: u8 = 1;
const VARIABLE: u8 = 2;
const NOT_HEXADECIMAL: u8 = 4;
const DOT: u8 = 8;

static CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0_u8;

    while byte < 128 {
        classes[byte as usize] = match byte {
            b'0'..=b'9' | b'/' | b'\\' | b'@' => WORD | VARIABLE,
            b'a'..=b'f' | b'A'..=b'F' => WORD,
            b'g'..=b'z' | b'G'..=b'Z' | b'_' | b'-' | b'%' | b'+' => WORD | NOT_HEXADECIMAL,
            b'.' => WORD | NOT_HEXADECIMAL | DOT,
            _ => 0,
        };
        byte += 1;
    }
    classes
};

pub(super) fn is_word_byte(byte: u8) -> bool {
    CLASSES[usize::from(byte)] != 0
}

/// The part of a text that is read. It ends before a stack trace.
pub(super) fn first_line(text: &[u8]) -> &[u8] {
    let text = &text[..text.len().min(TEXT_BYTES_MAX)];
    let start = text.len() - text.trim_ascii_start().len();

    memchr::memchr(b'\n', &text[start..]).map_or(text, |end| &text[..start + end])
}

/// Whether a text has a letter outside of brackets, which hold the tags of a request or a thread.
pub(crate) fn has_word(text: &[u8]) -> bool {
    let mut is_tag: bool = false;

    text.iter().any(|byte| {
        is_tag = *byte == b'[' || is_tag && *byte != b']';
        !is_tag && (byte.is_ascii_alphabetic() || !byte.is_ascii())
    })
}

/// Whether a message can take so many more bytes.
pub(super) fn has_room(out: &str, bytes: usize) -> bool {
    out.len() + bytes <= FULL_BYTES
}

/// Like [`push_text`], with one placeholder for each quoted path or value, and for each path with its query. Visitors
/// choose the characters of those.
pub(super) fn push_sentence(text: &[u8], definition: Definition, out: &mut String) {
    push_line(first_line(text), definition, out);
}

/// Like [`push_sentence`], for the result of [`first_line`].
pub(super) fn push_line(text: &[u8], definition: Definition, out: &mut String) {
    let mut start: usize = 0;

    if definition != Definition::WithoutCauses {
        for quote in memchr::memchr2_iter(b'"', b'\'', text) {
            // The closing quote of the last placeholder is at `start`.
            if (start == 0 || quote > start)
                && has_room(out, 1)
                && let Some(end) = quotes::variable_end(text, quote, definition)
            {
                push_part(&text[start..=quote], definition, out);
                push_placeholder(out);
                start = end;
            }
        }
    }
    push_part(&text[start..], definition, out);
}

/// Appends the first line of a text, as far as the message has room.
pub(super) fn push_text(text: &[u8], out: &mut String) {
    push_part(first_line(text), Definition::WithoutCauses, out);
}

fn push_part(mut rest: &[u8], definition: Definition, out: &mut String) {
    while !rest.is_empty() && out.len() < FULL_BYTES {
        let length = match rest {
            [0..=b' ' | 0x7f, ..] => {
                if !out.is_empty() && !out.ends_with(' ') {
                    out.push(' ');
                }
                1
            }
            [b'<', b'_' | b'*', b'>', ..] => {
                push_placeholder(out);
                3
            }
            [0x80..=0xff, ..] => push_non_ascii(rest, out),
            _ if is_word_byte(rest[0]) => {
                let (word, after) = rest.split_at(push_word(rest, definition, out));
                let has_query: bool = matches!(after, [b'?' | b'#', next, ..] if is_word_byte(*next))
                    && definition != Definition::WithoutCauses
                    && word.contains(&b'/')
                    && out.ends_with(PLACEHOLDER);

                word.len() + if has_query { query_length(after) } else { 0 }
            }
            _ => {
                out.push(char::from(rest[0]));
                1
            }
        };
        rest = &rest[length..];
    }
}

/// The length of the query or the fragment at the start of a text, without the punctuation that follows it.
fn query_length(text: &[u8]) -> usize {
    let query = text.iter().take_while(|byte| **byte > b' ' && !b"\"'`<>|".contains(byte));
    let query: &[u8] = &text[..query.count()];

    query.len() - query.iter().rev().take_while(|byte| b",:;)]}".contains(byte)).count()
}

/// Appends the word at the start of a text, and returns its length.
fn push_word(text: &[u8], definition: Definition, out: &mut String) -> usize {
    let mut classes = 0;
    let mut length = 0;
    while length < text.len() && CLASSES[text[length] as usize] != 0 {
        classes |= CLASSES[text[length] as usize];
        length += 1;
    }

    let word = &text[..length];
    let is_variable = if classes & VARIABLE != 0 {
        !(word.eq_ignore_ascii_case(b"i/o") || codes::is_code(word, out, &text[length..], definition))
    } else {
        classes & NOT_HEXADECIMAL == 0 && (length >= ID_DIGITS_MIN || is_address_part(text, length, out))
            || classes & DOT != 0 && is_host_name(word)
            || length <= 4 && is_calendar_word(word)
    };

    if !is_variable && let Ok(word) = str::from_utf8(word) {
        out.push_str(&word[..length.min(FULL_BYTES - out.len())]);
    } else {
        push_placeholder(out);
    }
    length
}

fn push_non_ascii(text: &[u8], out: &mut String) -> usize {
    let length = text.iter().take_while(|byte| !byte.is_ascii()).count();

    match str::from_utf8(&text[..length]) {
        Ok(word) if !word.contains(char::is_control) => {
            let room = FULL_BYTES - out.len();
            out.extend(word.char_indices().take_while(|(at, _)| *at < room).map(|(_, character)| character));
        }
        _ => push_placeholder(out),
    }
    length
}

/// Whether the hexadecimal letters at the start of a text belong to a MAC or IPv6 address.
fn is_address_part(text: &[u8], length: usize, before: &str) -> bool {
    before.ends_with("<_>:")
        || matches!(text[length..], [b':', next, ..] if length == 2 && next.is_ascii_hexdigit())
}

/// Unlike the name of a class or a file, a host name has several dots and a short last part.
fn is_host_name(word: &[u8]) -> bool {
    let mut parts = word.rsplit(|byte| *byte == b'.').filter(|part| !part.is_empty());

    parts.next().is_some_and(|last| last.len() <= 3 && last.iter().all(u8::is_ascii_lowercase))
        && parts.count() >= 2
}

fn is_calendar_word(word: &[u8]) -> bool {
    matches!(word, b"Jan" | b"Feb" | b"Mar" | b"Apr" | b"May" | b"Jun" | b"Jul" | b"Aug" | b"Sep" | b"Oct")
        || matches!(word, b"Nov" | b"Dec" | b"Mon" | b"Tue" | b"Wed" | b"Thu" | b"Fri" | b"Sat" | b"Sun")
        || matches!(word, b"AM" | b"PM" | b"UTC" | b"GMT" | b"CET" | b"CEST")
}

/// The parts of a timestamp or a list share one placeholder, which also takes the padding in `[   5.1]`.
pub(super) fn push_placeholder(out: &mut String) {
    let padding = out.bytes().rev().take_while(|byte| matches!(byte, b' ' | b':' | b',' | b'-')).count();
    let end = out.len() - padding;

    if out[..end].ends_with(PLACEHOLDER) {
        out.truncate(end);
    } else if out.len() < FULL_BYTES {
        if out.ends_with("[ ") || out.ends_with("( ") {
            out.pop();
        }
        out.push_str(PLACEHOLDER);
    }
}

/// Appends the keys of a JSON or logfmt line that has no message. Its values are compared as fields.
pub(super) fn push_keys(text: &[u8], out: &mut String) {
    let text = &text[..text.len().min(TEXT_BYTES_MAX)];
    let separator = if text.starts_with(b"{") { b':' } else { b'=' };
    let mut start = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut is_value = false;

    for (at, &byte) in text.iter().chain(b" ").enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            _ if byte == separator && !is_value => {
                let key = text[start..at].trim_ascii();
                push_text(
                    key.strip_prefix(b"\"").and_then(|key| key.strip_suffix(b"\"")).unwrap_or(key),
                    out,
                );
                push_text(b"=<_> ", out);
                is_value = true;
            }
            b'{' | b',' if separator == b':' => (start, is_value) = (at + 1, false),
            b' ' if separator == b'=' => {
                // Words between the pairs are a sentence.
                if !is_value {
                    push_text(&text[start..text.len().min(at + 1)], out);
                }
                (start, is_value) = (at + 1, false);
            }
            _ => {}
        }
    }
}

/// Marks a message that is cut off.
pub(super) fn finish_end(out: &mut String) {
    let is_full = out.len() >= FULL_BYTES;
    out.truncate(out.trim_end().len());
    if out.is_empty() || is_full && !out.ends_with(PLACEHOLDER) {
        out.push_str(PLACEHOLDER);
    }
}

/// Also removes what remains of a time or a header before the first word.
pub(super) fn finish(out: &mut String) {
    finish_end(out);

    let first_word = out.bytes().position(|byte| byte.is_ascii_alphabetic() || !byte.is_ascii()).unwrap_or(0);
    let header = &out[..first_word];
    if header.contains(PLACEHOLDER) {
        let end = header.rfind([' ', '|']).map_or(0, |at| at + 1);
        out.drain(..end);
    }
}
