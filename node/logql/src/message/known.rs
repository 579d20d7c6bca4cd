//! The message of a line whose format is known.

use std::ops::Range;

use super::{Definition, FRAME, REQUEST_PREFIX, statement, words};
use crate::formats::{Event, Formats};
use crate::{digits, exception};

/// The maximum number of captures that become placeholders.
const NAMES_MAX: usize = 16;
/// A time that starts within this many bytes is part of a header.
const HEADER_START_MAX: usize = 16;
const METHODS: [&str; 9] =
    ["GET", "POST", "HEAD", "PUT", "DELETE", "PATCH", "OPTIONS", "CONNECT", "PROPFIND"];

/// The fields that say what has happened. A missing one is empty.
#[derive(Default)]
struct Meaning<'a> {
    format: &'a [u8],
    action: &'a [u8],
    outcome: &'a [u8],
    status: &'a [u8],
    method: &'a [u8],
    protocol: &'a [u8],
    destination: &'a [u8],
    event_id: &'a [u8],
    event: &'a [u8],
    reason: &'a [u8],
}

impl<'a> Meaning<'a> {
    fn of(event: &'a Event) -> Self {
        let mut meaning = Meaning::default();

        for (name, value, _) in event.raw_fields() {
            let slot = match name {
                "log_format" => &mut meaning.format,
                "action" => &mut meaning.action,
                "outcome" => &mut meaning.outcome,
                "status" => &mut meaning.status,
                "method" => &mut meaning.method,
                "protocol" => &mut meaning.protocol,
                "dest_ip" => &mut meaning.destination,
                "event_id" => &mut meaning.event_id,
                "event" | "type" | "signature" => &mut meaning.event,
                "reason" => &mut meaning.reason,
                _ => continue,
            };
            if slot.is_empty() {
                *slot = value;
            }
        }
        meaning
    }
}

/// Writes the message, unless the formats know only the line's envelopes. Returns whether it did.
pub(super) fn write(
    event: &Event,
    formats: &Formats,
    is_structured: bool,
    field: Option<&[u8]>,
    definition: Definition,
    out: &mut String,
) -> bool {
    let meaning = Meaning::of(event);

    if meaning.action == b"request"
        && !meaning.format.is_empty()
        && let Some(status) = code(meaning.status)
    {
        let method = METHODS.into_iter().find(|method| method.as_bytes() == meaning.method);
        out.extend([REQUEST_PREFIX, status, " ", method.unwrap_or(super::PLACEHOLDER)]);
        return true;
    }
    if !event.is_from_known_program(formats) {
        return false;
    }

    // The prefix of PostgreSQL can start with a pair too.
    let is_structured = is_structured && meaning.format != b"postgresql";
    let is_packet = matches!(meaning.format, b"netfilter" | b"filterlog")
        || matches!(meaning.action, b"block" | b"allow") && !meaning.destination.is_empty();
    if is_packet || is_structured || matches!(meaning.format, b"windows" | b"cef") {
        digits::compare(field.unwrap_or_default(), meaning.event);
        write_fields(
            &meaning,
            field.filter(|field| is_structured && *field != meaning.event),
            definition,
            out,
        );
    } else {
        write_sentence(event, meaning.format, definition, out);
    }
    true
}

fn code(value: &[u8]) -> Option<&str> {
    str::from_utf8(value)
        .ok()
        .filter(|_| (1..=6).contains(&value.len()) && value.iter().all(u8::is_ascii_digit))
        .inspect(|_| digits::read(value))
}

fn write_fields(meaning: &Meaning<'_>, field: Option<&[u8]>, definition: Definition, out: &mut String) {
    let Meaning { format, event_id, event, action, outcome, protocol, reason, .. } = *meaning;

    words::push_text(&format[..format.len().min(64)], out);
    if let Some(id) = code(event_id) {
        out.extend([" ", id]);
    }

    for value in [event, action, outcome, protocol, reason, field.unwrap_or_default()] {
        words::push_text(b" ", out);
        words::push_sentence(value, definition, out);
    }
}

