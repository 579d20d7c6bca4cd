//! The output of `grapevine formats test`: counts lines by their formats, and keeps a few examples.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_logql::formats::{Event, Format, Formats, built_in};

/// Longer lines and values are cut in the output.
const TEXT_BYTES_MAX: usize = 500;
/// The maximum number of fields that are shown for an example.
const FIELDS_MAX: usize = 100;

/// How much of a line the formats recognize.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    Whole,
    /// The header or envelope has a format, but the message inside it has none.
    Envelope,
    /// The line has no format, and follows an event that can have several lines.
    Continuation,
    Nothing,
}

/// The lines with the same formats and coverage.
#[derive(Default)]
struct Group {
    lines: usize,
    examples: Vec<String>,
}

pub(super) struct Report {
    formats: Formats,
    /// The number of lines that are kept of each group that is not wholly recognized.
    limit: usize,
    line_number: usize,
    is_in_multiline_event: bool,
    groups: BTreeMap<(Coverage, String), Group>,
    event: Event,
}

impl Report {
    pub(super) fn new(formats: Formats, limit: usize) -> Self {
        Report {
            formats,
            limit,
            line_number: 0,
            is_in_multiline_event: false,
            groups: BTreeMap::new(),
            event: Event::default(),
        }
    }

    /// Counts the next line, unless it is blank.
    pub(super) fn add(&mut self, line: &str) {
        self.line_number += 1;
        if line.trim().is_empty() {
            return;
        }

        let coverage = self.read(line);
        let names: Vec<&str> = self.event.formats().iter().map(|format| format.name()).collect();
        let group = self.groups.entry((coverage, names.join(" + "))).or_default();
        group.lines += 1;

        let is_example = group.lines == 1 && !names.is_empty();
        if is_example || coverage != Coverage::Whole && group.lines <= self.limit {
            group.examples.push(format!("  line {}: {}", self.line_number, shortened(line)));
        }
        if is_example {
            group.examples.extend(values(&self.event));
        }
    }

    fn read(&mut self, line: &str) -> Coverage {
        if !self.formats.read(line.as_bytes(), &mut self.event) {
            return if self.is_in_multiline_event { Coverage::Continuation } else { Coverage::Nothing };
        }
        self.is_in_multiline_event = self.event.formats().iter().any(|format| format.is_multiline());

        // A custom format can match a whole line in which a built-in one sees only a header.
        let is_custom = |format: &Arc<Format>| !built_in().iter().any(|other| Arc::ptr_eq(other, format));
        let is_whole = self.event.formats().iter().any(is_custom) || self.event.is_whole();

        if is_whole { Coverage::Whole } else { Coverage::Envelope }
    }

    /// The rows of the output, which are not escaped yet.
    pub(super) fn rows(&self) -> Vec<String> {
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|((coverage, _), group)| (*coverage, Reverse(group.lines)));

        let mut rows: Vec<String> = Vec::new();
        for ((coverage, names), group) in groups {
            let title = match coverage {
                Coverage::Whole => names.clone(),
                Coverage::Envelope => format!("{names} (envelope only; the message has no format)"),
                Coverage::Continuation => "Not recognized, but may continue a multi-line event".to_owned(),
                Coverage::Nothing => "Not recognized".to_owned(),
            };

            rows.push(format!(
                "{title}: {} {}",
                group.lines,
                if group.lines == 1 { "line" } else { "lines" }
            ));
            rows.extend(group.examples.iter().cloned());
            rows.push(String::new());
        }

        let envelopes = self.count(Coverage::Envelope);
        let unrecognized = self.count(Coverage::Continuation) + self.count(Coverage::Nothing);
        rows.push(format!(
            "Total: {} recognized, {envelopes} with only an envelope, {unrecognized} not recognized.",
            self.count(Coverage::Whole)
        ));
        if envelopes + unrecognized > 0 {
            rows.push("JSON fields and key=value pairs can be searched without a format.".to_owned());
        }
        rows
    }

    fn count(&self, coverage: Coverage) -> usize {
        self.groups.iter().filter(|((other, _), _)| *other == coverage).map(|(_, group)| group.lines).sum()
    }
}

/// One row for the time, the level and each field of an event.
fn values(event: &Event) -> Vec<String> {
    let time = event.time().map(|time| format!("    time: {}", shortened(&String::from_utf8_lossy(time))));
    let level = event.level().map(|level| format!("    level: {level}"));
    let fields =
        event.fields().take(FIELDS_MAX).map(|(name, value)| format!("    {name} = {}", shortened(&value)));

    time.into_iter().chain(level).chain(fields).collect()
}

fn shortened(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);

    format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" })
}
