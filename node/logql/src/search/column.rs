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

/// Whether a value is free of the bytes that structure a cell.
pub(crate) fn is_storable(value: impl AsRef<[u8]>) -> bool {
    !value.as_ref().iter().any(|byte| matches!(byte, 0x1e | 0x1f))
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

/// Whether a term accepts a value in a cell, or `None` if only the line can tell.
pub(crate) fn has_match(term: &FieldTerm, cell: &str, folded: &mut Vec<u8>) -> Option<bool> {
    // Nearly every cell is one value without escapes, and splitting it costs more than testing it.
    if !cell.bytes().any(|byte| byte.is_ascii_control() || byte == b'\\') {
        return Some(term.accepts(cell, folded));
    }

    match cell.strip_prefix(MARKER) {
        None if cell.split(SEPARATOR).any(|value| term.accepts(value, folded)) => Some(true),
        None if cell.split(SEPARATOR).any(|value| term.may_accept_as_written(value, folded)) => None,
        None => Some(false),
        Some(operators) => (!operators.is_empty()).then_some(false),
    }
}

/// Whether a cell has no value, but its entry may have a term as text.
pub(crate) fn may_spell(term: &FieldTerm, cell: &str) -> bool {
    cell.strip_prefix(MARKER)
        .is_some_and(|operators| term.searches_text() || operators.as_bytes().contains(&term.operator()))
}
