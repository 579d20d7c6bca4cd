//! Reads a line with the parser of searches, and records the fields for which `json` or `logfmt` has another result.

use std::ops::Range;

use super::layout::Syntax;
use super::table::{Table, Value};
use crate::columns::extractor::{LABELS_MAX, LINE_BYTES_MAX};
use crate::digits;
use crate::formats::Formats;
use crate::search::{FoldedLine, column};
use crate::stage::entry::{self, EntryScratch};
use crate::stage::extract::Flow;
use crate::stage::fields::{FieldParser, FieldScratch, FieldSink};
use crate::stage::json_scan::skip_space;

/// The first value that a search sees in a field.
#[derive(Debug)]
struct FirstValue {
    field: usize,
    /// Its place in [`Table::decoded`], until it has been compared.
    place: Option<Range<usize>>,
    /// Its position in the line, if its digits are being recorded.
    position: Option<usize>,
}

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(super) struct Comparer {
    scratch: FieldScratch,
    folded: FoldedLine,
    values: Vec<FirstValue>,
    text: String,
    /// Whether only the common fields are wanted from the text format of a program, and of the inferred ones.
    skips_other_fields: bool,
}

impl Comparer {
    pub(super) fn of_common_fields(formats: &Formats) -> Self {
        Comparer {
            scratch: FieldScratch::new(formats),
            skips_other_fields: formats.custom().is_empty(),
            ..Comparer::default()
        }
    }

    pub(super) fn entry(&mut self) -> &mut EntryScratch {
        &mut self.scratch.entry
    }

    /// Reads the line that [`Self::entry`] has just recognized.
    pub(super) fn read(&mut self, line: &[u8], metadata: &[(&str, &str)], table: &mut Table<'_>) -> Syntax {
        self.folded.reset();
        table.mentions.add_text(self.folded.of(line));

        let is_json = skip_space(line, 0).is_some_and(|at| line[at] == b'{');
        if self.skips_other_fields && !is_json && self.scratch.entry.has_program_format() {
            table.exceptions.logfmt = table.exceptions.logfmt || memchr::memchr(b'=', line).is_some();
            self.add_common_fields(line, metadata, table);
            return Syntax::Text;
        }

        self.add_search_fields(line, metadata, table);
        let parser = if is_json {
            FieldParser::Json
        } else {
            FieldParser::Logfmt { strict: false, keep_empty: false }
        };
        let may_have_fields = is_json || memchr::memchr(b'=', line).is_some();
        let mut sink = Comparison {
            line,
            table,
            values: &mut self.values,
            text: &mut self.text,
            size: LineSize::default(),
        };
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

    /// Adds the inferred fields of a line that the scanner has read. Neither `json` nor `logfmt` has them.
    pub(super) fn add_inferred_fields(&mut self, metadata: &[(&str, &str)], table: &mut Table<'_>) {
        self.scratch.entry.visit_inferred_fields(metadata, &mut |mut found| {
            if let Some(index) = table.field(found.name, false) {
                let is_kept: bool = !self.skips_other_fields || table.fields[index].keep_if_common();
                table.record_source(index, found.value(), false);

                let start = table.decoded.len();
                if is_kept {
                    found.write(&mut table.decoded);
                }

                let field = &mut table.fields[index];
                field.differs = true;
                field.is_repeated |= !column::is_storable(found.value());
                table.add(index, Value::Decoded(start..table.decoded.len()));
            }
            Flow::Continue
        });
    }

    /// Lists all fields, but neither compares them with `logfmt` nor keeps the values of most.
    fn add_common_fields(&mut self, line: &[u8], metadata: &[(&str, &str)], table: &mut Table<'_>) {
        let mut size = LineSize::default();

        self.scratch.entry.visit_fields(line, metadata, &mut |mut found| {
            if let Some(index) = table.field(found.name, false) {
                let is_kept: bool = table.fields[index].keep_if_common();
                let is_shadowed: bool = found.syntax == entry::Syntax::Shadowed;
                table.record_source(index, found.value(), is_shadowed);

                let start = table.decoded.len();
                if is_kept {
                    found.write(&mut table.decoded);
                }

                let field = &mut table.fields[index];
                field.differs = true;
                field.shadowed += u32::from(is_shadowed);
                field.is_repeated |= !column::is_storable(found.value());
                table.add(index, Value::Decoded(start..table.decoded.len()));
            }
            size.add(found.name, table)
        });
    }

    fn add_search_fields(&mut self, line: &[u8], metadata: &[(&str, &str)], table: &mut Table<'_>) {
        let mut size = LineSize::default();

        self.scratch.entry.visit_fields(line, metadata, &mut |mut found| {
            if let Some(field) = table.field(found.name, false) {
                let is_shadowed: bool = found.syntax == entry::Syntax::Shadowed;
                let position: Option<usize> = digits::is_recording()
                    .then(|| table.record_source(field, found.value(), is_shadowed))
                    .flatten();

                let start = table.decoded.len();
                found.write(&mut table.decoded);
                let place = start..table.decoded.len();

                table.fields[field].shadowed += u32::from(is_shadowed);
                table.fields[field].is_repeated |= !column::is_storable(&table.decoded[start..]);
                if table.add(field, Value::Decoded(place.clone())) {
                    self.values.push(FirstValue { field, place: Some(place), position });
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
    line: &'a [u8],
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

            let first =
                self.values.binary_search_by_key(&field, |value| value.field).map(|at| &mut self.values[at]);
            let differs: &mut bool = &mut self.table.fields[field].differs;
            match first.map(|first| (first.place.take(), first.position)) {
                Err(_) => *differs = true,
                Ok((None, _)) => {}
                Ok((Some(place), position)) => {
                    *differs |= self.table.decoded[place] != **self.text;
                    if let Some(position) = position.filter(|_| !*differs) {
                        report_equal_values(self.line, position, self.text.as_bytes());
                    }
                }
            }
        }
        self.size.add(name, self.table)
    }

    fn on_nested_error(&mut self) {
        self.table.is_irregular = true;
    }
}

/// `logfmt` may have read another pair than the search, which has the same digits by chance.
fn report_equal_values(line: &[u8], position: usize, value: &[u8]) {
    let Some(own) = line[position.min(line.len())..].get(..value.len()).filter(|_| !line.contains(&b'\\'))
    else {
        return digits::give_up();
    };

    for equals in memchr::memchr_iter(b'=', line) {
        let start: usize = equals + 1 + usize::from(line.get(equals + 1) == Some(&b'"'));
        if start != position && line[start..].starts_with(value) {
            digits::compare(own, &line[start..start + value.len()]);
        }
    }
}
