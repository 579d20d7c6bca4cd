//! Writes CSV in which a spreadsheet evaluates no text as a formula, and rounds no ID.
//!
//! The rules are those of the web UI's downloads, in `page/src/csv.ts`.

use std::borrow::Cow;
use std::sync::LazyLock;

use clap::{Args, ValueEnum};
use regex::{Captures, Regex};

use super::terminal::Destination;

/// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
const FORMULA_SIGN: &str = r"[=+\-@＝＋－＠]";

/// A spreadsheet skips some control characters, such as NUL, and would then find a formula behind them.
static CONTROL: LazyLock<Regex> = LazyLock::new(|| pattern(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]"));
static FORMULA: LazyLock<Regex> =
    LazyLock::new(|| pattern(&format!(r"^([\t\r\n]|[\s\u{{feff}}]*{FORMULA_SIGN})")));
/// A spreadsheet that expects another separator ignores the quotes, and starts a cell at that separator or a line break.
static INNER_FORMULA: LazyLock<Regex> = LazyLock::new(|| inner_formula(";"));
static INNER_FORMULA_WITH_COMMA: LazyLock<Regex> = LazyLock::new(|| inner_formula(";,"));
/// The IDs that a spreadsheet alters: it drops leading zeros, keeps 15 digits, and reads a hexadecimal ID such as `12e45` as a
/// power of ten. Decimals are amounts, and must stay numbers.
static ALTERED_ID: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(0[0-9]+|[0-9]{16,}|[0-9]+[eE][0-9]+)$"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the expression is valid")
}

fn inner_formula(separators: &str) -> Regex {
    pattern(&format!(r#"([{separators}\t\r\n][\s\u{{feff}}"]*)({FORMULA_SIGN})"#))
}

/// The character between the cells of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Separator {
    #[default]
    #[value(alias = ",")]
    Comma,
    #[value(alias = ";")]
    Semicolon,
    #[value(alias = "\t")]
    Tab,
}

impl Separator {
    fn as_str(self) -> &'static str {
        match self {
            Separator::Comma => ",",
            Separator::Semicolon => ";",
            Separator::Tab => "\t",
        }
    }
}

/// Escapes control characters, and puts an apostrophe before formulas and IDs that a spreadsheet would alter.
fn protect(text: &str, separator: Separator) -> Cow<'_, str> {
    // Most cells need none of the expressions.
    let is_ordinary = |byte: u8| {
        (b' '..=b'~').contains(&byte) & (byte != b';') & (byte != b',' || separator == Separator::Comma)
    };
    let needs_search: bool = !text.bytes().fold(true, |all, byte| all & is_ordinary(byte));
    let starts_as_text: bool = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '{');

    let escape = |found: &Captures<'_>| format!("\\x{:02x}", found[0].chars().next().map_or(0, u32::from));
    let mut text =
        if needs_search && CONTROL.is_match(text) { CONTROL.replace_all(text, escape) } else { text.into() };
    let needs_apostrophe: bool = !starts_as_text && (FORMULA.is_match(&text) || ALTERED_ID.is_match(&text));

    let inner = if separator == Separator::Comma { &INNER_FORMULA } else { &INNER_FORMULA_WITH_COMMA };
    if needs_search && inner.is_match(&text) {
        text = inner.replace_all(&text, "${1}'${2}").into_owned().into();
    }
    if needs_apostrophe { format!("'{text}").into() } else { text }
}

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

    fn encode(&self, separator: Separator, destination: Destination, row: &mut String) {
        match self {
            Cell::Number(number) if number.is_finite() => *row += &number.to_string(),
            Cell::Number(_) => {}
            Cell::Text(text) => {
                let protected: Cow<'_, str> = protect(text, separator);
                let text: &str = &destination.row(&protected);

                // A quote ends one part and starts the next, which doubles it.
                row.push('"');
                let mut start: usize = 0;
                for quote in memchr::memchr_iter(b'"', text.as_bytes()) {
                    *row += &text[start..=quote];
                    start = quote;
                }
                row.extend([&text[start..], "\""]);
            }
        }
    }
}

