//! The parsers whose output is a plain list of fields, which columns can store and replay.

use std::collections::BTreeSet;
use std::fmt;

use xxhash_rust::xxh3::xxh3_128;

use super::entry::{self, EntryScratch, is_fields_stage};
use crate::ast::Stage;
use crate::formats::Formats;
use crate::labels::{DUPLICATE_SUFFIX, ERROR_LABEL, LineError};
use crate::stage::extract::{Extract, Flow};
use crate::stage::json::{self, JsonScratch};
use crate::stage::logfmt::{self, LogfmtScratch};

/// A parser that columns support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FieldParser {
    Json,
    Logfmt {
        strict: bool,
        keep_empty: bool,
    },
    /// `| __fields__="*"`.
    Entry,
    /// `json` or `logfmt` with expressions, by the hash of the stage. `NamedParser` reads and replays it.
    Named(u128),
}

/// Receives the fields of a line.
pub(crate) trait FieldSink {
    /// Whether an object of this name may hold a field that is needed.
    fn wants_below(&self, prefix: &str) -> bool;
    /// Receives a field. `write` appends its value.
    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow;
    /// Reports that the error which ends the parsing is inside a nested object.
    fn on_nested_error(&mut self) {}
}

impl FieldSink for Extract<'_> {
    fn wants_below(&self, prefix: &str) -> bool {
        Extract::wants_below(self, prefix)
    }

    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow {
        Extract::add(self, name, write)
    }
}

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(crate) struct FieldScratch {
    pub(super) json: JsonScratch,
    pub(super) logfmt: LogfmtScratch,
    pub(crate) entry: EntryScratch,
}

impl FieldScratch {
    pub(crate) fn new(formats: &Formats) -> Self {
        FieldScratch { entry: EntryScratch::new(formats), ..FieldScratch::default() }
    }
}

/// What was read from a line earlier, and stands in for its text.
#[derive(Debug, Default)]
pub(crate) struct Fields<'a> {
    /// The parser, name and value of each field that the query can use.
    pub(crate) values: Vec<(FieldParser, &'a str, &'a str)>,
    /// The parsers that failed after those fields, each with the value in its column of errors.
    pub(crate) failed: Vec<(FieldParser, &'a str)>,
    /// The detected level, if the query uses it.
    pub(crate) level: Option<&'a str>,
}

impl FieldParser {
    /// The parser of a stage, if it is of this kind.
    pub(crate) fn of(stage: &Stage) -> Option<Self> {
        match stage {
            Stage::Json(paths) if paths.is_empty() => Some(FieldParser::Json),
            Stage::Logfmt { strict, keep_empty, extractions } if extractions.is_empty() => {
                Some(FieldParser::Logfmt { strict: *strict, keep_empty: *keep_empty })
            }
            Stage::Json(extractions) | Stage::Logfmt { extractions, .. } => {
                // With other labels, the result could depend on the order of the fields in the line.
                let labels = extractions.iter().map(|extraction| extraction.label.as_str());
                let plain: BTreeSet<&str> = labels
                    .filter(|label| !label.starts_with("__") && !label.ends_with(DUPLICATE_SUFFIX))
                    .collect();
                (plain.len() == extractions.len())
                    .then(|| FieldParser::Named(xxh3_128(format!("{stage:?}").as_bytes())))
            }
            _ => is_fields_stage(stage).then_some(FieldParser::Entry),
        }
    }

    /// Whether the parser sets `__error__` on an invalid line.
    pub(crate) fn can_fail(&self) -> bool {
        !matches!(self, FieldParser::Logfmt { strict: false, .. } | FieldParser::Entry)
    }

    /// Passes the fields of a line to `sink`. Returns `None` if the parser fails.
    pub(crate) fn parse(
        self,
        line: &[u8],
        metadata: &[(&str, &str)],
        sink: &mut impl FieldSink,
        scratch: &mut FieldScratch,
    ) -> Option<Flow> {
        match self {
            FieldParser::Entry => Some(entry_fields(line, metadata, sink, &mut scratch.entry)),
            FieldParser::Named(_) => Some(Flow::Continue),
            FieldParser::Json => json::fields(line, sink, &mut scratch.json).ok(),
            FieldParser::Logfmt { strict, keep_empty } => {
                logfmt::fields(line, (strict, keep_empty), sink, &mut scratch.logfmt).ok()
            }
        }
    }

    /// Does what the parser would do with the line that `fields` were read from, except that an error has no details.
    /// Returns false if the line is to be dropped.
    pub(super) fn replay(self, fields: &Fields<'_>, extract: &mut Extract<'_>) -> bool {
        for (_, name, value) in fields.values.iter().filter(|(parser, ..)| *parser == self) {
            match extract.add(name, |out| out.push_str(value)) {
                Flow::Continue => {}
                Flow::Done => return true,
                Flow::Drop => return false,
            }
        }
        match self {
            _ if fields.failed.iter().all(|(parser, _)| *parser != self) => true,
            FieldParser::Entry | FieldParser::Named(_) => true,
            FieldParser::Json => {
                extract.labels.mark_error(LineError::Json);
                true
            }
            FieldParser::Logfmt { .. } => {
                extract.labels.mark_error(LineError::Logfmt);
                extract.passes(ERROR_LABEL)
            }
        }
    }
}

/// Passes the fields of a line to `sink`, except those with the names of reserved labels.
pub(super) fn entry_fields(
    line: &[u8],
    metadata: &[(&str, &str)],
    sink: &mut impl FieldSink,
    scratch: &mut EntryScratch,
) -> Flow {
    entry::scan(line, metadata, scratch, &mut |mut field| match field.name {
        name if name.starts_with("__") && name.ends_with("__") => Flow::Continue,
        name => sink.add(name, |out| field.write(out)),
    })
}

impl fmt::Display for FieldParser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (strict, keep_empty) = match *self {
            FieldParser::Json => return f.write_str("json"),
            FieldParser::Entry => return f.write_str("entry"),
            FieldParser::Named(hash) => return write!(f, "named ({hash:x})"),
            FieldParser::Logfmt { strict, keep_empty } => (strict, keep_empty),
        };
        let flags = [if strict { " --strict" } else { "" }, if keep_empty { " --keep-empty" } else { "" }];
        write!(f, "logfmt{}", flags.concat())
    }
}
