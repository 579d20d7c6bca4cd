//! Finds the request of an access log behind an unknown header. The `embedded` message of that format reads it.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::backtrack::CaptureScratch;
use super::pattern::Role;
use super::set::{EMBEDDED, Formats};
use crate::digits;

/// The names of the fields that [`places`] finds.
pub const NAMES: [&str; 5] = ["client", "method", "path", "status", "size"];
/// The most requests that [`places`] finds in one text.
const REQUESTS_MAX: usize = 16;
/// How far before a request its time and its client are looked for.
const HEADER_BYTES_MAX: usize = 1024;

/// Where `client ident user [time] "request"` may start in a text.
fn starts(text: &[u8]) -> impl Iterator<Item = usize> {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"] \""));

    FINDER.find_iter(text).filter_map(|at| {
        let header = &text[at.saturating_sub(HEADER_BYTES_MAX)..at];
        let bracket = memchr::memrchr(b'[', header)?;
        let mut words = header[..bracket].rsplit(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let client = address_before_user(&header[..bracket]).or_else(|| words.nth(2));

        text.element_offset(client.map_or(&header[bracket], |client| &client[0]))
    })
}

/// Where the first request starts. If the text itself starts with an address, a later one may be part of a user name, unless it
/// is the next word or follows the tag of a program. The request then starts with the text, and has no client.
pub(super) fn first_start(text: &[u8]) -> Option<usize> {
    let start = starts(text).next()?;
    let mut words = text[..start].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).peekable();

    let is_ambiguous = words.next().is_some_and(is_address)
        && words.peek().is_some()
        && words.all(|word| !word.ends_with(b":"));
    Some(if is_ambiguous { 0 } else { start })
}

pub(super) fn is_address(word: &[u8]) -> bool {
    digits::test(word, |word| str::from_utf8(word).is_ok_and(|word| word.parse::<IpAddr>().is_ok()))
}

/// The first address that ` - ` follows. A user name can have any number of words, but its quotes are escaped.
fn address_before_user(header: &[u8]) -> Option<&[u8]> {
    let boundary = memchr::memrchr2_iter(b'"', b'\n', header).find(|at| !header[..*at].ends_with(b"\\"));
    let header = &header[boundary.map_or(0, |at| at + 1)..];
    let hyphens = memchr::memchr_iter(b'-', header).filter(|at| header[at + 1..].starts_with(b" "));
    let mut words =
        hyphens.filter_map(|at| header[..at].strip_suffix(b" ")?.rsplit(u8::is_ascii_whitespace).next());

    words.find(|word| is_address(word))
}

/// The fields of the requests anywhere in a text, with their positions.
pub fn places(text: &[u8]) -> impl Iterator<Item = (&'static str, Range<usize>)> {
    let formats = Formats::default();
    let pattern = &formats.message(*EMBEDDED).pattern;
    let requests = starts(text).filter_map(|start| Some((start, pattern.find(&text[start..])?)));
    let mut places: Vec<(&str, Range<usize>)> = Vec::new();

    for (start, end) in requests.take(REQUESTS_MAX) {
        for (role, place) in pattern.captures(&text[start..], end, &mut CaptureScratch::default()) {
            let name = NAMES.into_iter().find(|name| matches!(role, Role::Field(own) if own == name));

            places.extend(name.map(|name| (name, start + place.start..start + place.end)));
        }
    }
    places.into_iter()
}
