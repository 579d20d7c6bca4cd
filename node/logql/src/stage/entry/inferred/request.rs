//! Finds a request in a sentence: a method, a path beside it, and a status before or after them.

use super::words::{Quotes, is_among, run_length, split_end};
use crate::digits;

/// Each has a `T` or a `D` after its first letter.
const METHODS: [&str; 8] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "PROPFIND"];
/// The words that can be before a status. After another word, a number is something else, as in `took 500`.
const STATUS_WORDS: [&str; 9] =
    ["status", "code", "response", "responded", "returned", "completed", "failed", "with", "error"];
/// The units that do not end with `s`, as `ms` and `rows` do.
const UNITS: [&str; 7] = ["b", "kb", "mb", "kib", "mib", "sec", "msec"];
/// The punctuation around a word.
const PUNCTUATION: &[u8] = b"\"'()[]<>,;:.";

pub(super) struct Request<'a> {
    pub(super) method: &'a [u8],
    /// A path with its query, or a URL.
    pub(super) target: &'a [u8],
    pub(super) status: Option<&'a [u8]>,
}

pub(super) fn is_method(word: &[u8]) -> bool {
    METHODS.iter().any(|method| method.as_bytes() == word)
}

pub(super) fn is_target(word: &[u8]) -> bool {
    word.starts_with(b"/") || word.starts_with(b"http://") || word.starts_with(b"https://")
}

/// Whether a word is a status that servers send.
pub(super) fn is_status(word: &[u8]) -> bool {
    is_code(word)
        && digits::test(word, |word| {
            let code: u32 = word.iter().fold(0, |code, digit| 10 * code + u32::from(digit - b'0'));

            matches!(code, 100..=103 | 200..=208 | 300..=308 | 400..=431 | 444 | 451 | 499..=511 | 520..=530 | 599)
        })
}

fn is_code(word: &[u8]) -> bool {
    word.len() == 3 && word.iter().all(u8::is_ascii_digit)
}

/// The path of a target, without a host and a query.
pub(super) fn path(target: &[u8]) -> Option<&[u8]> {
    let target: &[u8] = &target[..memchr::memchr(b'?', target).unwrap_or(target.len())];
    let start: usize = if target.starts_with(b"/") { 0 } else { memchr::memchr_iter(b'/', target).nth(2)? };

    Some(&target[start..])
}

/// Reads the request of the first method. A later one may be a part of a visitor's text.
pub(super) fn find(text: &[u8]) -> Option<Request<'_>> {
    let (start, method) = first_method(text)?;
    let (before, after) = (&text[..start], &text[start + method.len()..]);

    let mut quotes = Quotes::default();
    if quotes.opening_at(text, start).is_some_and(|at| at + 1 != start) {
        return None;
    }

    // A host can be between the method and the path.
    let mut next = words(after).map(without_quotes).filter(|word| !word.is_empty());
    let target: &[u8] = match next.next() {
        Some(word) if is_target(word) => word,
        Some(host) if host.contains(&b'.') => next.next().filter(|word| is_target(word))?,
        _ => words(before).next_back().map(without_quotes).filter(|word| is_target(word))?,
    };

    let end: usize = (text.element_offset(&target[0])? + target.len()).max(start + method.len());
    let status = status_in_column(before)
        .or_else(|| status_after(text, end, quotes))
        .or_else(|| status_before(before));
    Some(Request { method, target, status })
}

fn first_method(text: &[u8]) -> Option<(usize, &[u8])> {
    let is_separator = |byte: &u8| b" \t|\"'[](),:".contains(byte);
    let is_upper = |byte: u8| byte.is_ascii_uppercase();
    let mut end: usize = 0;

    memchr::memchr2_iter(b'T', b'D', text).find_map(|at| {
        if at < end || !text[..at].last().is_some_and(u8::is_ascii_uppercase) {
            return None;
        }

        let start: usize = split_end(&text[..at], is_upper).0.len();
        end = at + run_length(&text[at..], is_upper);
        let is_word: bool =
            text[..start].last().is_none_or(is_separator) && text.get(end).is_none_or(is_separator);

        (is_word && is_method(&text[start..end])).then(|| (start, &text[start..end]))
    })
}

fn words(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.split(|byte| byte.is_ascii_whitespace()).filter(|word| !word.is_empty())
}

/// A target without what encloses it. Bars separate columns only in a word that starts with one.
fn without_quotes(word: &[u8]) -> &[u8] {
    let word: &[u8] =
        word.strip_prefix(b"|").map_or(word, |rest| &rest[..run_length(rest, |byte| byte != b'|')]);
    let word: &[u8] = &word[run_length(word, |byte| b"\"'[]():,".contains(&byte))..];

    split_end(word, |byte| b"\"'],:".contains(&byte)).0
}

fn bare(word: &[u8]) -> &[u8] {
    let is_punctuation = |byte: u8| PUNCTUATION.contains(&byte);

    split_end(&word[run_length(word, is_punctuation)..], is_punctuation).0
}

/// A status between two bars, as Gin writes it.
fn status_in_column(before: &[u8]) -> Option<&[u8]> {
    before.split(|byte| *byte == b'|').skip(1).map(<[u8]>::trim_ascii).find(|column| is_status(column))
}

/// The first number of three digits after the request that is neither a quantity nor in quotes.
fn status_after(text: &[u8], start: usize, mut quotes: Quotes) -> Option<&[u8]> {
    let mut rest = words(&text[start..]).flat_map(|word| word.split(|byte| *byte == b'|')).peekable();
    let mut previous: &[u8] = b"";

    while let Some(word) = rest.next() {
        let code: &[u8] = bare(word);
        let before: &[u8] = std::mem::replace(&mut previous, word);
        if !is_code(code) {
            continue;
        }

        let is_quoted: bool = quotes.opening_at(text, text.element_offset(&code[0])?).is_some();
        let is_introduced: bool = !is_word(bare(before)) || is_among(bare(before), &STATUS_WORDS);
        let has_unit: bool = word.ends_with(code) && rest.peek().is_some_and(|next| is_unit(bare(next)));

        // Python's HTTP clients quote the status line.
        if (!is_quoted || before.starts_with(b"\"HTTP/")) && is_introduced && !has_unit {
            return is_status(code).then_some(code);
        }
    }
    None
}

/// A status directly before the request, unless it is one of several numbers or follows a word such as `pid`.
fn status_before(before: &[u8]) -> Option<&[u8]> {
    let mut rest = words(before).rev().map(bare).filter(|word| !word.is_empty() && !is_target(word));
    let (code, previous) = (rest.next()?, rest.next().unwrap_or_default());
    let is_number: bool = !previous.is_empty() && previous.iter().all(u8::is_ascii_digit);

    (!is_number && (!is_word(previous) || is_among(previous, &STATUS_WORDS)) && is_status(code))
        .then_some(code)
}

/// Whether a text is a word of a sentence, unlike a level or a protocol in capitals.
fn is_word(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_alphabetic) && text.last().is_some_and(u8::is_ascii_lowercase)
}

fn is_unit(word: &[u8]) -> bool {
    let is_plural: bool =
        word.ends_with(b"s") && word.iter().all(|byte| byte.is_ascii_lowercase() || !byte.is_ascii());

    is_plural || is_among(word, &UNITS)
}
