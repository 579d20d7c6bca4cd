//! Finds the quoted strings of a text, so that a match covers a whole value and nothing after it.

use std::ops::Range;

/// The position of the quote that closes the one at `open`.
pub(super) fn closing(text: &[u8], open: usize) -> Option<usize> {
    let (quote, mut at) = (text[open], open + 1);
    loop {
        at += memchr::memchr2(quote, b'\\', text.get(at..)?)?;
        if text[at] == quote {
            return Some(at);
        }
        at += 2;
    }
}

/// The strings in double quotes, including their quotes.
pub(super) fn strings(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at: usize = 0;
    std::iter::from_fn(move || {
        let open = at + memchr::memchr(b'"', &text[at..])?;
        at = closing(text, open)? + 1;
        Some(open..at)
    })
}

/// Ends a match with the quoted value in which it starts, and extends one that stops within a value that it starts.
pub(super) fn fit(text: &[u8], strings: &[Range<usize>], found: Range<usize>) -> Range<usize> {
    let around = strings.get(strings.partition_point(|string| string.end <= found.start));
    let is_value =
        |string: &&Range<usize>| text.get(string.end).is_none_or(|next| b",;}]) \t\r\n".contains(next));
    let Some(string) =
        around.filter(|string| string.start <= found.start && found.start + 1 < string.end).filter(is_value)
    else {
        return found;
    };
    let stops_at_escape = text[..found.end].ends_with(b"\\") && text.get(found.end) == Some(&b'"');
    match !found.is_empty() && (found.start == string.start || stops_at_escape) {
        true => found.start..string.end,
        false => found.start..found.end.min(string.end),
    }
}
