//! Reads the values of columns from a line and its structured metadata.

use std::fmt::Write;
use std::sync::Arc;

use memchr::memmem::Finder;

use super::plan::Source;
use crate::formats::Formats;
use crate::labels::{ERROR_LABEL, LabelSet};
use crate::level::LevelSources;
use crate::pipeline::Pipeline;
use crate::search::level::LevelReader;
use crate::search::{FoldedLine, applies, column, fold};
use crate::stage::entry::{self, Field};
use crate::stage::extract::Flow;
use crate::stage::fields::{FieldParser, FieldScratch, FieldSink};
use crate::stage::named::NamedParser;

/// A line with more metadata, more fields or more bytes may reach the limits of a label set, which columns do not model.
pub(super) const LABELS_MAX: usize = 2048;
pub(super) const LINE_BYTES_MAX: usize = 1 << 20;

/// The result of reading one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extracted {
    /// The values are available.
    Values,
    /// A column depends on the text, which was not given.
    NeedsText,
    /// The values would not determine what a pipeline does with this line, so its block must have no columns.
    Irregular,
}

#[derive(Debug)]
struct Slot {
    source: Source,
    /// For a search field, finds its name in the text.
    name: Option<Box<Finder<'static>>>,
    value: String,
    is_set: bool,
}

impl Slot {
    fn set(&mut self, write: impl FnOnce(&mut String)) {
        self.value.clear();
        write(&mut self.value);
        self.is_set = true;
    }
}

/// Extracts the values of some columns, line by line.
#[derive(Debug)]
pub struct Extractor<'p> {
    slots: Vec<Slot>,
    parsers: Vec<FieldParser>,
    levels: Option<Arc<LevelSources>>,
    formats: Formats,
    scratch: FieldScratch,
    level_buffer: Vec<u8>,
    named: Vec<(&'p NamedParser, LabelSet)>,
    search_levels: LevelReader,
    folded: FoldedLine,
}

impl<'p> Extractor<'p> {
    pub(super) fn new(
        sources: impl Iterator<Item = &'p Source>,
        levels: Option<Arc<LevelSources>>,
        pipeline: &'p Pipeline,
        formats: &Formats,
    ) -> Self {
        let mut extractor = Extractor {
            slots: Vec::new(),
            parsers: Vec::new(),
            search_levels: LevelReader::new(levels.as_deref()),
            levels,
            formats: formats.clone(),
            scratch: FieldScratch::new(formats),
            level_buffer: Vec::new(),
            named: pipeline.named_parsers().map(|named| (named, named.probe())).collect(),
            folded: FoldedLine::default(),
        };
        sources.for_each(|source| extractor.add(source.clone()));
        extractor
    }

    fn add(&mut self, source: Source) {
        let mut name = None;
        match &source {
            _ if self.slots.iter().any(|slot| slot.source == source) => return,
            Source::Field(parser, _) | Source::Errors(parser) if !self.parsers.contains(parser) => {
                self.parsers.push(*parser)
            }
            Source::Search(field) => name = Some(Box::new(column::name_finder(&field.to_ascii_lowercase()))),
            _ => {}
        }
        self.slots.push(Slot { source, name, value: String::new(), is_set: false });
    }

