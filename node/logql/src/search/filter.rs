//! Tests entries against the searches of a pipeline. `columns::matches` does so for whole blocks.

use std::collections::BTreeSet;

use aho_corasick::AhoCorasick;

use super::field::{FieldTerm, WORD, applies};
use super::level::{EntryLevel, Level, LevelReader};
use super::parse::{Condition, Term, parse};
use super::text::{FoldedLine, fold};
use super::text_of;
use crate::ast::Stage;
use crate::formats::Formats;
use crate::level::LevelSources;
use crate::service::{SERVICE_LABEL, StreamServices, former, value_in};
use crate::stage::entry::general::Reading;
use crate::stage::entry::inferred::is_inferred;
use crate::stage::entry::{EntryScratch, Field};
use crate::stage::extract::Flow;

/// The names of the terms that also test what [`StreamServices`] derives.
const SERVICE_TERMS: [&str; 2] = ["service", SERVICE_LABEL];
const UNIT_TERM: &str = "unit";
/// From this many words and phrases on, one pass for all of them is faster than a pass for each.
const WORDS_AT_ONCE_MIN: usize = 8;

/// The compiled `__search__` filters of a pipeline.
#[derive(Debug)]
pub(crate) struct SearchFilter {
    condition: Condition,
    words: Option<Words>,
    /// The names of the fields that it tests, in the case in which they were typed.
    pub(crate) fields: BTreeSet<String>,
    pub(crate) has_level: bool,
    pub(crate) has_message: bool,
    /// Whether it has words or phrases.
    pub(crate) has_text: bool,
}

/// Finds out in one pass that an entry has none of the many words and phrases of a search.
#[derive(Debug)]
struct Words {
    literals: AhoCorasick,
    /// Whether such an entry matches, unless other terms decide that.
    otherwise: Option<bool>,
}

impl Words {
    fn of(condition: &Condition) -> Option<Self> {
        let mut literals: Vec<String> = Vec::new();
        condition.visit(&mut |term| {
            if let Term::Text(pattern) = term {
                literals
                    .push(pattern.literals().max_by_key(|text| text.len()).unwrap_or_default().to_owned());
            }
        });
        if literals.len() < WORDS_AT_ONCE_MIN {
            return None;
        }

        let otherwise: Option<bool> =
            condition.evaluate(&mut |term| matches!(term, Term::Text(_)).then_some(false));
        Some(Words { literals: AhoCorasick::new(literals).ok()?, otherwise })
    }
}

impl SearchFilter {
    /// Removes the `__search__` filters from the stages and compiles them, if there are any.
    pub(crate) fn extract(stages: &mut Vec<&Stage>) -> Option<Self> {
        // The query parser has rejected invalid searches.
        let compile = |text: &str| parse(text).unwrap_or(Condition::Any(Vec::new()));
        let all: Vec<Condition> = stages.iter().filter_map(|stage| text_of(stage)).map(compile).collect();
        stages.retain(|stage| text_of(stage).is_none());
        let condition = (!all.is_empty()).then_some(Condition::All(all))?;

        let mut fields = BTreeSet::new();
        let mut has_level = false;
        let mut has_message = false;
        let mut has_text = false;
        condition.visit(&mut |term| match term {
            Term::Text(_) => has_text = true,
            Term::Field(term) if term.needs_line() => has_text = true,
            Term::Level(_) => has_level = true,
            Term::Message(_) => has_message = true,
            Term::Field(term) => fields.extend([term.spelling().to_owned()]),
        });
        Some(SearchFilter {
            words: Words::of(&condition),
            condition,
            fields,
            has_level,
            has_message,
            has_text,
        })
    }

    /// The first byte of the operator of each term with this name.
    pub(crate) fn operators_of(&self, name: &str) -> Vec<u8> {
        let mut operators = Vec::new();

        self.condition.visit(&mut |term| match term {
            Term::Field(term) if term.spelling() == name => operators.push(term.operator()),
            _ => {}
        });
        operators
    }

    /// The labels of a stream that a term tests, and the former names of its service.
    pub(crate) fn tested_labels<'l>(&self, labels: &[(&'l str, &'l str)]) -> Vec<(&'l str, &'l str)> {
        let tested = labels.iter().filter(|(name, _)| {
            self.fields.iter().map(String::as_str).chain([WORD]).any(|field| applies(field, name))
        });

