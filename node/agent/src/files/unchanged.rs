//! Marks the lines after the position of an edited file that were sent from the earlier one.
//!
//! They are read like any others, and left out only if they still have their checksum, because the file may be edited again.

use grapevine_pipeline::limits::LINE_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::limits::READ_BYTES;

/// The number of spans of a file, which are saved at each checkpoint. The lines after them are sent again.
const SPANS_MAX: usize = 4096;

/// Consecutive lines, which one read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    offset: u64,
    length: usize,
    checksum: u32,
}

impl Span {
    fn of(offset: u64, text: &[u8]) -> Span {
        Span { offset, length: text.len(), checksum: crc32c::crc32c(text) }
    }

    pub(super) fn end(&self) -> u64 {
        self.offset.saturating_add(self.length as u64)
    }
}

/// Collects spans, of which the last may turn out to be new lines.
#[derive(Default)]
pub(super) struct Unchanged {
    spans: Vec<Span>,
    /// The number of spans at the last confirmation, and the last of them as it was then.
    confirmed: (usize, Option<Span>),
}

impl Unchanged {
    pub(super) fn add(&mut self, offset: u64, line: &[u8]) {
        if let Some(last) = self.spans.last_mut()
            && last.end() == offset
            && last.length + line.len() <= READ_BYTES
        {
            last.length += line.len();
            last.checksum = crc32c::crc32c_append(last.checksum, line);
        } else if self.spans.len() < SPANS_MAX {
            self.spans.push(Span::of(offset, line));
        }
    }

    pub(super) fn confirm(&mut self) {
        self.confirmed = (self.spans.len(), self.spans.last().copied());
    }

    pub(super) fn into_confirmed(mut self) -> Vec<Span> {
        let (count, last) = self.confirmed;

        self.spans.truncate(count.saturating_sub(1));
        self.spans.extend(last);
        self.spans
    }
}

fn next_span(spans: &[Span], offset: u64) -> Option<&Span> {
    spans.get(spans.partition_point(|span| span.offset < offset))
}

/// The number of bytes to read at an offset, so that the read is either one span or has no part of any.
pub(super) fn read_length(spans: &[Span], offset: u64) -> usize {
    match next_span(spans, offset) {
        Some(span) if span.offset == offset => span.length.clamp(1, LINE_BYTES_MAX),
        Some(span) => span.offset.abs_diff(offset).min(READ_BYTES as u64) as usize,
        None => READ_BYTES,
    }
}

/// Whether the text at an offset is one of the spans.
pub(super) fn contains(spans: &[Span], offset: u64, text: &[u8]) -> bool {
    next_span(spans, offset).is_some_and(|span| span.offset == offset && *span == Span::of(offset, text))
}
