//! Finds the quoted parts of a text that users and visitors choose: paths and values.
//!
//! Any other quotation stays, because it may name a column or a function, or be the text of an error.

use super::Definition;

/// A quotation after one of these words is a value.
const VALUE_WORDS: [&str; 29] = [
    "user",
    "username",
    "login",
    "account",
    "role",
    "customer",
    "client",
    "email",
    "mailbox",
    "address",
    "recipient",
    "sender",
    "subject",
    "title",
    "slug",
    "product",
    "order",
    "coupon",
    "entry",
    "value",
    "input",
    "string",
    "data",
    "term",
    "id",
    "token",
    "session",
    "password",
    "parsing",
];
/// So is one after a colon, if its clause starts like this.
const VALUE_CLAUSES: [&str; 3] = ["invalid input ", "invalid literal ", "could not convert "];
/// So is one after "for", if one of these words comes earlier.
const LOGIN_WORDS: [&str; 4] = ["login", "logon", "authentication", "password"];
/// After a colon, a quotation with this many spaces is a sentence.
const SENTENCE_SPACES_MIN: usize = 2;
/// The number of bytes before a quotation that are read.
const CLAUSE_BYTES_MAX: usize = 80;

/// The position of the closing quote, if the quote at `at` opens a path, a URL or a value.
pub(super) fn variable_end(text: &[u8], at: usize, definition: Definition) -> Option<usize> {
    let (before, rest) = (&text[at.saturating_sub(CLAUSE_BYTES_MAX)..at], &text[at + 1..]);
    let previous: u8 = before.last().copied().unwrap_or(b' ');
    if previous.is_ascii_alphanumeric() {
        return None;
    }

    let is_path: bool = starts_with_path(rest);
    if !is_path && (definition != Definition::Current || !introduces_value(before)) {
        return None;
    }

    // nginx does not escape a quote inside a path, nor MySQL one inside a value.
    let is_closing = |end: &usize| {
        let mut after = rest[end + 1..].iter().skip_while(|byte| b",:;.)]}".contains(byte));
        after
            .next()
            .is_none_or(|next| next.is_ascii_whitespace() || *next == text[at] || !is_path && *next == b'@')
    };
    let quoted: &[u8] = &rest[..memchr::memchr_iter(text[at], rest).find(is_closing)?];

    // The text of an error can start with a path too, as in `err="/srv is full"`.
    let has_clause: bool =
        memchr::memmem::find(quoted, b": ").is_some_and(|colon| quoted[colon + 2..].contains(&b' '));
    let spaces: usize = memchr::memchr_iter(b' ', quoted).count();
    let is_sentence: bool = if is_path {
        spaces > 0 && matches!(previous, b'=' | b':')
    } else {
        spaces >= SENTENCE_SPACES_MIN && matches!(before.trim_ascii_end(), [.., b'=' | b':'])
    };
    (!has_clause && !is_sentence).then_some(at + 1 + quoted.len())
}

fn starts_with_path(text: &[u8]) -> bool {
    let letters: usize = text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();

    match &text[letters..] {
        [b':', b'/', b'/', ..] => letters > 0,
        [b':', b'\\', ..] => letters == 1,
        [b'/', ..] | [b'.' | b'~', b'/', ..] | [b'.', b'.', b'/', ..] => letters == 0,
        _ => false,
    }
}

fn is_any(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn introduces_value(before: &[u8]) -> bool {
    let gap: usize = before.iter().rev().take_while(|byte| b" :=".contains(byte)).count();
    let (phrase, gap) = before.split_at(before.len() - gap);
    if gap.is_empty() {
        return false;
    }

    // "user name" introduces a value, but Python's "name" a variable.
    let mut words = phrase.rsplit(|byte| !byte.is_ascii_alphabetic());
    let word: &[u8] = words.find(|word| *word != b"name" && *word != b"named").unwrap_or_default();
    let clause: &[u8] = phrase.rsplit(|byte| *byte == b':').next().unwrap_or_default().trim_ascii_start();

    is_any(word, &VALUE_WORDS)
        || word.ends_with(b"ID")
        || word == b"for" && words.any(|word| is_any(word, &LOGIN_WORDS))
        || gap.contains(&b':') && VALUE_CLAUSES.iter().any(|start| clause.starts_with(start.as_bytes()))
}