        // `service:journal` finds the whole journal.
        let value_of = |name: &str| value_in(labels, name);
        let has_service: bool = self.fields.iter().any(|field| applies(field, SERVICE_TERMS[0]));
        let former = has_service.then(|| former::names(&value_of)).into_iter().flatten();

        tested.copied().chain(former.map(|name| (SERVICE_TERMS[0], name))).collect()
    }

    /// The services of a stream, if a term tests the service or the unit.
    pub(crate) fn services(&self, labels: &[(&str, &str)]) -> Option<StreamServices> {
        let is_derived =
            |field: &String| SERVICE_TERMS.into_iter().chain([UNIT_TERM]).any(|name| applies(field, name));

        self.fields.iter().any(is_derived).then(|| StreamServices::new(labels))
    }

    /// Starts on a stream.
    pub(crate) fn for_stream(
        &self,
        labels: &[(&str, &str)],
        levels: Option<&LevelSources>,
        formats: &Formats,
    ) -> StreamSearch<'_> {
        let levels = LevelReader::new(levels);
        let tested = self.tested_labels(labels).into_iter();

        StreamSearch {
            condition: &self.condition,
            words: self.words.as_ref(),
            services: self.services(labels),
            labels: tested.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            generated: Vec::from_iter(
                self.fields
                    .iter()
                    .filter(|name| formats.labels().next().is_some() || formats.has_constant(name)),
            ),
            stream_level: levels.of_pairs(labels),
            levels,
            level: None,
            message: String::new(),
            line: FoldedLine::default(),
            folded: Vec::new(),
            value: String::new(),
            parser: EntryScratch::new(formats),
        }
    }
}

/// A search in the entries of one stream, with buffers that are kept from line to line.
#[derive(Debug)]
pub(crate) struct StreamSearch<'p> {
    condition: &'p Condition,
    words: Option<&'p Words>,
    /// The labels that the search tests.
    labels: Vec<(String, String)>,
    /// It is given if the search tests the service or the unit.
    services: Option<StreamServices>,
    /// The fields whose value a format can take from a label or from its definition.
    generated: Vec<&'p String>,
    stream_level: Option<Level>,
    levels: LevelReader,
    /// The level of the current entry, once it is known.
    level: Option<EntryLevel>,
    message: String,
    line: FoldedLine,
    folded: Vec<u8>,
    value: String,
    parser: EntryScratch,
}