/// Writes the text after the program's own header, with placeholders for the captured names.
fn write_sentence(event: &Event, format: &[u8], definition: Definition, out: &mut String) {
    let mut text = without_request(words::first_line(event.message()), format);
    let is_apache: bool = format == b"apache-error" && definition == Definition::Current;
    if is_apache {
        if exception::is_part_of_trace(text, 0) && !event.message().trim_ascii().contains(&b'\n') {
            return out.push_str(FRAME);
        }

        // Apache escapes the line breaks in what PHP reports.
        let trace = memchr::memchr_iter(b'\\', text).find(|at| text[*at..].starts_with(br"\nStack trace:"));
        text = &text[..trace.unwrap_or(text.len())];
    }

    let mut names = [(0, 0); NAMES_MAX];
    let mut count = 0;
    let mut time_end = None;
    let mut level_end = 0;
    let mut statement_start: Option<usize> = None;
    let mut code: Option<Range<usize>> = None;

    for (name, place) in event.message_captures().filter(|(_, place)| place.start <= text.len()) {
        if name == "statement" && format == b"postgresql" && definition != Definition::WithoutCauses {
            statement_start = Some(place.start);
        }

        let end = place.end.min(text.len());
        match name {
            "time" if place.start <= HEADER_START_MAX => time_end = Some(end),
            "level" => level_end = end,
            "code" if is_apache => code = Some(place.start..end),
            _ if is_name(name) && count < NAMES_MAX => {
                names[count] = (place.start, end);
                count += 1;
            }
            _ => {}
        }
    }
    names[..count].sort_unstable();

    let mut at = time_end.map_or(0, |end| end.max(level_end));
    if is_apache && let Some(end) = process_end(text, level_end) {
        at = end;

        // The reason that the operating system gives comes before the client and the code.
        if let Some(code) = code.filter(|code| code.start >= at) {
            let reason: &[u8] = &text[at..code.start];
            let reason: &[u8] = &reason[..memchr::memchr(b'[', reason).unwrap_or(reason.len())];

            digits::read(&text[code.clone()]);
            words::push_sentence(reason, definition, out);
            if words::has_room(out, code.len()) {
                out.extend(text[code.clone()].iter().map(|byte| char::from(*byte)));
            }
            at = code.end;
        }
    } else if at > 0 {
        words::push_placeholder(out);
    }

    for &(start, end) in &names[..count] {
        if end >= at {
            words::push_sentence(&text[at..start.max(at)], definition, out);
            if statement_start == Some(start) && out.ends_with(": ") {
                statement::push_command(&event.message()[start..], out);
            }
            words::push_placeholder(out);
            at = end;
        }
    }
    words::push_sentence(&text[at..], definition, out);
}

/// The end of `[pid 71] [client 192.0.2.7:4100]`, which follows the level in Apache 2.4.
fn process_end(text: &[u8], level_end: usize) -> Option<usize> {
    let skip = |at: usize, start: &[u8]| {
        let rest: &[u8] = text.get(at..)?.strip_prefix(start)?;
        let length: usize = rest.iter().position(|byte| *byte == b' ').unwrap_or(rest.len());
        Some(at + start.len() + length)
    };
    let pid: usize = skip(level_end, b"] [pid ")?;
    let end: usize = if text[..pid].ends_with(b"]") { pid } else { skip(pid, b" ")? };

    skip(end, b" [client ").or_else(|| skip(end, b" [remote ")).or(Some(end))
}

/// Web servers append the request to an error, with optional parts that would multiply the messages.
fn without_request<'a>(text: &'a [u8], format: &[u8]) -> &'a [u8] {
    let start: &[u8] = match format {
        b"nginx-error" => b", client: ",
        b"apache-error" => b", referer",
        _ => return text,
    };

    &text[..memchr::memchr_iter(b',', text).find(|at| text[*at..].starts_with(start)).unwrap_or(text.len())]
}

/// Whether a capture says who or what was involved, rather than what has happened.
fn is_name(capture: &str) -> bool {
    let last_word = capture.rsplit('_').next().unwrap_or(capture);

    matches!(last_word, "user" | "caller" | "group" | "mailbox" | "from" | "to" | "sender" | "name")
        || matches!(last_word, "ip" | "client" | "host" | "rhost" | "hostname" | "helo" | "domain" | "mac")
        || matches!(last_word, "path" | "url" | "referer" | "agent" | "content" | "database" | "statement")
        || matches!(capture, "query" | "session" | "fingerprint" | "queue_id" | "message_id")
}
