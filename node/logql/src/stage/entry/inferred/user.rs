//! Finds the user in a sentence. Only the first phrase counts, because the name itself can contain another.

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;

use super::words::{Quotes, is_among, last_word, run_length, split_end};

/// The words before `for NAME from`.
const LOGIN_WORDS: [&str; 6] = ["login", "password", "authentication", "attempt", "failed", "failure"];
/// The words after `user` that show that the name is missing or comes later.
const FILLERS: [&str; 10] = ["from", "with", "id", "name", "not", "in", "on", "at", "to", "is"];

pub(super) fn find(text: &[u8]) -> Option<&[u8]> {
    static PHRASES: LazyLock<AhoCorasick> = LazyLock::new(|| {
        AhoCorasick::new(["user", "User", " from "]).expect("a few short texts are within its limits")
    });
    let mut quotes = Quotes::default();

    for found in PHRASES.find_iter(text) {
        let (before, after) = (&text[..found.start()], &text[found.end()..]);
        let name = if text[found.start()] == b' ' { before_from(before) } else { after_user(before, after) };

        if name.is_some() {
            return name.filter(|name| !name.is_empty() && quotes.opening_at(text, found.start()).is_none());
        }
    }
    None
}

/// Reads `user "ann"`, `username: ann` or `for user ann`.
fn after_user<'a>(before: &[u8], after: &'a [u8]) -> Option<&'a [u8]> {
    if !matches!(before, [] | [.., b' ' | b'\t' | b'[' | b'(']) {
        return None;
    }

    let after: &[u8] = after.strip_prefix(b"name").unwrap_or(after);
    let (has_colon, rest) = after.strip_prefix(b":").map_or((false, after), |rest| (true, rest));
    let rest: &[u8] = rest.strip_prefix(b" ")?;

    let close: u8 = match rest.first()? {
        quote @ (b'"' | b'\'') => *quote,
        b'[' => b']',
        b'<' => b'>',
        _ if has_colon
            || is_among(last_word(before).1, &["for", "by", "as", "with", "invalid", "unknown"]) =>
        {
            return bare_name(rest, has_colon);
        }
        _ => return None,
    };
    Some(&rest[1..=memchr::memchr(close, &rest[1..])?])
}

/// A name without quotes. Unless it ends its clause, it could be a noun as in `for user sessions`.
fn bare_name(text: &[u8], has_colon: bool) -> Option<&[u8]> {
    let (name, rest) = text.split_at(run_length(text, is_name_byte));
    let next: &[u8] = rest.strip_prefix(b" ").unwrap_or(rest);
    let word: &[u8] = &next[..run_length(next, |byte| byte.is_ascii_alphabetic())];

    let is_whole: bool = word.is_empty() || name.ends_with(b".") || !has_colon && word == b"from";
    let name: &[u8] = name.strip_suffix(b".").unwrap_or(name);
    (is_whole && !is_among(name, &FILLERS)).then_some(name)
}

/// Reads `login failed for ann from`.
fn before_from(before: &[u8]) -> Option<&[u8]> {
    let (rest, name) = split_end(before, is_name_byte);

    is_among(last_word(rest.strip_suffix(b" for ")?).1, &LOGIN_WORDS)
        .then_some(name)
        .filter(|name| *name != b"user")
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_.-@+\\$".contains(&byte)
}
