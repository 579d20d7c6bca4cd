//! Reads a line with the parser of searches, and records the fields for which `json` or `logfmt` has another result.

use std::ops::Range;

use super::layout::Syntax;
use super::table::{Table, Value};
use crate::columns::extractor::{LABELS_MAX, LINE_BYTES_MAX};
use crate::search::{FoldedLine, column};
use crate::stage::entry;
use crate::stage::extract::Flow;
use crate::stage::fields::{FieldParser, FieldScratch, FieldSink};
use crate::stage::json_scan::skip_space;

/// The first value that a search sees in a field.
#[derive(Debug)]
struct FirstValue {
    field: usize,
    /// Its place in [`Table::decoded`], until it has been compared.
    place: Option<Range<usize>>,
}

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(super) struct Comparer {
    scratch: FieldScratch,
    folded: FoldedLine,
    values: Vec<FirstValue>,
    text: String,
}

impl Comparer {
    /// Whether a format changes the fields of a line without color codes.
    pub(super) fn has_format(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> bool {
        self.scratch.entry.has_format(line, metadata)
    }

    pub(super) fn read(&mut self, line: &[u8], metadata: &[(&str, &str)], table: &mut Table<'_>) -> Syntax {
        self.folded.reset();
        table.mentions.add_text(self.folded.of(line));
        self.add_search_fields(line, metadata, table);

        let is_json = skip_space(line, 0).is_some_and(|at| line[at] == b'{');
        let parser = if is_json {
            FieldParser::Json
        } else {
            FieldParser::Logfmt { strict: false, keep_empty: false }
        };
        let may_have_fields = is_json || memchr::memchr(b'=', line).is_some();
        let mut sink =
            Comparison { table, values: &mut self.values, text: &mut self.text, size: LineSize::default() };
        let has_failed = may_have_fields && parser.parse(line, &[], &mut sink, &mut self.scratch).is_none();

        for missed in self.values.drain(..).filter(|value| value.place.is_some()) {
            table.fields[missed.field].differs = true;
        }

        match (is_json, has_failed) {
            (true, false) => Syntax::Json,
            (true, true) => Syntax::BrokenJson,
            (false, _) => Syntax::Text,
        }
    }

    fn add_search_fields(&mut self, line: &[u8], metadata: &[(&str, &str)], table: &mut Table<'_>) {
        let mut size = LineSize::default();

        entry::scan(line, metadata, &mut self.scratch.entry, &mut |mut found| {
            if let Some(field) = table.field(found.name, false) {
                let start = table.decoded.len();
                found.write(&mut table.decoded);
                let place = start..table.decoded.len();

                table.fields[field].is_repeated |= !column::is_storable(&table.decoded[start..]);
                if table.add(field, Value::Decoded(place.clone())) {
                    self.values.push(FirstValue { field, place: Some(place) });
                }
            }
            size.add(found.name, table)
        });
        self.values.sort_unstable_by_key(|value| value.field);
    }
}

/// Counts the fields of a line toward the limits of a label set.
#[derive(Default)]
struct LineSize {
    fields: usize,
    name_bytes: usize,
}

impl LineSize {
    fn add(&mut self, name: &str, table: &mut Table<'_>) -> Flow {
        self.fields += 1;
        self.name_bytes += name.len();
        table.is_irregular |= self.fields > LABELS_MAX || self.name_bytes > LINE_BYTES_MAX;

        if table.is_irregular { Flow::Done } else { Flow::Continue }
    }
}

/// Receives the fields of `json` or `logfmt`.
struct Comparison<'a, 't> {
    table: &'a mut Table<'t>,
    /// Sorted by field.
    values: &'a mut [FirstValue],
    text: &'a mut String,
    size: LineSize,
}

impl FieldSink for Comparison<'_, '_> {
    fn wants_below(&self, _: &str) -> bool {
        true
    }

    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow {
        if let Some(field) = self.table.field(name, false) {
            self.text.clear();
            write(self.text);

            self.table.fields[field].differs |=
                match self.values.binary_search_by_key(&field, |value| value.field) {
                    Ok(at) => self.values[at]
                        .place
                        .take()
                        .is_some_and(|place| self.table.decoded[place] != **self.text),
                    Err(_) => true,
                };
        }
        self.size.add(name, self.table)
    }

    fn on_nested_error(&mut self) {
        self.table.is_irregular = true;
    }
}
