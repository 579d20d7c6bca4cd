//! The fields of a line in any format, as the search and `| __fields__="*"` see them.

pub(crate) mod colors;
pub(crate) mod escapes;
pub(crate) mod general;
pub(crate) mod pairs;

use self::general::GeneralScratch;
pub(crate) use self::general::{Field, Syntax};
use super::extract::Flow;
use crate::ast::{LabelFilter, MatchOp, Stage};
use crate::formats::{Event, Formats};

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
    formats: Formats,
    event: Box<Event>,
    general: GeneralScratch,
    plain: Vec<u8>,
}

impl EntryScratch {
    pub(crate) fn new(formats: &Formats) -> Self {
        EntryScratch { formats: formats.clone(), ..EntryScratch::default() }
    }

    /// Whether a format changes the fields of a line without color codes.
    pub(crate) fn has_format(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.event.recognize(&self.formats, line, metadata) && self.event.changes_fields(&self.formats)
    }
}

/// Visits the fields of a line while `visit` returns [`Flow::Continue`], and returns its last result.
pub(crate) fn scan(
    line: &[u8],
    metadata: &[(&str, &str)],
    scratch: &mut EntryScratch,
    visit: &mut dyn FnMut(Field<'_>) -> Flow,
) -> Flow {
    let EntryScratch { formats, event, general, plain } = scratch;
    let line = colors::strip(line, plain);
    if !event.recognize(formats, line, metadata) || !event.changes_fields(formats) {
        return general::scan(line, 0, &[], general, visit);
    }

    event.read_fields(formats);
    let mut flows =
        event.raw_fields().map(|(name, value, syntax)| visit(Field::without_escapes(name, value, syntax)));
    flows.find(|flow| *flow != Flow::Continue).unwrap_or(Flow::Continue)
}
