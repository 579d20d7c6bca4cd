//! Tests entries against the searches of a pipeline.

use std::sync::Arc;

use super::field::FieldTerm;
use super::parse::{Condition, parse};
use super::text::fold;
use super::{escapes, text_of};
use crate::ast::Stage;
use crate::level::LevelSources;
use crate::stage::extract::Flow;
use crate::stage::fields::{FieldParser, FieldScratch, FieldSink};

/// The compiled `__search__` filters of a pipeline.
#[derive(Debug)]
pub(crate) struct SearchFilter(Condition);

impl SearchFilter {
    /// Removes the `__search__` filters from the stages and compiles them, if there are any.
    pub(crate) fn extract(stages: &mut Vec<&Stage>) -> Option<Self> {
        // The query parser has rejected searches that exceed a limit.
        let compile = |text: &str| parse(text).unwrap_or(Condition::Any(Vec::new()));
        let all: Vec<Condition> = stages.iter().filter_map(|stage| text_of(stage)).map(compile).collect();
        stages.retain(|stage| text_of(stage).is_none());
        (!all.is_empty()).then_some(SearchFilter(Condition::All(all)))
    }

    /// Starts on a stream. Without `levels`, no level is detected.
    pub(crate) fn for_stream(
        &self,
        labels: &[(&str, &str)],
        levels: Option<Arc<LevelSources>>,
    ) -> StreamSearch<'_> {
        StreamSearch {
            condition: &self.0,
            labels: labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            levels,
            folded_line: Vec::new(),
            folded_value: Vec::new(),
            decoded: Vec::new(),
            value: String::new(),
            parser: FieldScratch::default(),
        }
    }
}

/// A search in the entries of one stream, with buffers that are kept from line to line.
#[derive(Debug)]
pub(crate) struct StreamSearch<'p> {
    condition: &'p Condition,
    labels: Vec<(String, String)>,
    levels: Option<Arc<LevelSources>>,
    /// The line, followed by its decoded form if it has escapes.
    folded_line: Vec<u8>,
    folded_value: Vec<u8>,
    decoded: Vec<u8>,
    value: String,
    parser: FieldScratch,
}

impl StreamSearch<'_> {
    /// Whether an entry matches.
    pub(crate) fn passes(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        fold(line, &mut self.folded_line);
        if escapes::decode(line, &mut self.decoded) {
            // No term can span this separator, which is not UTF-8.
            self.folded_line.extend_from_slice(b"\n\xff\n");
            self.folded_line.extend_from_slice(fold(&self.decoded, &mut self.folded_value));
        }
        self.holds(self.condition, line, metadata)
    }

    fn holds(&mut self, condition: &Condition, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        match condition {
            Condition::Text(pattern) => {
                pattern.is_in(&self.folded_line)
                    || self.any_value(metadata, |value| pattern.is_in_metadata(value))
            }
            Condition::Field(term) => {
                term.is_level() && self.has_level(term, line, metadata)
                    || self.has_field(term, line, metadata)
            }
            Condition::Not(inner) => !self.holds(inner, line, metadata),
            Condition::All(parts) => parts.iter().all(|part| self.holds(part, line, metadata)),
            Condition::Any(parts) => parts.iter().any(|part| self.holds(part, line, metadata)),
        }
    }

    fn any_value(&mut self, metadata: &[(&str, &str)], matches: impl Fn(&[u8]) -> bool) -> bool {
        metadata.iter().any(|(_, value)| matches(fold(value.as_bytes(), &mut self.folded_value)))
    }

    fn has_level(&mut self, term: &FieldTerm, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        let Some(levels) = &self.levels else { return false };
        let labels: Vec<(&str, &str)> = borrowed(&self.labels).collect();
        let level = levels.detect(&labels, metadata, line, &mut self.folded_value);
        term.accepts(level, &mut self.folded_value)
    }

    fn has_field(&mut self, term: &FieldTerm, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        let mut sink =
            FieldMatch { term, is_present: false, value: &mut self.value, folded: &mut self.folded_value };
        let matches = |(name, value): (&str, &str)| sink.add(name, |out| out.push_str(value)) == Flow::Done;
        if borrowed(&self.labels).chain(metadata.iter().copied()).any(matches) {
            return true;
        }
        let may_be_in_line = term.literal().find(&self.folded_line).is_some();
        if may_be_in_line && sink.is_in_line(line, &mut self.parser) {
            return true;
        }
        let is_present = sink.is_present;
        may_be_in_line && term.is_spelled_in(&self.folded_line, is_present)
            || self.any_value(metadata, |value| term.is_spelled_in(value, is_present))
    }
}

fn borrowed(labels: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Receives fields until one of them matches a term.
struct FieldMatch<'a> {
    term: &'a FieldTerm,
    /// Whether a field had the term's name.
    is_present: bool,
    value: &'a mut String,
    folded: &'a mut Vec<u8>,
}

impl FieldMatch<'_> {
    /// Parses a line as JSON, which may follow a prefix such as a timestamp, and otherwise as logfmt.
    fn is_in_line(&mut self, line: &[u8], scratch: &mut FieldScratch) -> bool {
        let start = memchr::memchr(b'{', line);
        match start.and_then(|start| FieldParser::Json.parse(&line[start..], self, scratch)) {
            Some(Flow::Done) => true,
            Some(_) if start == Some(0) => false,
            _ => {
                let logfmt = FieldParser::Logfmt { strict: false, keep_empty: false };
                memchr::memchr(b'=', line).is_some() && logfmt.parse(line, self, scratch) == Some(Flow::Done)
            }
        }
    }
}

impl FieldSink for FieldMatch<'_> {
    fn wants_below(&self, prefix: &str) -> bool {
        self.term.may_be_below(prefix)
    }

    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow {
        if !self.term.applies_to(name) {
            return Flow::Continue;
        }
        self.is_present = true;
        self.value.clear();
        write(self.value);
        if self.term.accepts(self.value, self.folded) { Flow::Done } else { Flow::Continue }
    }
}
