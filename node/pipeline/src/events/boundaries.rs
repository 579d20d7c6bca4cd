//! Decides which lines of a stream continue the event before them.

use std::sync::{Arc, LazyLock};

use grapevine_logql::formats::{Event, Format};
use regex::bytes::Regex;

use super::evidence::{Evidence, compile, is_exception_group};
use crate::timestamp::{Timestamp, is_indented};

/// Maximum size of a joined event. It holds a stack trace of a thousand frames, and is half of what servers accept by default.
const EVENT_BYTES_MAX: usize = 128 << 10;

/// How a line relates to the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    Start,
    Continuation,
    /// The line continues an event that is full, and starts another entry.
    Overflow,
}

/// The state of one stream's current event.
#[derive(Debug, Default)]
pub struct Boundaries {
    /// The formats of its first line.
    formats: Vec<Arc<Format>>,
    /// Whether its first line could be from any program, so that a line continues it only on evidence.
    is_general: bool,
    evidence: Evidence,
    follows_prelude: bool,
    /// Whether the last line was free text in an event of a known format, such as SQL, which can look like anything.
    is_in_free_text: bool,
    bytes: usize,
}

impl Boundaries {
    /// Classifies the next line, given its formats and its timestamp.
    pub fn classify(&mut self, line: &[u8], event: &Event, timestamp: Timestamp) -> Boundary {
        let text = line.trim_ascii_end();
        let has_header = timestamp != Timestamp::Missing || !event.formats().is_empty();
        let is_certain = self.follows_prelude
            || self.formats.iter().any(|format| format.is_continuation(text))
                && !(self.is_general && self.evidence.rejects(text))
            || self.is_general && timestamp == Timestamp::Missing && self.evidence.expects(text);
        let continues =
            is_certain || !has_header && self.accepts(text) && (self.is_in_free_text || !is_record(text));

        self.is_in_free_text = continues && !is_certain && !self.is_general;

        if continues {
            self.evidence.add(text);
        } else {
            self.start(text, event, has_header);
        }
        self.follows_prelude = self.formats.iter().any(|format| format.is_prelude(text));

        self.bytes += 1 + line.len();
        if continues && self.bytes <= EVENT_BYTES_MAX {
            return Boundary::Continuation;
        }
        self.bytes = line.len();
        if continues { Boundary::Overflow } else { Boundary::Start }
    }

    fn start(&mut self, line: &[u8], event: &Event, has_header: bool) {
        event.formats().clone_into(&mut self.formats);
        // A JSON document is complete, whatever its message is.
        self.formats.retain(|_| !is_json_object(line));

        let is_plain = self.formats.is_empty()
            && (line == b"{" || !matches!(line.first(), None | Some(b'{')))
            && (has_header || !is_indented(line) || is_exception_group(line));
        self.is_general = is_plain || self.formats.iter().any(|format| format.takes_stack_traces());
        if self.is_general {
            self.evidence.start(line, has_header);
        }
    }

    /// Whether the event takes a line without a header.
    fn accepts(&self, line: &[u8]) -> bool {
        self.formats.iter().any(|format| format.is_multiline() && !format.takes_stack_traces())
            || self.is_general && self.evidence.accepts(line)
    }
}

fn is_json_object(line: &[u8]) -> bool {
    line.starts_with(b"{") && line.ends_with(b"}")
}

/// Whether a line is an event in JSON or logfmt that states its level.
fn is_record(line: &[u8]) -> bool {
    static JSON: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"(?i)"(?:[\w.]*level(?:name)?|lvl|severity\w*|@l)" *:"#));
    static LOGFMT: LazyLock<Regex> = LazyLock::new(|| {
        compile(r#"(?i)^(?:[\w.-]+=(?:"(?:[^"\\]|\\.)*"|\S*) +)*(?:level|lvl|severity)=\S"#)
    });

    if is_json_object(line) { JSON.is_match(line) } else { LOGFMT.is_match(line) }
}

#[cfg(test)]
mod tests;
