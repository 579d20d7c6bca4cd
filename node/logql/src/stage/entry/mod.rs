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
use crate::message::{self, Definition, Parts, Texts};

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
    message_fields: MessageFields,
}

/// The best fields of the current line for its message and its cause, each with its rank.
#[derive(Debug, Default)]
struct MessageFields {
    field: (Option<usize>, String),
    cause: (Option<usize>, String),
    /// One bit for each rank of a cause that the line has had. Only the first value of a name counts.
    seen_causes: u32,
}

const _: () = assert!(message::CAUSE_FIELDS.len() <= u32::BITS as usize);

impl MessageFields {
    fn add(&mut self, mut field: Field<'_>) {
        let is_better = |rank: usize, best: Option<usize>| best.is_none_or(|best| rank < best);

        if let Some(rank) = message::field_rank(field.name).filter(|rank| is_better(*rank, self.field.0)) {
            self.field.0 = Some(rank);
            self.field.1.clear();
            field.write(&mut self.field.1);
        }

        let Some(rank) = message::cause_rank(field.name) else { return };
        let is_first: bool = self.seen_causes & (1 << rank) == 0;
        self.seen_causes |= 1 << rank;

        let value = String::from_utf8_lossy(field.value());
        if is_first && is_better(rank, self.cause.0) && message::cause_of(&value).is_some() {
            self.cause.0 = Some(rank);
            self.cause.1.clear();
            self.cause.1.push_str(&value);
        }
    }

    fn texts(&self) -> Texts<'_> {
        let [field, cause] = [&self.field, &self.cause].map(|(rank, text)| rank.map(|_| text.as_str()));

        Texts { field, cause }
    }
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
        message::write(self.read_parts(line, metadata, Definition::Current), Definition::Current, out);
    }

    /// Makes a line the current one, and returns what its message is made of.
    pub(crate) fn read_parts<'a>(
        &'a mut self,
        line: &'a [u8],
        metadata: &[(&str, &str)],
        definition: Definition,
    ) -> Parts<'a> {
        let mut best: MessageFields = std::mem::take(&mut self.message_fields);
        best.field.0 = None;
        best.cause.0 = None;
        best.seen_causes = 0;

        scan(line, metadata, self, &mut |field| {
            if message::stored::reads_field(definition, field.name) {
                best.add(field);
            }
            Flow::Continue
        });

        self.message_fields = best;
        self.parts(line, self.message_fields.texts())
    }

    /// Like [`Self::read_message`] for the current line, once its fields have been visited.
    pub(crate) fn write_message(&self, line: &[u8], texts: Texts<'_>, out: &mut String) {
        message::write(self.parts(line, texts), Definition::Current, out);
    }

    fn parts<'a>(&'a self, line: &'a [u8], texts: Texts<'a>) -> Parts<'a> {
        let event = self.is_recognized.then_some((&*self.event, &self.formats));

        Parts { line: self.plain.of(line), texts, event }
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