    /// Appends the columns of another extractor for the same stream, so that one pass reads both.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        other.slots.into_iter().for_each(|slot| self.add(slot.source));
        self.named.extend(other.named);
        self
    }

    /// The name of each column, in the order of [`Self::values`].
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.slots.iter().map(|slot| slot.source.name(self.levels.as_deref(), &self.formats))
    }

    /// Whether any of its columns can depend on the text of a line.
    pub fn may_need_text(&self) -> bool {
        self.slots.iter().any(|slot| !matches!(slot.source, Source::Metadata(_)))
    }

    /// Whether [similar rows](super::CommonColumns::similar_row) have the same values.
    pub fn is_same_for_similar_rows(&self) -> bool {
        self.slots.iter().all(|slot| slot.source == Source::Level)
    }

    /// Reads a line. Without its text, only columns that come from metadata can be read.
    pub fn read(&mut self, line: Option<&[u8]>, metadata: &[(&str, &str)]) -> Extracted {
        if metadata.len() > LABELS_MAX || metadata.iter().any(|(name, _)| *name == ERROR_LABEL) {
            return Extracted::Irregular;
        }
        for slot in &mut self.slots {
            slot.is_set = false;
            let value = match (&slot.source, &self.levels, line) {
                (Source::Metadata(name), ..) => {
                    metadata.iter().rfind(|(other, _)| other == name).map(|(_, value)| *value)
                }
                (Source::Level, Some(levels), Some(line)) => {
                    Some(levels.detect(&[], metadata, line, &mut self.level_buffer))
                }
                (Source::Level, Some(levels), None) => match levels.of_metadata(&[], metadata) {
                    None => return Extracted::NeedsText,
                    level => level,
                },
                (_, _, None) => return Extracted::NeedsText,
                (Source::SearchLevel, _, Some(line)) => {
                    slot.set(|text| {
                        self.search_levels.of_entry(&mut self.scratch.entry, line, metadata).encode(text)
                    });
                    None
                }
                (Source::Message, _, Some(line)) => {
                    slot.set(|text| self.scratch.entry.read_message(line, metadata, text));
                    None
                }
                (Source::Length, _, Some(line)) => {
                    slot.set(|text| write!(text, "{}", line.len()).expect("a String takes any text"));
                    None
                }
                _ => None,
            };
            value.into_iter().for_each(|value| slot.set(|text| text.push_str(value)));
        }
        let line = line.unwrap_or_default();
        self.read_named(line);
        if self.slots.iter().any(|slot| slot.name.is_some()) {
            self.read_search_fields(line, metadata);
        }
        let is_regular =
            |parser: &FieldParser| collect(*parser, line, metadata, &mut self.slots, &mut self.scratch);
        if self.parsers.iter().all(is_regular) { Extracted::Values } else { Extracted::Irregular }
    }

    fn read_named(&mut self, line: &[u8]) {
        for (named, probe) in &mut self.named {
            let Some(id) = named.id.filter(|id| self.parsers.contains(id)) else { continue };
            let status = named.read(line, probe, &mut self.scratch, |label, value| {
                let is_own = |slot: &&mut Slot| match &slot.source {
                    Source::Field(of, name) => *of == id && name == label,
                    _ => false,
                };
                self.slots.iter_mut().filter(is_own).for_each(|slot| slot.set(|text| text.push_str(value)));
            });
            if let Some((slot, status)) =
                self.slots.iter_mut().find(|slot| slot.source == Source::Errors(id)).zip(status)
            {
                slot.set(|text| text.push_str(status));
            }
        }
    }

    fn read_search_fields(&mut self, line: &[u8], metadata: &[(&str, &str)]) {
        let mut add = |is_tested_by: &dyn Fn(&str) -> bool, write: &mut dyn FnMut(&mut String)| {
            for slot in self
                .slots
                .iter_mut()
                .filter(|slot| matches!(&slot.source, Source::Search(term) if is_tested_by(term)))
            {
                column::push_value(&mut slot.value, std::mem::replace(&mut slot.is_set, true), &mut *write);
            }
            Flow::Continue
        };
        for (name, value) in metadata {
            add(&|term| applies(term, name), &mut |out| out.push_str(value));
        }
        entry::scan(line, metadata, &mut self.scratch.entry, &mut |mut field| {
            let Field { name, syntax, .. } = field;
            add(&|term| syntax.is_tested_by(term, name), &mut |out| field.write(out))
        });
        self.folded.reset();
        for slot in self.slots.iter_mut().filter(|slot| !slot.is_set) {
            let Some(name) = &slot.name else { continue };
            slot.value.clear();
            column::push_operators(&mut slot.value, name, self.folded.of(line));
            for (_, value) in metadata {
                column::push_operators(&mut slot.value, name, fold(value.as_bytes(), &mut self.level_buffer));
            }
            slot.is_set = !slot.value.is_empty();
        }
    }

    /// The value of each column for the line that was read last.
    pub fn values(&self) -> impl Iterator<Item = Option<&str>> {
        self.slots.iter().map(|slot| slot.is_set.then_some(slot.value.as_str()))
    }
}

/// Fills the slots of one parser. Returns false if the line is irregular.
fn collect(
    parser: FieldParser,
    line: &[u8],
    metadata: &[(&str, &str)],
    slots: &mut [Slot],
    scratch: &mut FieldScratch,
) -> bool {
    let is_own =
        |slot: &&Slot| matches!(&slot.source, Source::Field(of, _) | Source::Errors(of) if *of == parser);
    // The slot for errors is never filled while parsing, so with it the whole line is parsed.
    let missing = slots.iter().filter(is_own).count();
    let mut sink = Collector { parser, slots, missing, fields: 0, name_bytes: 0, is_irregular: false };
    let has_failed = parser.parse(line, metadata, &mut sink, scratch).is_none();
    if has_failed && let Some(slot) = sink.slots.iter_mut().find(|slot| slot.source == Source::Errors(parser))
    {
        slot.set(|_| {});
    }
    !sink.is_irregular && line.len() <= LINE_BYTES_MAX
}

/// Keeps the first value of each wanted field.
struct Collector<'s> {
    parser: FieldParser,
    slots: &'s mut [Slot],
    missing: usize,
    fields: usize,
    name_bytes: usize,
    is_irregular: bool,
}

impl FieldSink for Collector<'_> {
    fn wants_below(&self, _: &str) -> bool {
        true
    }

    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow {
        self.fields += 1;
        self.name_bytes += name.len();
        if self.fields > LABELS_MAX || self.name_bytes > LINE_BYTES_MAX || name == ERROR_LABEL {
            self.is_irregular = true;
            return Flow::Done;
        }
        let parser = self.parser;
        let is_wanted = |slot: &&mut Slot| {
            matches!(
                &slot.source,
                Source::Field(of, field) if !slot.is_set && field == name && *of == parser
            )
        };
        if let Some(slot) = self.slots.iter_mut().find(is_wanted) {
            slot.set(write);
            self.missing -= 1;
        }
        if self.missing == 0 { Flow::Done } else { Flow::Continue }
    }

    /// A query sees this error only if it needs a field of that object.
    fn on_nested_error(&mut self) {
        self.is_irregular = true;
    }
}