// The flags of a command that can print CSV. A doc comment here could replace the description of the command.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct CsvArgs {
    /// Separator of the cells in CSV [default: comma].
    #[arg(long, value_enum)]
    separator: Option<Separator>,
}

impl CsvArgs {
    /// The first row, with the names of the columns.
    pub(crate) fn header<'a>(
        self,
        names: impl IntoIterator<Item = &'a str>,
        destination: Destination,
    ) -> String {
        let mark = if destination == Destination::Terminal { "" } else { BYTE_ORDER_MARK };
        mark.to_owned() + &self.row(names.into_iter().map(Cell::text), destination)
    }

    /// One row with its line ending. On a terminal, control characters are escaped.
    pub(crate) fn row<'a>(
        self,
        cells: impl IntoIterator<Item = Cell<'a>>,
        destination: Destination,
    ) -> String {
        let mut row = String::new();

        self.add_row(cells, destination, &mut row);
        row
    }

    /// Appends a [row](Self::row) to a text.
    pub(crate) fn add_row<'a>(
        self,
        cells: impl IntoIterator<Item = Cell<'a>>,
        destination: Destination,
        text: &mut String,
    ) {
        let separator = self.separator.unwrap_or_default();

        for (index, cell) in cells.into_iter().enumerate() {
            *text += if index > 0 { separator.as_str() } else { "" };
            cell.encode(separator, destination, text);
        }
        *text += "\r\n";
    }

    /// A header and its rows for standard output.
    pub(crate) fn table(self, rows: &[impl AsRef<[String]>]) -> String {
        let Some((header, rows)) = rows.split_first() else { return String::new() };
        let destination = Destination::stdout();

        let mut text = self.header(header.as_ref().iter().map(String::as_str), destination);
        text.extend(rows.iter().map(|row| self.row(row.as_ref().iter().map(Cell::text), destination)));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::{Cell, CsvArgs, Destination, Separator, protect};

    #[test]
    fn no_part_of_a_cell_becomes_a_formula() {
        for (text, expected) in [
            ("\0=1+1", r"\x00=1+1"),
            ("a\n\n=2+2;\nb", "a\n\n'=2+2;\nb"),
            ("a; \"@b\t+c", "a; \"'@b\t'+c"),
            ("[1,-2]", "[1,-2]"),
        ] {
            assert_eq!(protect(text, Separator::Comma), expected);
        }

        let cells = [Cell::text("a,=1"), Cell::Number(2.0)];
        let csv = CsvArgs { separator: Some(Separator::Semicolon) };
        assert_eq!(csv.row(cells, Destination::Other), "\"a,'=1\";2\r\n");
    }

    #[test]
    fn decimals_stay_numbers() {
        for text in
            ["", "7.90", "7,90", "0.0", "1735725600.123456", "1.5e-3", "0.25", "100", "10.0.0.10", "e5"]
        {
            assert_eq!(protect(text, Separator::Comma), text);
        }
    }

    #[test]
    fn formulas_and_long_numbers_stay_text() {
        for text in ["=1+1", " +A1", "-2", "@SUM(A1)", "\tx", "＝1", "007", "1234567890123456", "12e45"] {
            assert_eq!(
                CsvArgs::default().row([Cell::text(text)], Destination::Other),
                format!("\"'{text}\"\r\n")
            );
        }
    }

    #[test]
    fn other_cells_keep_their_value() {
        let cells = [Cell::text("a=\"b\",\nc"), Cell::text("0"), Cell::Number(f64::NAN), Cell::Number(-2.5)];
        assert_eq!(CsvArgs::default().row(cells, Destination::Other), "\"a=\"\"b\"\",\nc\",\"0\",,-2.5\r\n");
    }
}
