//! The fields of a line in any format, as the search and `| __fields__="*"` see them.

pub(crate) mod colors;
pub(crate) mod escapes;
pub(crate) mod general;
pub(crate) mod inferred;
pub(crate) mod pairs;

use std::cell::LazyCell;
use std::ops::Range;

pub(crate) use self::general::{Field, Syntax};
use self::general::{GeneralScratch, Reading};
use self::inferred::{Inference, Name};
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
    pub(crate) inference: Inference,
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
    pub(crate) fn visit_fields(
        &mut self,
        line: &[u8],
        metadata: &[(&str, &str)],
        visit: &mut dyn FnMut(Field<'_>) -> Flow,
    ) -> Flow {
        if self.event.has_program_layer(&self.formats) {
            return self.visit_written_fields(line, visit);
        }

        self.inference.clear();
        let flow: Flow =
            if self.has_format { self.collect_event(visit) } else { self.collect_line(line, visit) };

        if flow == Flow::Continue { self.visit_inferred_fields(metadata, visit) } else { flow }
    }

    /// Visits the fields of a line without a format, and adds them to the inference.
    fn collect_line(&mut self, line: &[u8], visit: &mut dyn FnMut(Field<'_>) -> Flow) -> Flow {
        let line: &[u8] = self.plain.of(line);
        let target = LazyCell::new(|| request_target(&self.event));

        general::scan(line, 0, &[], &mut self.general, &mut |mut field| {
            if let Some(name) = Name::of(field.name) {
                let origin: Option<usize> = field.raw.first().and_then(|first| line.element_offset(first));
                let is_pair: bool = field.syntax != Syntax::Json;

                if !origin.is_some_and(|origin| target.contains(&origin)) {
                    self.inference.add(name, field.value(), is_pair);
                } else if name.is_inferred() {
                    return Flow::Continue;
                }
            }
            visit(field)
        })
    }

    /// Like [`Self::collect_line`], for a line with envelopes or custom formats.
    fn collect_event(&mut self, visit: &mut dyn FnMut(Field<'_>) -> Flow) -> Flow {
        self.event.read_fields(&self.formats);
        let target = LazyCell::new(|| request_target(&self.event));
        let is_in_target = |origin: Option<usize>| origin.is_some_and(|origin| target.contains(&origin));

        for ((name, value, syntax), origin) in self.event.fields_with_origins() {
            if let Some(name) = Name::of(name).filter(|name| name.is_inferred()) {
                if is_in_target(origin) {
                    continue;
                }
                self.inference.add_name(name);
            }

            let flow: Flow = visit(Field::without_escapes(name, value, syntax));
            if flow != Flow::Continue {
                return flow;
            }
        }

        for ((name, value, syntax), origin) in self.event.pairs_with_origins() {
            if let Some(name) = Name::of(name).filter(|_| !is_in_target(origin)) {
                self.inference.add_value(name, value, syntax != Syntax::Json);
            }
        }
        Flow::Continue
    }

    /// Visits the inferred fields of the current line, once its other fields have been added to the inference.
    pub(crate) fn visit_inferred_fields(
        &mut self,
        metadata: &[(&str, &str)],
        visit: &mut dyn FnMut(Field<'_>) -> Flow,
    ) -> Flow {
        if self.event.has_program_layer(&self.formats) {
            return Flow::Continue;
        }

        let fields = self.inference.finish(self.event.own_text().1, metadata);
        let mut flows = fields.map(|(name, value)| visit(Field::without_escapes(name, value, Syntax::Bare)));
        flows.find(|flow| *flow != Flow::Continue).unwrap_or(Flow::Continue)
    }

    /// Like [`Self::visit_fields`], but faster, and right only for the names that are never [inferred].
    pub(crate) fn visit_written_fields(
        &mut self,
        line: &[u8],
        visit: &mut dyn FnMut(Field<'_>) -> Flow,
    ) -> Flow {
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

        self.recognize(line, metadata);
        self.visit_written_fields(line, &mut |field| {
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

/// The place of a request's URL in the text of an event. It is empty if there is none.
fn request_target(event: &Event) -> Range<usize> {
    let (start, text) = event.own_text();

    inferred::request_target(text).map_or(0..0, |place| start + place.start..start + place.end)
}

/// Visits the fields of a line while `visit` returns [`Flow::Continue`], and returns its last result.
pub(crate) fn scan(
    line: &[u8],
    metadata: &[(&str, &str)],
    scratch: &mut EntryScratch,
    visit: &mut dyn FnMut(Field<'_>) -> Flow,
) -> Flow {
    scratch.recognize(line, metadata);
    scratch.visit_fields(line, metadata, visit)
}
