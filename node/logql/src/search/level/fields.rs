//! Reads the level that a field, a label or the metadata states.

use super::Level;
use crate::level::LEVEL_LABEL;
use crate::severity::{FIELDS, Severity};
use crate::stage::entry::general::{self, GeneralScratch, Syntax};
use crate::stage::extract::Flow;

/// The best field so far: whether it is a number, the rank of its name, and its level.
type Candidate = (bool, usize, Level);

/// Selects the field of a line that states its level.
#[derive(Default)]
pub(super) struct BestField(Option<Candidate>);

impl BestField {
    pub(super) fn add(&mut self, own_names: &[String], name: &str, value: &[u8], syntax: Syntax) -> Flow {
        // In text, `level=50` is more likely a measurement.
        let found =
            candidate(own_names, name, value).filter(|(is_number, ..)| !is_number || syntax == Syntax::Json);

        self.0 = self.0.into_iter().chain(found).min();
        if matches!(self.0, Some((false, 0, _))) { Flow::Done } else { Flow::Continue }
    }

    pub(super) fn level(&self) -> Option<Level> {
        self.0.map(|(.., level)| level)
    }
}

pub(super) fn first_field(own_names: &[String], line: &[u8], scratch: &mut GeneralScratch) -> Option<Level> {
    let mut best = BestField::default();

    general::scan(line, 0, &[], scratch, &mut |field| {
        best.add(own_names, field.name, field.raw, field.syntax)
    });
    best.level()
}

pub(super) fn of_pairs(own_names: &[String], pairs: &[(&str, &str)]) -> Option<Level> {
    let stated = pairs.iter().filter_map(|(name, value)| candidate(own_names, name, value.as_bytes()));

    stated.min().map(|(.., level)| level)
}

fn candidate(own_names: &[String], name: &str, value: &[u8]) -> Option<Candidate> {
    let is_same = |(a, b): (u8, u8)| a.eq_ignore_ascii_case(&b) || b == b'_' && !a.is_ascii_alphanumeric();
    let is_name = |known: &str| known.len() == name.len() && known.bytes().zip(name.bytes()).all(is_same);
    let usual = FIELDS.iter().chain(&["loglevel", LEVEL_LABEL]).copied();
    let rank = own_names.iter().map(String::as_str).chain(usual).position(is_name)?;
    match Level::of_word(value.trim_ascii()).filter(Level::is_known) {
        Some(level) => Some((false, rank, level)),
        None => Some((true, rank, Level::of_severity(Severity::of_number(name.as_bytes(), value)?)?)),
    }
}
