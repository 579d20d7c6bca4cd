//! Tells an error code from the other numbers of a text. An order can be named like a code, so the preceding word decides.

use super::Definition;
use crate::digits;

/// A number of up to three digits after one of these words is a code.
const SHORT_CODE_WORDS: [&str; 5] = ["status", "code", "signal", "errno", "HTTP"];
/// The size of `0x80070005`, or of six letters and six digits with a hyphen.
const CODE_BYTES_MAX: usize = 13;

/// Whether a word with a digit stays in the message. `before` is the message so far, and `after` the rest of the text.
pub(super) fn is_code(word: &[u8], before: &str, after: &[u8], definition: Definition) -> bool {
    let is_code: bool = word.len() <= 3 && is_short_code(word, before)
        || word.len() <= CODE_BYTES_MAX
            && definition == Definition::Current
            && is_error_code(word, before, after);

    if is_code {
        digits::read(word);
    }
    is_code
}

fn is_short_code(word: &[u8], before: &str) -> bool {
    let before: &str = before.trim_end_matches([' ', ':', '=']);

    word.iter().all(u8::is_ascii_digit) && SHORT_CODE_WORDS.iter().any(|name| before.ends_with(name))
}

fn is_error_code(word: &[u8], before: &str, after: &[u8]) -> bool {
    let word: &[u8] = word.strip_suffix(b".").unwrap_or(word);
    let has_prefix: bool = has_prefix(word);
    if !has_prefix && word.len() > 6 && word[1] != b'x' {
        return false;
    }

    let gap: usize = before.bytes().rev().take_while(|byte| b" :=([#".contains(byte)).count();
    let (phrase, gap) = before.as_bytes().split_at(before.len() - gap);
    let ends_with = |end: &str| {
        phrase
            .len()
            .checked_sub(end.len())
            .is_some_and(|at| phrase[at..].eq_ignore_ascii_case(end.as_bytes()))
    };
    let is_named =
        || ["error code", "error_code", "errorcode", "errno", "hresult"].into_iter().any(ends_with);
    // In capitals it is a level, which a process ID can follow. `KeyError` is followed by a value.
    let follows_error = || {
        let start: Option<&[u8]> = phrase.strip_suffix(b"error").or(phrase.strip_suffix(b"Error"));
        start.is_some_and(|start| !start.last().is_some_and(u8::is_ascii_alphanumeric))
    };

    if ends_with("sqlstate") {
        word.len() == 5
    } else if has_prefix {
        let is_alone: bool = (before.is_empty() || before.ends_with(" .")) && after.trim_ascii().is_empty();

        is_alone
            || is_named()
            || follows_error()
            || ["failed", "failed with", "failure"].into_iter().any(ends_with)
            || after.starts_with(b":") && (phrase.ends_with(b"Error") || phrase.ends_with(b"Exception"))
    } else {
        let is_amount = || gap.contains(&b':') && matches!(after, [b' ', b'a'..=b'z' | b'A'..=b'Z', ..]);
        let is_part = || gap.contains(&b'[') || matches!(after, [b':' | b',', b'0'..=b'9', ..]);

        is_number(word) && (is_named() || follows_error() && !is_amount() && !is_part())
    }
}

/// Whether a word is written like `ORA-00942` or `E11000`.
fn has_prefix(word: &[u8]) -> bool {
    let letters: usize = word.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    let number: &[u8] = word[letters..].strip_prefix(b"-").unwrap_or(&word[letters..]);

    (1..=6).contains(&letters) && (3..=6).contains(&number.len()) && number.iter().all(u8::is_ascii_digit)
}

/// A longer number is an ID or an address.
fn is_number(word: &[u8]) -> bool {
    match word.strip_prefix(b"-").unwrap_or(word) {
        [b'0'..=b'9', b'x', rest @ ..] => rest.len() <= 8 && rest.iter().all(u8::is_ascii_hexdigit),
        number => (1..=5).contains(&number.len()) && number.iter().all(u8::is_ascii_digit),
    }
}
