//! Writes CSV in which a spreadsheet evaluates no text as a formula, and rounds no ID.
//!
//! The rules are those of the web UI's downloads, in `page/src/csv.ts`.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;

use super::terminal::Destination;

/// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Matches formulas, and the numbers that a spreadsheet alters: it drops leading zeros, keeps 15 digits, and
/// reads a hexadecimal ID such as `12e45` as a power of ten.
static ALTERED: LazyLock<Regex> = LazyLock::new(|| {
    let formula = r"^([\t\r\n]|[\s\u{feff}]*[=+\-@＝＋－＠])";
    let number = r"^(0[0-9]+|[0-9]{16,}|[0-9]+[eE][0-9]+)$";
    Regex::new(&format!("{formula}|{number}")).expect("the expression is valid")
});

/// A value in a row. Only computed values are numbers; everything from a log is text.
#[derive(Clone, Debug)]
pub(crate) enum Cell<'a> {
    Text(Cow<'a, str>),
    /// The cell is empty if the number is not finite.
    Number(f64),
}

impl<'a> Cell<'a> {
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Cell::Text(text.into())
    }

    fn encode(&self, destination: Destination) -> String {
        match self {
            Cell::Number(number) if number.is_finite() => number.to_string(),
            Cell::Number(_) => String::new(),
            Cell::Text(text) => {
                let apostrophe = if ALTERED.is_match(text) { "'" } else { "" };
                format!("\"{apostrophe}{}\"", destination.row(text).replace('"', "\"\""))
            }
        }
    }
}

/// The first row, with the names of the columns.
pub(crate) fn header<'a>(names: impl IntoIterator<Item = &'a str>, destination: Destination) -> String {
    let mark = if destination == Destination::Terminal { "" } else { BYTE_ORDER_MARK };
    mark.to_owned() + &row(names.into_iter().map(Cell::text), destination)
}

/// One row with its line ending. On a terminal, control characters are escaped.
pub(crate) fn row<'a>(cells: impl IntoIterator<Item = Cell<'a>>, destination: Destination) -> String {
    let cells: Vec<String> = cells.into_iter().map(|cell| cell.encode(destination)).collect();
    cells.join(",") + "\r\n"
}

#[cfg(test)]
mod tests {
    use super::{Cell, Destination, row};

    #[test]
    fn formulas_and_long_numbers_stay_text() {
        for text in ["=1+1", " +A1", "-2", "@SUM(A1)", "\tx", "＝1", "007", "1234567890123456", "12e45"] {
            assert_eq!(row([Cell::text(text)], Destination::Other), format!("\"'{text}\"\r\n"));
        }
    }

    #[test]
    fn other_cells_keep_their_value() {
        let cells = [Cell::text("a=\"b\",\nc"), Cell::text("0"), Cell::Number(f64::NAN), Cell::Number(-2.5)];
        assert_eq!(row(cells, Destination::Other), "\"a=\"\"b\"\",\nc\",\"0\",,-2.5\r\n");
    }
}
