//! Decides which lines of a stream continue the event before them.

use std::sync::Arc;

use grapevine_logql::formats::{Event, Format};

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
    /// Whether its first line is plain text, which only a stack trace or indented lines continue.
    is_plain: bool,
    expects_exception: bool,
    follows_prelude: bool,
    bytes: usize,
}

impl Boundaries {
    /// Classifies the next line, given its formats and its timestamp.
    pub fn classify(&mut self, line: &[u8], event: &Event, timestamp: Timestamp) -> Boundary {
        let text = line.trim_ascii_end();
        let has_time = timestamp != Timestamp::Missing;
        let is_start = has_time || !event.formats().is_empty();
        let continues = self.follows_prelude
            || self.formats.iter().any(|format| format.is_continuation(text))
            || !is_start && self.accepts(text);

        if !continues {
            event.formats().clone_into(&mut self.formats);
            // A JSON document is complete, whatever its message is.
            self.formats.retain(|_| !(text.starts_with(b"{") && text.ends_with(b"}")));
            self.is_plain = self.formats.is_empty()
                && !matches!(text.first(), None | Some(b'{'))
                && (has_time || !is_indented(text));
        }
        self.expects_exception = has_time || is_indented(text);
        self.follows_prelude = self.formats.iter().any(|format| format.is_prelude(text));

        self.bytes += 1 + line.len();
        if continues && self.bytes <= EVENT_BYTES_MAX {
            return Boundary::Continuation;
        }
        self.bytes = line.len();
        if continues { Boundary::Overflow } else { Boundary::Start }
    }

    /// Whether the event takes a line that starts no event.
    fn accepts(&self, line: &[u8]) -> bool {
        if !self.is_plain {
            return self.formats.iter().any(|format| format.is_multiline());
        }
        is_indented(line) || line.starts_with(b"Caused by: ") || self.expects_exception && is_exception(line)
    }
}

fn is_exception(line: &[u8]) -> bool {
    let name = line.split(|byte| *byte == b':').next().unwrap_or(line);
    let is_class = !name.contains(&b' ') && (name.ends_with(b"Exception") || name.ends_with(b"Error"));

    is_class || line.starts_with(b"Traceback (")
}
