//! The message of a line: what it says, without its envelope, its time and its variable parts.
//!
//! A message depends on one line alone, so all nodes and periods agree on it. Patterns, What changed and the search term
//! `log_pattern` use this definition. Messages are stored in columns, so a change here needs a new version of the columns.

mod known;
mod template;
#[cfg(test)]
mod tests;
mod words;

pub use self::template::{ANY_WORD, Template, is_word, tokens};
use crate::formats::{Event, Formats};
use crate::stage::entry::pairs::starts_with_pair;

/// Stands for a number, an ID, a path or a name.
pub const PLACEHOLDER: &str = "<_>";
/// The maximum size of a message. A higher value tells more long lines apart, and takes more space.
pub const MESSAGE_BYTES_MAX: usize = 200;
/// The message of a request is this prefix, the status and the method.
pub const REQUEST_PREFIX: &str = "HTTP ";

/// The normalized names of the fields that say what a structured line is about, in order of preference. Patterns and rows use the
/// first one that a line has, and the web UI has a copy. [`MESSAGE_FIELDS`](crate::formats::MESSAGE_FIELDS) is another list,
/// because it tells where a shipper has put a whole line, and decides what is stored.
pub const FIELDS: [&str; 14] = [
    "msg",
    "message",
    "Message",
    "MESSAGE",
    "_message",
    "_mt",
    "_m",
    "short_message",
    "fields_message",
    "event",
    "error",
    "err",
    "body",
    "log",
];
/// Those that hold nothing but a logger's sentence.
pub const SENTENCE_FIELDS: &[&str] = FIELDS.split_at(9).0;

/// The position of a name in [`FIELDS`].
pub(crate) fn field_rank(name: &str) -> Option<usize> {
    FIELDS.iter().position(|field| *field == name)
}

/// Replaces the contents of `out` with the message of a line without color codes. The message is never empty.
///
/// `field` is the value of the field with the lowest [`field_rank`]. `event` is given if the line is recognized, and its fields
/// have been read if the formats change them.
pub(crate) fn write(line: &[u8], field: Option<&[u8]>, event: Option<(&Event, &Formats)>, out: &mut String) {
    out.clear();

    let text = event.map_or(line, |(event, _)| event.message()).trim_ascii_start();
    let field = field.filter(|field| !field.is_empty());
    let record = without_time(text);
    let is_structured = starts_with_pair(record)
        || record.strip_prefix(b"{").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\""));

    let is_known = event.is_some_and(|(event, formats)| {
        event.changes_fields(formats) && known::write(event, formats, is_structured, field, out)
    });
    if !is_known {
        match field {
            _ if !is_structured => words::push_text(text, out),
            Some(field) => words::push_text(field, out),
            None => words::push_keys(record, out),
        }
    }

    words::finish(out);
    assert!((1..=MESSAGE_BYTES_MAX).contains(&out.len()));
}

/// Skips up to two words that start with a digit, as a date and a time do.
fn without_time(text: &[u8]) -> &[u8] {
    (0..2).fold(text, |text, _| match text {
        [b'0'..=b'9', ..] => {
            text.iter().take(40).position(|byte| *byte == b' ').map_or(text, |end| &text[end + 1..])
        }
        _ => text,
    })
}
