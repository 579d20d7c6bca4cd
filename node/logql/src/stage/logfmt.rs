//! `| logfmt`: every `key=value` of a line; `| logfmt a="b"`: chosen ones.

use std::collections::BTreeSet;

use crate::ast::Extraction;
use crate::compile_error::CompileError;
use crate::labels::{ERROR_LABEL, LineError};
use crate::stage::extract::{Extract, Flow};
use crate::stage::fields::{FieldParser, FieldSink};
use crate::stage::logfmt_scan::{LogfmtError, Pairs};
use crate::stage::path::field;
use crate::stage::text::{label_name, push_spaced};

/// Calls `found` for each pair of a line, up to the first error.
pub(crate) fn logfmt_pairs(line: &[u8], found: &mut dyn FnMut(&[u8], &[u8])) {
    let mut unquoted = Vec::new();
    let mut pairs = Pairs::new(line, false, &mut unquoted);
    while let Some(Ok((key, value))) = pairs.next() {
        found(key, value);
    }
}

/// A compiled `logfmt`.
#[derive(Debug)]
pub(crate) struct Logfmt {
    strict: bool,
    keep_empty: bool,
    /// The chosen keys; none for all.
    chosen: Vec<Extraction>,
    ids: BTreeSet<String>,
}

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(super) struct LogfmtScratch {
    key: String,
    unquoted: Vec<u8>,
}

impl Logfmt {
    /// Compiles a `logfmt`.
    pub(crate) fn compile(
        strict: bool,
        keep_empty: bool,
        source: &[Extraction],
    ) -> Result<Logfmt, CompileError> {
        let mut chosen = Vec::with_capacity(source.len());
        for extraction in source {
            let expression = field(&extraction.expression)?;
            chosen.push(Extraction { label: extraction.label.clone(), expression });
        }
        let ids = source.iter().map(|extraction| extraction.label.clone()).collect();
        Ok(Logfmt { strict, keep_empty, chosen, ids })
    }

    /// Extracts from a line. False if the line is to be dropped.
    pub(super) fn apply(&self, line: &[u8], extract: &mut Extract<'_>, scratch: &mut LogfmtScratch) -> bool {
        if self.chosen.is_empty() {
            self.all(line, extract, scratch)
        } else {
            self.some(line, extract, scratch)
        }
    }

    fn all(&self, line: &[u8], extract: &mut Extract<'_>, scratch: &mut LogfmtScratch) -> bool {
        match fields(line, (self.strict, self.keep_empty), extract, scratch) {
            Ok(flow) => flow != Flow::Drop,
            Err(error) => {
                note(error, extract);
                extract.passes(ERROR_LABEL)
            }
        }
    }

    /// The parser, if it extracts all keys.
    pub(super) fn field_parser(&self) -> Option<FieldParser> {
        let Logfmt { strict, keep_empty, .. } = *self;
        self.chosen.is_empty().then_some(FieldParser::Logfmt { strict, keep_empty })
    }

    /// Extracts the chosen keys. Every chosen label is set, even if it is empty. For duplicate keys the last value
    /// wins. A key with the same name as a chosen label also sets that label.
    fn some(&self, line: &[u8], extract: &mut Extract<'_>, scratch: &mut LogfmtScratch) -> bool {
        for id in &self.ids {
            if !extract.labels.collides(id) {
                extract.labels.set_parsed(id, "");
            }
        }
        let LogfmtScratch { key: buffer, unquoted } = scratch;
        let mut pairs = Pairs::new(line, self.strict, unquoted);
        while let Some(pair) = pairs.next() {
            let (key, value) = match pair {
                Ok(pair) => pair,
                Err(error) if self.strict => {
                    note(error, extract);
                    return true;
                }
                Err(_) => continue,
            };
            let Some(label) = self.label_of(label_name(key, buffer)) else { continue };
            let value = text(value);
            extract.set_or_rename(label, |out| push_spaced(out, value));
        }
        true
    }

    fn label_of(&self, key: &str) -> Option<&str> {
        let by_key = self.chosen.iter().find(|extraction| extraction.expression == key);
        by_key.map(|extraction| extraction.label.as_str()).or_else(|| self.ids.get(key).map(String::as_str))
    }
}

/// Passes the pairs of a line to `sink`. An invalid pair is an error if `strict` is set, and is skipped otherwise.
pub(super) fn fields(
    line: &[u8],
    (strict, keep_empty): (bool, bool),
    sink: &mut impl FieldSink,
    scratch: &mut LogfmtScratch,
) -> Result<Flow, LogfmtError> {
    let LogfmtScratch { key: buffer, unquoted } = scratch;
    let mut pairs = Pairs::new(line, strict, unquoted);
    while let Some(pair) = pairs.next() {
        let (key, value) = match pair {
            Ok(pair) => pair,
            Err(error) if strict => return Err(error),
            Err(_) => continue,
        };
        if value.is_empty() && !keep_empty {
            continue;
        }
        match sink.add(label_name(key, buffer), |out| push_spaced(out, value)) {
            Flow::Continue => {}
            flow => return Ok(flow),
        }
    }
    Ok(Flow::Continue)
}

/// The value, or nothing if it is not text.
fn text(value: &[u8]) -> &[u8] {
    match std::str::from_utf8(value) {
        Ok(text) if !text.contains(char::REPLACEMENT_CHARACTER) => value,
        _ => b"",
    }
}

fn note(error: LogfmtError, extract: &mut Extract<'_>) {
    extract.labels.set_error(LineError::Logfmt, format_args!("{error}"));
}

/// Applies `read` to the value of the highest-priority name that the line has, ignoring case. An invalid pair ends the
/// search, as in Loki's automatic field discovery.
pub(crate) fn logfmt_value<T>(
    line: &[u8],
    names: &[String],
    unquoted: &mut Vec<u8>,
    read: impl Fn(&[u8]) -> T,
) -> Option<T> {
    let mut pairs = Pairs::new(line, false, unquoted);
    let (mut best, mut found) = (names.len(), None);
    while let Some(Ok((key, value))) = pairs.next() {
        let better = names[..best].iter().position(|name| name.as_bytes().eq_ignore_ascii_case(key));
        if let Some(rank) = better {
            (best, found) = (rank, Some(read(value)));
        }
        if best == 0 {
            break;
        }
    }
    found
}
