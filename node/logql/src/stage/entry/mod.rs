//! The fields of a line in any format, as the search and `| __fields__="*"` see them.

pub(crate) mod colors;
pub(crate) mod escapes;
pub(crate) mod general;
pub(crate) mod pairs;

pub(crate) use self::general::{Field, Syntax};
use self::general::{GeneralScratch, Reading};
use super::extract::Flow;
use crate::ast::{LabelFilter, MatchOp, Stage};
use crate::formats::{Event, Formats};
use crate::message;

/// The reserved label name of the stage.
pub(crate) const FIELDS_LABEL: &str = "__fields__";

/// Whether a stage is `| __fields__="*"`, which extracts the fields that a search sees.
pub fn is_fields_stage(stage: &Stage) -> bool {
    let Stage::LabelFilter(LabelFilter::Text(matcher)) = stage else { return false };
    matcher.name == FIELDS_LABEL && matcher.op == MatchOp::Equal && matcher.value == "*"
}

/// The formats that apply, and buffers kept from line to line.
#[derive(Debug, Default)]
pub(crate) struct EntryScratch {
    pub(crate) formats: Formats,
    pub(crate) event: Box<Event>,
    pub(crate) plain: PlainLine,
    /// Whether the current line has layers or inner pairs.
    pub(crate) is_recognized: bool,
    /// Whether a format changes its fields.
    has_format: bool,
    general: GeneralScratch,
    message_field: String,
}

/// The current line without color codes.
#[derive(Debug, Default)]
pub(crate) struct PlainLine {
    buffer: Vec<u8>,
    had_colors: bool,
}

impl PlainLine {
    pub(crate) fn of<'a>(&'a self, line: &'a [u8]) -> &'a [u8] {
        if self.had_colors { &self.buffer } else { line }
    }
}

impl EntryScratch {
    pub(crate) fn new(formats: &Formats) -> Self {
        EntryScratch { formats: formats.clone(), ..EntryScratch::default() }
    }

    /// Sets how the pairs and the JSON of the next lines are read.
    pub(crate) fn set_reading(&mut self, reading: Reading) {
        self.general.reading = reading;
        self.event.set_reading(reading);
    }

    /// Makes a line the current one, and returns whether a format changes its fields.
    pub(crate) fn recognize(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        let plain = colors::strip(line, &mut self.plain.buffer);

        self.plain.had_colors = plain.len() != line.len();
        self.is_recognized = self.event.recognize(&self.formats, plain, metadata);
        self.has_format = self.is_recognized && self.event.changes_fields(&self.formats);
        self.has_format
    }

    /// Whether the current line has the format of a program, and not only envelopes.
    pub(crate) fn has_program_format(&self) -> bool {
        self.has_format && self.event.is_whole()
    }

    /// Like [`scan`], for the current line.
    pub(crate) fn visit_fields(&mut self, line: &[u8], visit: &mut dyn FnMut(Field<'_>) -> Flow) -> Flow {
        if !self.has_format {
            return general::scan(self.plain.of(line), 0, &[], &mut self.general, visit);
        }

        self.event.read_fields(&self.formats);
        let mut flows = self
            .event
            .raw_fields()
            .map(|(name, value, syntax)| visit(Field::without_escapes(name, value, syntax)));
        flows.find(|flow| *flow != Flow::Continue).unwrap_or(Flow::Continue)
    }

    /// Replaces the contents of `out` with the message of a line.
    pub(crate) fn read_message(&mut self, line: &[u8], metadata: &[(&str, &str)], out: &mut String) {
        let mut value = std::mem::take(&mut self.message_field);
        let mut best: Option<usize> = None;

        scan(line, metadata, self, &mut |mut field| {
            if let Some(rank) =
                message::field_rank(field.name).filter(|rank| best.is_none_or(|best| *rank < best))
            {
                best = Some(rank);
                value.clear();
                field.write(&mut value);
            }
            if best == Some(0) { Flow::Done } else { Flow::Continue }
        });

        self.write_message(line, best.map(|_| value.as_str()), out);
        self.message_field = value;
    }

    /// The same for the current line, once its fields have been visited.
    pub(crate) fn write_message(&self, line: &[u8], field: Option<&str>, out: &mut String) {
        let event = self.is_recognized.then_some((&*self.event, &self.formats));

        message::write(self.plain.of(line), field.map(str::as_bytes), event, out);
    }
}

/// Visits the fields of a line while `visit` returns [`Flow::Continue`], and returns its last result.
pub(crate) fn scan(
    line: &[u8],
    metadata: &[(&str, &str)],
    scratch: &mut EntryScratch,
    visit: &mut dyn FnMut(Field<'_>) -> Flow,
) -> Flow {
    scratch.recognize(line, metadata);
    scratch.visit_fields(line, visit)
}
