//! Prints rows of text in aligned columns or as CSV.

use clap::{Args, ValueEnum};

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

/// Returns the rows with two spaces between their columns.
pub(crate) fn aligned(rows: &[impl AsRef<[String]>]) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows.iter().map(AsRef::as_ref) {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().clamp(*width, WIDTH_MAX);
        }
    }
    let mut text = String::new();
    for row in rows {
        let cells = row.as_ref().iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}
