//! The context that loggers append to a sentence: a JSON document, an SQL statement, or pairs that say who was involved.

use memchr::memmem;

use super::{CAUSE_FIELDS, cause_of, cause_rank, words};
use crate::digits;

/// The keys of a document that may say what went wrong, after [`CAUSE_FIELDS`].
const REASON_KEYS: [&str; 6] = ["message", "msg", "event", "reason", "detail", "code"];
/// The last words of the keys of such pairs. Any other pair may state a result.
const CONTEXT_KEYS: [&str; 8] = ["id", "user", "username", "email", "customer", "tenant", "ip", "session"];

/// Splits a line into its sentence and the cause that its context states.
pub(super) fn split(line: &[u8]) -> (&[u8], Option<&[u8]>) {
    let start: Option<usize> = memchr::memchr2_iter(b'{', b'Q', line).find_map(|at| match line[at] {
        b'{' => is_trailing_document(line, at).then_some(at),
        _ => statement_start(line, at),
    });
    let (mut sentence, context) = line.split_at(start.unwrap_or(line.len()));

    while let Some(rest) = without_last_pair(sentence.trim_ascii_end()) {
        sentence = rest;
    }

    if sentence.len() == line.len() || !is_sentence(sentence) {
        return (line, None);
    }
    (sentence.trim_ascii_end(), context.starts_with(b"{").then(|| cause_in(context)).flatten())
}

/// After a header or a single word, a document or a pair is what the line says.
fn is_sentence(text: &[u8]) -> bool {
    let words =
        text.split(|byte| *byte == b' ').filter(|word| words::has_word(word) && !digits::has_digit(word));

    words::has_word(text) && words.count() >= 2
}

/// After a colon, a document is what the sentence reports. It can continue on the next line.
fn is_trailing_document(line: &[u8], at: usize) -> bool {
    let (before, document) = line.split_at(at);
    let count = |byte: u8| memchr::memchr_iter(byte, document).count();

    document.starts_with(b"{\"")
        && matches!(before, [.., last, b' ' | b'\t'] if !b":=,".contains(last))
        && !before.contains(&b'{')
        && (matches!(document.trim_ascii_end(), [.., b'}' | b']']) || count(b'{') > count(b'}'))
}

/// The start of `(SQL: `, `[SQL: ` or `(Connection: mysql, SQL: `, given the position of a `Q`.
fn statement_start(line: &[u8], at: usize) -> Option<usize> {
    let before: &[u8] = line[..at].strip_suffix(b"S").filter(|_| line[at..].starts_with(b"QL: "))?;

    match before {
        [.., b' ', b'(' | b'['] => Some(before.len() - 1),
        _ => memmem::rfind(before, b" (Connection: "),
    }
}

/// Monolog writes `[]` for an empty context.
fn without_last_pair(text: &[u8]) -> Option<&[u8]> {
    let (rest, word) = text.split_at(text.iter().rposition(u8::is_ascii_whitespace)?);
    let is_context = |key: &[u8]| {
        let name: &[u8] = key.rsplit(|byte| !byte.is_ascii_alphabetic()).next().unwrap_or_default();
        name.ends_with(b"Id") || CONTEXT_KEYS.iter().any(|known| name == known.as_bytes())
    };
    let key: Option<&[u8]> = word.iter().position(|byte| *byte == b'=').map(|end| &word[..end]);

    (key.is_some_and(|key| is_context(key) && !key.contains(&b'/')) || word == b" []").then_some(rest)
}

/// The best string of a document that names an error. The document may be cut off.
fn cause_in(document: &[u8]) -> Option<&[u8]> {
    let candidates = memmem::find_iter(document, b"\":").filter_map(|colon| {
        let key: &str = str::from_utf8(document[..colon].rsplit(|byte| *byte == b'"').next()?).ok()?;
        let of_reason = || Some(CAUSE_FIELDS.len() + REASON_KEYS.iter().position(|name| *name == key)?);
        let rank: usize = cause_rank(key).or_else(of_reason)?;

        let rest: &[u8] = document[colon + 2..].trim_ascii_start().strip_prefix(b"\"")?;
        let end: Option<usize> = memchr::memchr_iter(b'"', rest).find(|at| !rest[..*at].ends_with(b"\\"));
        let value: &[u8] = &rest[..end.unwrap_or(rest.len())];
        let value: &[u8] = &value[..memmem::find(value, b"\\n").unwrap_or(value.len())];
        let value: &[u8] = value.strip_prefix(b"[object] (").unwrap_or(value);

        Some((rank, cause_of(value.utf8_chunks().next()?.valid())?))
    });

    candidates.min_by_key(|(rank, _)| *rank).map(|(_, cause)| cause.as_bytes())
}