impl<'p> StreamSearch<'p> {
    pub(crate) fn condition(&self) -> &'p Condition {
        self.condition
    }

    /// The level that the stream's labels state.
    pub(crate) fn stream_level(&self) -> Level {
        self.stream_level.unwrap_or_default()
    }

    /// Whether an entry matches.
    pub(crate) fn passes(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.level = None;
        self.line.reset();

        let lacks_words: bool = self.words.is_some_and(|Words { literals, .. }| {
            !literals.is_match(self.line.of(line))
                && !self.any_value(metadata, |value| literals.is_match(value))
        });
        if let Some(holds) = self.words.and_then(|words| words.otherwise).filter(|_| lacks_words) {
            return holds;
        }

        let mut has_message = false;
        let holds = self.condition.evaluate(&mut |term| {
            Some(match term {
                Term::Text(_) if lacks_words => false,
                Term::Text(pattern) => {
                    pattern.is_in(self.line.of(line))
                        || self.any_value(metadata, |value| pattern.is_in_metadata(value))
                }
                Term::Level(levels) => levels.contains(&self.level(line, metadata)),
                Term::Message(template) => {
                    if !std::mem::replace(&mut has_message, true) {
                        self.parser.read_message(line, metadata, &mut self.message);
                    }
                    template.selects(&self.message).unwrap_or_else(|| {
                        self.parser.has_earlier_message(template, line, metadata, &mut self.value)
                    })
                }
                Term::Field(term) => self.has_field(term, line, metadata),
            })
        });
        holds == Some(true)
    }

    /// Whether a label of the stream or its only service matches a term, or `None` if it has none of that name.
    pub(crate) fn test_labels(&mut self, term: &FieldTerm) -> Option<bool> {
        let services = self.services.as_ref().filter(|services| !services.depends_on_lines());
        let name = services.map(StreamServices::name).filter(|name| !name.is_empty());
        let service = name.into_iter().flat_map(|name| SERVICE_TERMS.map(|term| (term, name)));

        term.test_pairs(borrowed(&self.labels).chain(service), &mut self.folded)
    }

    /// Whether a term tests the service or the unit, and each line of the stream has its own.
    pub(crate) fn derives_from_lines(&self, term: &FieldTerm) -> bool {
        self.services.as_ref().is_some_and(|services| match term.name() {
            UNIT_TERM => services.has_units(),
            name => services.depends_on_lines() && SERVICE_TERMS.contains(&name),
        })
    }

    /// Whether the service or the unit that a line names matches a term, or `None` if that does not apply.
    fn test_derived(&mut self, term: &FieldTerm, line: &[u8], metadata: &[(&str, &str)]) -> Option<bool> {
        if !self.derives_from_lines(term) {
            return None;
        }

        let services: &mut StreamServices = self.services.as_mut()?;
        let value: &str = match term.name() {
            UNIT_TERM => services.unit_of_line(line, metadata)?,
            _ => services.of_line(line, metadata),
        };
        Some(term.accepts(value, &mut self.folded))
    }

    /// The level of an entry with this value in the column of levels.
    pub(crate) fn level_of_cell(&self, cell: &str) -> Level {
        EntryLevel::decode(cell).in_stream(self.stream_level)
    }

    /// Starts on an entry of which at most the value in the column of levels is known.
    pub(crate) fn set_level(&mut self, cell: Option<&str>) {
        self.level = cell.map(EntryLevel::decode);
    }

    /// The level of the entry that was tested last.
    pub(crate) fn level(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> Level {
        self.level
            .get_or_insert_with(|| self.levels.of_entry(&mut self.parser, line, metadata))
            .in_stream(self.stream_level)
    }

    fn any_value(&mut self, metadata: &[(&str, &str)], matches: impl Fn(&[u8]) -> bool) -> bool {
        metadata.iter().any(|(_, value)| matches(fold(value.as_bytes(), &mut self.folded)))
    }

    /// A field that exists decides. Only an entry without it is searched for the term as text.
    fn has_field(&mut self, term: &FieldTerm, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        let mut found =
            self.test_labels(term).max(term.test_pairs(metadata.iter().copied(), &mut self.folded));
        if found != Some(true) {
            found = found.max(self.test_derived(term, line, metadata));
        }
        if found == Some(true) {
            return true;
        }
        let literal = term.literal();
        let may_be_in_line = literal.needle().is_empty() || literal.find(self.line.of(line)).is_some();
        if !may_be_in_line
            && !self.generated.iter().any(|name| *name == term.spelling())
            && !self.any_value(metadata, |value| literal.find(value).is_some())
        {
            return false;
        }

        let reading = Reading { keeps_letters: !term.name().is_ascii(), keeps_escapes: false };
        let mut may_be_literal = false;
        let decoded = self.test_fields(term, line, metadata, reading, |value, folded| {
            may_be_literal |= term.may_accept_as_written(value, folded);
        });
        found = found.max(decoded);

        if found == Some(false) && may_be_literal {
            let as_written = Reading { keeps_escapes: true, ..reading };
            return self.test_fields(term, line, metadata, as_written, |_, _| {}) == Some(true);
        }

        found.unwrap_or_else(|| {
            term.is_spelled_in(self.line.of(line))
                || self.any_value(metadata, |value| term.is_spelled_in(value))
        })
    }

    /// Whether a field of the line matches, or `None` if none has the term's name. `rejected` gets the values that do not.
    fn test_fields(
        &mut self,
        term: &FieldTerm,
        line: &[u8],
        metadata: &[(&str, &str)],
        reading: Reading,
        mut rejected: impl FnMut(&str, &mut Vec<u8>),
    ) -> Option<bool> {
        let mut found = None;

        self.parser.set_reading(reading);
        let mut visit = |mut field: Field<'_>| {
            if !field.syntax.is_tested_by(term.spelling(), field.name) {
                return Flow::Continue;
            }

            self.value.clear();
            field.write(&mut self.value);
            found = Some(term.accepts(&self.value, &mut self.folded));
            if found == Some(true) {
                return Flow::Done;
            }

            rejected(&self.value, &mut self.folded);
            Flow::Continue
        };

        self.parser.recognize(line, metadata);
        if is_inferred(term.name()) {
            self.parser.visit_fields(line, metadata, &mut visit);
        } else {
            self.parser.visit_written_fields(line, &mut visit);
        }
        self.parser.set_reading(Reading::default());
        found
    }
}

fn borrowed(labels: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}
