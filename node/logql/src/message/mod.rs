//! The message of a line: what it says, without its envelope, its time and its variable parts.
//!
//! A message depends on one line alone, so all nodes and periods agree on it. Patterns, What changed and the search term
//! `log_pattern` use this definition. Messages are stored in columns, so a change here needs a new version of the columns.

mod cause;
mod codes;
mod context;
mod known;
mod quotes;
mod statement;
pub(crate) mod stored;
mod template;
#[cfg(test)]
mod tests;
mod words;

pub(crate) use self::cause::cause_rank;
pub use self::cause::{CAUSE_FIELDS, cause, cause_of};
pub use self::template::{ANY_END, ANY_WORD, Template, is_word, tokens};
pub(crate) use self::words::has_word;
use crate::formats::{Event, Formats};
use crate::stage::entry::pairs::starts_with_pair;
use crate::{digits, exception};

/// Stands for a number, an ID, a path or a name.
pub const PLACEHOLDER: &str = "<_>";
/// The maximum size of a message. A higher value tells more long lines apart, and takes more space.
pub const MESSAGE_BYTES_MAX: usize = 200;
/// The message of a request is this prefix, the status and the method.
pub const REQUEST_PREFIX: &str = "HTTP ";
/// The message of a line that is only a frame, the source below a frame, or the title of a stack trace.
const FRAME: &str = "(stack trace)";
/// A message without a word continues on one of this many lines.
const CONTINUATION_LINES_MAX: usize = 4;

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

/// Whether a message is that of a line of a stack trace that says nothing about the error.
pub fn is_frame(message: &str) -> bool {
    message == FRAME
}

/// Whether a message is systemd's second report of the failure that another message of the same service states.
pub fn restates(message: &str, other: &str) -> bool {
    ["Failed to start ", "Failed to mount ", "Failed to listen on "]
        .iter()
        .any(|start| message.starts_with(start))
        && (other.contains("Failed with result '") || other.ends_with(" entered failed state."))
}

/// The rules by which a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Definition {
    Current,
    /// That of release 0.7.0, which saved searches use. It has frames, quoted values and context, and only short codes.
    WithContext,
    /// That of release 0.6.0, which saved searches use. The exception of a stack trace is no cause.
    WithoutExceptions,
    /// That of release 0.5.0, which saved searches use. It has no causes and no SQL commands, and splits quoted paths and URLs.
    WithoutCauses,
}

/// The values of a line's fields that its message is made of.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Texts<'a> {
    /// The value of the field with the lowest [`field_rank`].
    pub(crate) field: Option<&'a str>,
    /// The value of the field with the lowest [`cause_rank`] that has a [cause](cause_of).
    pub(crate) cause: Option<&'a str>,
}

/// A line without color codes, and what is known about it.
#[derive(Clone, Copy)]
pub(crate) struct Parts<'a> {
    pub(crate) line: &'a [u8],
    pub(crate) texts: Texts<'a>,
    /// It is given if the line is recognized. Its fields have been read if the formats change them.
    pub(crate) event: Option<(&'a Event, &'a Formats)>,
}

impl<'a> Parts<'a> {
    /// The line without its envelopes.
    fn text(&self) -> &'a [u8] {
        self.indented_text().trim_ascii_start()
    }

    fn indented_text(&self) -> &'a [u8] {
        self.event.map_or(self.line, |(event, _)| event.message())
    }

    /// Whether the text is only a part of a stack trace.
    fn is_frame(&self) -> bool {
        let (line, text) = (self.line.trim_ascii_end(), self.indented_text().trim_ascii_end());
        let is_in_document: bool = line.ends_with(b"}") && !text.ends_with(b"}");
        let header: &[u8] = if is_in_document { &[] } else { &line[..line.len().saturating_sub(text.len())] };
        let spaces: usize = header.len() - header.trim_ascii_end().len();

        // A header takes the spaces that follow it. After `INFO` or `WARN`, they are padding.
        let is_padded: bool = matches!(header.trim_ascii_end(), [.., b'O' | b'N']);
        exception::is_part_of_trace(text, if is_padded { 0 } else { spaces.saturating_sub(1) })
    }

    fn field(&self) -> Option<&'a [u8]> {
        self.texts.field.map(str::as_bytes).filter(|field| !field.is_empty())
    }

    /// The cause, unless the line is a sentence or its message has the cause already.
    fn cause(&self, is_structured: bool) -> Option<&'a str> {
        let cause: &str = cause_of(self.texts.cause?)?;
        let phrase: &[u8] = if is_structured { self.field().unwrap_or_default() } else { self.text() };
        let is_in_document = || self.line.trim_ascii_end().ends_with(b"}");

        ((is_structured || is_in_document()) && !is_in_first_line(cause.as_bytes(), phrase)).then_some(cause)
    }

    /// The exception of a stack trace in the text or in the message field, unless their first line has it already. In the
    /// format of a program, a stack trace is a quotation.
    pub(crate) fn exception(&self) -> Option<&'a [u8]> {
        if self.event.is_some_and(|(event, formats)| event.is_from_known_program(formats)) {
            return None;
        }

        let text: &[u8] = self.text();
        let text: &[u8] = self.field().filter(|_| is_structured(without_time(text))).unwrap_or(text);

        exception::find(text).filter(|found| !is_in_first_line(found, text))
    }

    /// The message field of a structured line as it was written, and its cause.
    pub(crate) fn sentence(&self) -> (Option<&'a str>, Option<&'a str>) {
        let is_structured: bool = is_structured(without_time(self.text()));

        (self.texts.field.filter(|field| is_structured && !field.is_empty()), self.cause(is_structured))
    }
}

