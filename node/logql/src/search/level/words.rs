//! Guesses the level of a line without a header or a priority from the words of its text.

use super::Level;
use super::visitor_fields::FieldCursor;
use crate::digits;
use crate::severity::Severity;

/// The words that are a level in any case. Others, such as `fine`, must be in capitals or in brackets.
const COMMON_WORDS: [&str; 9] =
    ["trace", "debug", "info", "warn", "warning", "error", "err", "critical", "fatal"];
/// The values with which an `error` field says that there was none.
const NO_ERROR: [&str; 9] = ["", "null", "nil", "<nil>", "none", "false", "undefined", "0", "-"];
/// A longer text after a colon is a message, whatever it starts with.
const VALUE_BYTES_MAX: usize = 10;

/// The level of the first level word. Without one, a field `error` that holds an error decides.
pub(super) fn guess(line: &[u8]) -> Option<Level> {
    let (mut at, mut has_error) = (0_usize, false);
    let mut fields = FieldCursor::default();
    for word in line.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_') {
        let (before, after) = (&line[..at], &line[at + word.len()..]);
        at += word.len() + 1;
        if word.len() < 3 || !word[0].is_ascii_alphabetic() {
            continue;
        }
        let Some(severity) = Severity::of_word(word).filter(|_| stands_alone(before, word, after)) else {
            continue;
        };

        // Users drop the low levels, and lines with `Stack trace:` or `see debug log` are often about failures.
        let is_enclosed =
            matches!((before, after), ([.., b'[' | b'"' | b'|' | b':'], [b']' | b'"' | b'|', ..]));
        let is_absent = || [&b" no "[..], b"No ", b" without "].iter().any(|end| before.ends_with(end));
        if severity <= Severity::Debug && !is_enclosed || is_absent() || fields.is_chosen_by_visitor(before) {
            continue;
        }

        let member = || {
            after
                .strip_prefix(b"\"")
                .or_else(|| after.strip_prefix(b"'"))?
                .trim_ascii_start()
                .strip_prefix(b":")
        };
        match after.strip_prefix(b"=").or_else(|| member().map(<[u8]>::trim_ascii_start)) {
            Some(value) => has_error |= severity == Severity::Error && is_error(value),
            None if is_empty_label(after) => {}
            None => return Level::of_word(word),
        }
    }
    Level::of_severity(Severity::Error).filter(|_| has_error)
}

/// Whether a word is used as a level, unlike in `error.log`, `/debug/vars` and `all is fine`.
fn stands_alone(before: &[u8], word: &[u8], after: &[u8]) -> bool {
    let (last, next) = (before.last().unwrap_or(&b' '), after.first().unwrap_or(&b' '));
    let (starts, ends) = (b" \t\n[({\"'=|".contains(last), b" \t\r\n[](){}:,!\"'=|".contains(next));
    let is_common = COMMON_WORDS.iter().any(|common| common.as_bytes().eq_ignore_ascii_case(word));
    // Apache writes `[core:error]`, Laravel `local.ERROR:`, Celery `ERROR/MainProcess`, and Go `panic:`.
    matches!((last, next), (b'[' | b':', b']') | (b'<', b'>'))
        || ends && (starts && is_common || before.ends_with(b"level:"))
        || (ends || b"/;>".contains(next))
            && (starts || b".:])".contains(last))
            && !word.iter().any(u8::is_ascii_lowercase)
        || before.is_empty() && *next == b':'
}

/// Whether a word has a colon and a short value that denies it, as in `error: none`.
pub(super) fn is_empty_label(after: &[u8]) -> bool {
    let value = after.strip_prefix(b": ").map(<[u8]>::trim_ascii);

    value.is_some_and(|value| (1..=VALUE_BYTES_MAX).contains(&value.len()) && !is_error(value))
}

/// Whether the value of a field such as `error` says that there was one.
fn is_error(value: &[u8]) -> bool {
    let value = &value[..value.len().min(16)];
    let inner = &value[value.iter().take_while(|byte| b"[{\"'".contains(byte)).count()..];
    let word = inner.split(|byte| b" ,;\"')]}\r\n".contains(byte)).next().unwrap_or_default();
    digits::read(word);
    let is_zero: bool =
        word.strip_prefix(b"0x").unwrap_or(word).iter().all(|byte| *byte == b'0') && !word.is_empty();

    !is_zero && !NO_ERROR.iter().any(|none| none.as_bytes().eq_ignore_ascii_case(word))
}
