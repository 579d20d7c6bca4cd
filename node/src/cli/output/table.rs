//! Prints rows of text in aligned columns or as CSV.

use std::ops::Range;

use clap::{Args, ValueEnum};
use unicode_width::UnicodeWidthStr;

use super::csv::CsvArgs;
use super::terminal::Destination;

/// The maximum width to which a cell is padded, so that one long value does not widen every row.
const WIDTH_MAX: usize = 80;

// The output flag of a list. A doc comment here could replace the description of the command.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct TableArgs {
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: TableFormat,
    #[command(flatten)]
    pub(crate) csv: CsvArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum TableFormat {
    /// Plain text.
    #[default]
    Table,
    /// CSV for spreadsheets.
    Csv,
}

impl TableArgs {
    pub(crate) fn is_csv(self) -> bool {
        self.output == TableFormat::Csv
    }

    /// Formats a header and its rows. Aligned cells are escaped even for a pipe, so that none can forge a row.
    pub(crate) fn format<const N: usize>(self, rows: &[[String; N]]) -> String {
        if self.is_csv() {
            return self.csv.table(rows);
        }

        let escape = |cell: &String| Destination::Terminal.row(cell).into_owned();
        aligned(&Vec::from_iter(rows.iter().map(|row| row.each_ref().map(escape))))
    }
}

/// Returns the rows with two spaces between their columns, which are aligned to the left.
pub(crate) fn aligned(rows: &[impl AsRef<[String]>]) -> String {
    aligned_right(rows, 0..0)
}

/// The same, with some columns aligned to the right. A wide character counts as two columns of the terminal.
pub(crate) fn aligned_right(rows: &[impl AsRef<[String]>], columns: Range<usize>) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows.iter().map(AsRef::as_ref) {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.width().clamp(*width, WIDTH_MAX);
        }
    }

    let pad = |(column, cell): (usize, &String)| {
        let padding = " ".repeat(widths[column].saturating_sub(cell.width()));
        if columns.contains(&column) { format!("{padding}{cell}") } else { format!("{cell}{padding}") }
    };

    let mut text = String::new();
    for row in rows {
        let cells = Vec::from_iter(row.as_ref().iter().enumerate().map(&pad));
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{aligned, aligned_right};

    #[test]
    fn wide_and_combining_characters_keep_the_columns_aligned() {
        let rows = [["東京", "1", "a"], ["cafe\u{301}", "🍇", "b"], ["x", "333", "c"]]
            .map(|row| row.map(String::from));

        assert_eq!(aligned(&rows), "東京  1    a\ncafe\u{301}  🍇   b\nx     333  c\n");
        assert_eq!(aligned_right(&rows, 1..2), "東京    1  a\ncafe\u{301}   🍇  b\nx     333  c\n");
    }
}
