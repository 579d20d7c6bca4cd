//! The fields of the common and the combined log format of web servers.

use std::ops::Range;

use crate::stage::json_scan::string_end;

/// The names of the fields.
pub const NAMES: [&str; 5] = ["client", "method", "path", "status", "size"];
/// The most requests that [`places`] finds in one text. Each can take time for all the text before it.
const REQUESTS_MAX: usize = 16;

/// The fields anywhere in a text, with their positions.
pub fn places(text: &[u8]) -> impl Iterator<Item = (&'static str, Range<usize>)> {
    let first_bracket = memchr::memchr(b'[', text).unwrap_or(text.len());
    let requests = memchr::memmem::find_iter(&text[first_bracket..], b"] \"").filter_map(move |at| {
        let quote = first_bracket + at + 2;
        let (end, _) = string_end(text, quote + 1)?;

        fields(&text[..quote], &text[quote + 1..end], &text[end + 1..])
    });

    requests.take(REQUESTS_MAX).flatten().filter_map(move |(name, value)| {
        let start = text.element_offset(value.first()?)?;
        Some((name, start..start + value.len()))
    })
}

/// Reads `client ident user [time] "request" status size`, given the request and the text around its quotes. A field
/// that the line lacks is empty.
pub(super) fn fields<'l>(
    before: &'l [u8],
    request: &'l [u8],
    after: &'l [u8],
) -> Option<[(&'static str, &'l [u8]); 5]> {
    let words = |text: &'l [u8]| text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let is_number = |word: &&[u8]| word.iter().all(u8::is_ascii_digit);
    let mut after = words(after);
    let status = after.next().filter(is_number).filter(|status| status.len() == 3)?;
    let size = after.next().filter(is_number).unwrap_or_default();
    let client = words(&before[..memchr::memrchr(b'[', before)?]).nth_back(2).unwrap_or_default();
    let mut request = words(request);
    let method = request.next().filter(|method| method.iter().all(u8::is_ascii_uppercase));
    let (method, target) = method.zip(request.next()).unwrap_or_default();
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();

    let values = [client, method, path, status, size];
    Some(std::array::from_fn(|at| (NAMES[at], values[at])))
}
