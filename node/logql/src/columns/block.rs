//! The data of a block as the evaluator reads it.

use std::net::Ipv4Addr;

/// The dictionary-encoded values of one column in one block.
pub trait Column {
    /// The code of each row: 0 if the row has no value, and otherwise at most [`Self::distinct`].
    fn codes(&self) -> &[u32];
    /// The number of distinct values.
    fn distinct(&self) -> u32;
    /// The text of the value with this code. `buffer` is scratch space.
    fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str;
    /// The value with this code as a number, if that is known without parsing it.
    fn number(&self, code: u32) -> Option<f64>;

    /// The value with this code as an address, if that is known without parsing it.
    fn ipv4_address(&self, _code: u32) -> Option<Ipv4Addr> {
        None
    }

    /// The number of rows with each code, if that is known without reading the codes.
    fn rows_by_code(&self) -> Option<&[u32]> {
        None
    }

    /// Whether a row without a value may have a search term with the column's name as text.
    fn may_be_spelled(&self) -> bool {
        false
    }
}

/// The code of all rows, if they are known to have the same one.
pub(super) fn only_code(column: &impl Column) -> Option<u32> {
    if column.distinct() == 0 {
        return Some(0);
    }

    let mut used = (0_u32..).zip(column.rows_by_code()?).filter(|(_, rows)| **rows > 0);
    used.next().filter(|_| used.next().is_none()).map(|(code, _)| code)
}

/// Whether a search accepts a line with its metadata.
pub type LineTest<'a> = dyn FnMut(&[u8], &[(&str, &str)]) -> bool + 'a;

/// The rows of a block that a term such as `user=alice` may match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WordPlaces {
    Anywhere,
    /// All values are other words, but a row without a value [may have the term as text](Column::may_be_spelled).
    RowsWithoutValue,
    /// All values are other words.
    Nowhere,
}

/// A block whose parts are read only when they are needed. A method returns `None` if its part is not available.
pub trait LazyBlock {
    type Column: Column;

    fn rows(&self) -> usize;
    /// The first and the last timestamp.
    fn time_range(&self) -> (i64, i64);
    fn timestamps(&self) -> Option<&[i64]>;
    /// The column with this index in [`StreamColumns::names`](super::StreamColumns::names).
    fn column(&self, index: usize) -> Option<&Self::Column>;

    /// What is known, without decoding a column, about the rows in which a search for one word can match.
    fn find_word(&self, _index: usize, _word: &str) -> WordPlaces {
        WordPlaces::Anywhere
    }

    /// The results of a [`ShapeReader`](super::ShapeReader).
    fn shapes(&self) -> Option<&Self::Column> {
        None
    }

    /// Those of some rows that pass a test.
    fn filter_lines(&self, _rows: Vec<usize>, _test: &mut LineTest<'_>) -> Option<Vec<usize>> {
        None
    }
}

/// A block that has been read already.
pub(super) struct Loaded<'a, C> {
    pub(super) rows: usize,
    pub(super) timestamps: &'a [i64],
    pub(super) columns: &'a [C],
}

impl<C: Column> LazyBlock for Loaded<'_, C> {
    type Column = C;

    fn rows(&self) -> usize {
        self.rows
    }

    fn time_range(&self) -> (i64, i64) {
        self.timestamps.first().copied().zip(self.timestamps.last().copied()).unwrap_or_default()
    }

    fn timestamps(&self) -> Option<&[i64]> {
        Some(self.timestamps)
    }

    fn column(&self, index: usize) -> Option<&C> {
        self.columns.get(index)
    }
}

/// A column with one row.
pub(super) struct Cell<'a>(pub(super) Option<&'a str>);

impl Column for Cell<'_> {
    fn codes(&self) -> &[u32] {
        if self.0.is_some() { &[1] } else { &[0] }
    }

    fn distinct(&self) -> u32 {
        self.0.is_some().into()
    }

    fn text<'a>(&'a self, _: u32, _: &'a mut String) -> &'a str {
        self.0.unwrap_or_default()
    }

    fn number(&self, _: u32) -> Option<f64> {
        None
    }

    fn rows_by_code(&self) -> Option<&[u32]> {
        Some(if self.0.is_some() { &[0, 1] } else { &[1] })
    }
}

/// A block with one row, of which only some cells are known.
pub(super) struct Row<'a>(pub(super) Vec<Option<Cell<'a>>>);

impl<'a> LazyBlock for Row<'a> {
    type Column = Cell<'a>;

    fn rows(&self) -> usize {
        1
    }

    fn time_range(&self) -> (i64, i64) {
        (0, 0)
    }

    fn timestamps(&self) -> Option<&[i64]> {
        None
    }

    fn column(&self, index: usize) -> Option<&Cell<'a>> {
        self.0.get(index)?.as_ref()
    }
}
