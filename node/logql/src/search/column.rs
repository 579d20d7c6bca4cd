//! The cell that a column has for one field of one entry. It decides every search term with that name.
//!
//! ```text
//! cell := value (SEPARATOR value)*    the values in the metadata and in the line
//!       | MARKER operator+            no value, but the text has the name before these operators
//!       | MARKER                      the values cannot be stored
//! ```

use memchr::memmem::Finder;

use super::field::{FieldTerm, OPERATOR_BYTES};

const SEPARATOR: char = '\u{1f}';
const MARKER: &str = "\u{1e}";

/// The cells of one row.
#[derive(Debug, Default)]
pub(crate) struct SearchValues<'a> {
    pub(crate) level: Option<&'a str>,
    /// The name and the cell of each field that has one.
    pub(crate) fields: Vec<(&'a str, &'a str)>,
}

/// Whether a value is free of the bytes that structure a cell.
pub(crate) fn is_storable(value: &str) -> bool {
    !value.bytes().any(|byte| matches!(byte, 0x1e | 0x1f))
}

/// Adds a value to a cell, which is `is_set` if it has one already.
pub(crate) fn push_value(cell: &mut String, is_set: bool, write: impl FnOnce(&mut String)) {
    match is_set {
        false => cell.clear(),
        true if cell == MARKER => return,
        true => cell.push(SEPARATOR),
    }
    let start = cell.len();
    write(cell);
    if !is_storable(&cell[start..]) {
        MARKER.clone_into(cell);
    }
}

/// Finds the part of a field's name that every spelling ends with.
pub(crate) fn name_finder(name: &str) -> Finder<'static> {
    Finder::new(name.rsplit('_').next().unwrap_or_default()).into_owned()
}

/// Adds the operators that follow a name in a folded text to a cell without values.
pub(crate) fn push_operators(cell: &mut String, name: &Finder<'_>, text: &[u8]) {
    if name.find(text).is_none() {
        return;
    }
    for (at, operator) in text.iter().enumerate().filter(|(_, byte)| OPERATOR_BYTES.contains(byte)) {
        if text[..at].trim_ascii_end().ends_with(name.needle()) && !cell.as_bytes().contains(operator) {
            cell.push_str(if cell.is_empty() { MARKER } else { "" });
            cell.push(char::from(*operator));
        }
    }
}

/// Tests a term on a cell, given its result for the stream's labels. Returns `None` if the text is needed.
pub(super) fn test(
    term: &FieldTerm,
    of_labels: Option<bool>,
    cell: Option<&str>,
    folded: &mut Vec<u8>,
) -> Option<bool> {
    if of_labels.is_none() && term.searches_text() && cell.is_none_or(|cell| cell.starts_with(MARKER)) {
        return None;
    }

    let Some(cell) = cell.filter(|_| of_labels != Some(true)) else { return of_labels.or(Some(false)) };
    match cell.strip_prefix(MARKER) {
        None => Some(cell.split(SEPARATOR).any(|value| term.accepts(value, folded))),
        Some("") => None,
        Some(operators) => {
            (of_labels.is_some() || !operators.as_bytes().contains(&term.operator())).then_some(false)
        }
    }
}