fn is_in_first_line(part: &[u8], text: &[u8]) -> bool {
    let line: &[u8] = words::first_line(text);

    digits::compare(line, part);
    memchr::memmem::find(line, part).is_some()
}

fn is_structured(record: &[u8]) -> bool {
    starts_with_pair(record)
        || record.strip_prefix(b"{").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\""))
}

/// Replaces the contents of `out` with the message of a line. The message is never empty.
pub(crate) fn write(parts: Parts<'_>, definition: Definition, out: &mut String) {
    out.clear();

    let text = parts.text();
    let field = parts.field();
    let record = without_time(text);
    let is_structured = is_structured(record);

    let is_known = parts.event.is_some_and(|(event, formats)| {
        event.changes_fields(formats) && known::write(event, formats, is_structured, field, definition, out)
    });
    let sentence: Option<&[u8]> = if is_structured { field } else { Some(text) };
    let mut of_context: Option<&[u8]> = None;
    let mut phrase: &[u8] = &[];

    match sentence {
        _ if is_known => {}
        None => words::push_keys(record, out),
        Some(sentence) if definition != Definition::Current => {
            words::push_sentence(sentence, definition, out)
        }
        Some(sentence) => {
            let is_frame: bool =
                if is_structured { exception::is_part_of_trace(sentence, 0) } else { parts.is_frame() };
            if is_frame {
                return out.push_str(FRAME);
            }

            (phrase, of_context) = context::split(words::first_line(sentence));
            words::push_line(phrase, definition, out);
            if !has_word(out.as_bytes()) && of_context.is_none() && parts.cause(is_structured).is_none() {
                return write_continued(parts, sentence, out);
            }
        }
    }
    words::finish(out);

    let is_request: bool = is_known && out.starts_with(REQUEST_PREFIX);
    if let Some(cause) = of_context {
        if !is_in_first_line(phrase, cause) && !is_in_first_line(cause, phrase) {
            cause::append(b"", cause, definition, out);
        }
    } else if definition != Definition::WithoutCauses && !is_request {
        if let Some(cause) = parts.cause(is_structured) {
            cause::append(b"", cause.as_bytes(), definition, out);
        } else if definition != Definition::WithoutExceptions
            && let Some((name, rest)) = parts.exception().map(exception::split_type)
        {
            cause::append(name, rest, definition, out);
        }
    }
    assert!((1..=MESSAGE_BYTES_MAX).contains(&out.len()));
}

/// Finishes a message whose first line has no word, with the exception or else with the next line that has one.
fn write_continued(parts: Parts<'_>, sentence: &[u8], out: &mut String) {
    if let Some((name, rest)) = parts.exception().map(exception::split_type) {
        out.clear();
        cause::append(name, rest, Definition::Current, out);
        return words::finish_end(out);
    }

    let lines = sentence.trim_ascii_start().split(|byte| *byte == b'\n').skip(1);
    for line in lines.take(CONTINUATION_LINES_MAX) {
        let mut next = String::new();
        words::push_line(context::split(words::first_line(line)).0, Definition::Current, &mut next);

        if has_word(next.as_bytes()) {
            *out = next;
            break;
        }
    }
    words::finish(out);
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
