//! Finds the request of an access log behind an unknown header. The `embedded` message of that format reads it.

use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::backtrack::CaptureScratch;
use super::pattern::Role;
use super::set::{EMBEDDED, Formats};

/// The names of the fields that [`places`] finds.
pub const NAMES: [&str; 5] = ["client", "method", "path", "status", "size"];
/// The most requests that [`places`] finds in one text.
const REQUESTS_MAX: usize = 16;
/// How far before a request its time and its client are looked for.
const HEADER_BYTES_MAX: usize = 1024;

/// Where `client ident user [time] "request"` may start in a text.
pub(super) fn starts(text: &[u8]) -> impl Iterator<Item = usize> {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"] \""));

    FINDER.find_iter(text).filter_map(|at| {
        let header = &text[at.saturating_sub(HEADER_BYTES_MAX)..at];
        let bracket = memchr::memrchr(b'[', header)?;
        let mut words = header[..bracket].rsplit(u8::is_ascii_whitespace).filter(|word| !word.is_empty());

        text.element_offset(words.nth(2).map_or(&header[bracket], |client| &client[0]))
    })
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
