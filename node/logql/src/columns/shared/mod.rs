//! One set of columns for searches, `json`, `logfmt` and named fields.
//!
//! [`BlockFields`] parses each line of a block once. The column of a field has its first value in each line, as a search
//! sees it. The block's *layout* lists the fields, the syntax of each line, and where the parsers disagree. From it,
//! each input of a query gets its [`Origin`]: a shared column, a constant, or, for an exception, a column of its own.
//!
//! ```text
//! kinds     repeats the result of an earlier line that differs only in its digits; only for the common columns
//! effect    the names and the flags that a kind adds to any block
//! scanner   reads the lines on which all parsers agree, and predicts each key from the previous one
//! compare   runs the parsers on any other line, and records their differences; text formats take this path
//! ```

mod common;
mod compare;
mod effect;
mod kinds;
#[cfg(test)]
mod kinds_tests;
mod layout;
mod mentions;
mod origin;
mod scanner;
mod table;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::ops::Range;

pub use self::common::{CommonColumns, ListedField, listed_fields};
use self::compare::Comparer;
pub use self::kinds::LineKinds;
pub(super) use self::layout::Layout;
use self::layout::Syntax;
pub(super) use self::origin::Resolver;
pub use self::origin::{Cells, Origin, View};
use self::scanner::Scanner;
use self::table::{Field, Table};
use super::extractor::LINE_BYTES_MAX;
use crate::stage::entry::{self, EntryScratch};
use crate::stage::extract::Flow;

/// The version of the rules by which values are extracted: the release that last changed one. Columns stay valid across
/// upgrades until it changes. A test compares it with a digest of the values.
pub const RULES_VERSION: &str = "0.8.0";

/// The number of lines by which [`is_structured`] judges a block.
const SAMPLE_LINES: usize = 16;

/// Whether at least half of the first lines have JSON or several fields.
pub fn is_structured<'l>(lines: impl Iterator<Item = &'l [u8]>) -> bool {
    let mut scratch = EntryScratch::default();
    let vote = |line: &[u8]| {
        let mut has_field = false;
        scratch.recognize(line, &[]);
        let flow = scratch.visit_written_fields(line, &mut |field| {
            let is_second = std::mem::replace(&mut has_field, true);
            if is_second || field.syntax == entry::Syntax::Json { Flow::Done } else { Flow::Continue }
        });

        if flow == Flow::Done { 1 } else { -1 }
    };

    lines.take(SAMPLE_LINES).map(vote).sum::<isize>() >= 0
}

/// The fields and the metadata of one block. Values are borrowed from its text.
#[derive(Debug)]
pub struct BlockFields<'t> {
    text: &'t [u8],
    /// The same, if all of it is UTF-8.
    valid_text: Option<&'t str>,
    table: Table<'t>,
    scanner: Scanner<'t>,
    comparer: Comparer,
}

impl<'t> BlockFields<'t> {
    /// Starts on a block. It keeps the values of the `wanted` fields in any case of their names, or else of all.
    pub fn new(text: &'t [u8], wanted: Option<Vec<String>>) -> Self {
        BlockFields {
            text,
            valid_text: str::from_utf8(text).ok(),
            table: Table::new(wanted),
            scanner: Scanner::new(),
            comparer: Comparer::default(),
        }
    }

    /// Reads the next line, given its place in the text.
    pub fn read(&mut self, line: Range<usize>, metadata: &[(&'t str, &'t str)]) {
        match self.text.get(line.clone()).filter(|_| !self.table.is_irregular) {
            Some(bytes) => {
                let has_format = self.comparer.entry().recognize(bytes, metadata);
                self.read_recognized(line, has_format, metadata, &[]);
            }
            None => self.table.is_irregular = true,
        }
    }

    /// A line, if it is UTF-8.
    fn valid_line(&self, line: Range<usize>) -> Option<&'t str> {
        match self.valid_text {
            Some(text) => text.get(line),
            None => str::from_utf8(&self.text[line]).ok(),
        }
    }

    fn read_recognized(
        &mut self,
        line: Range<usize>,
        has_format: bool,
        metadata: &[(&'t str, &'t str)],
        labels: &[(&'t str, &'t str)],
    ) {
        let text: Option<&'t str> = self.valid_line(line.clone());
        let table = &mut self.table;
        let bytes = &self.text[line];
        table.is_irregular |= bytes.len() > LINE_BYTES_MAX;
        if table.is_irregular {
            return table.end_row(Syntax::Text);
        }

        let inference = &mut self.comparer.entry().inference;
        let scanned = text.filter(|_| !has_format).and_then(|text| self.scanner.read(text, table, inference));
        if scanned.is_some() {
            self.comparer.add_inferred_fields(metadata, table);
        }
        let syntax = scanned.unwrap_or_else(|| self.comparer.read(bytes, metadata, table));

        let exceptions = &mut table.exceptions;
        if syntax == Syntax::Text {
            exceptions.json_paths |= matches!(bytes.first(), None | Some(b'"' | b'['));
        } else {
            exceptions.json_paths |= scanned.is_none();
            exceptions.logfmt = exceptions.logfmt || memchr::memchr(b'=', bytes).is_some();
        }
        exceptions.logfmt_options |= scanned != Some(Syntax::Text);

        table.add_metadata(metadata);
        table.add_labels(labels);
        table.end_row(syntax);
    }

    /// The encoded layout. It does not depend on which fields are wanted.
    pub fn layout(&self) -> Vec<u8> {
        self.table.layout().map(|layout| layout.encode()).unwrap_or_default()
    }

    /// The name of each column and its value in each line, starting with the column that has the most values.
    pub fn columns(&self) -> impl Iterator<Item = (String, impl Iterator<Item = Option<&str>>)> {
        let fields = self.fields_with_cells().into_iter();

        fields.map(|field| (layout::column_name(&field.name, field.is_metadata), self.table.values(field)))
    }

    fn fields_with_cells(&self) -> Vec<&Field<'t>> {
        let table = &self.table;
        let mut fields: Vec<_> =
            table.fields.iter().filter(|field| field.has_cells() && !table.is_irregular).collect();

        fields.sort_by_key(|field| Reverse(field.rows));
        fields
    }
}
