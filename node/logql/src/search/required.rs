//! Derives the text that every match of a search contains, so that skip indexes can prune chunks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::field::FieldTerm;
use super::parse::{Condition, Term, parse};
use crate::formats::Formats;
use crate::stage::entry::colors::is_word_byte;
use crate::stage::entry::escapes::escape_start;

/// The maximum number of characters of a literal. A longer one prunes no more, and takes longer to compile.
const LITERAL_CHARACTERS_MAX: usize = 48;
/// The maximum number of alternatives. With more, few chunks are pruned.
const ALTERNATIVES_MAX: usize = 16;

/// Literals of which a matching entry contains at least one, ignoring case and color codes, in its line or in a metadata value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Required {
    /// The literals, none of which is empty.
    pub any_of: Vec<String>,
    /// Whether the value of a stream label may contain the literal instead.
    pub may_be_in_label: bool,
}

/// The requirements that every match of a search meets, the most selective first.
pub fn required(search: &str) -> Vec<Required> {
    required_with(search, &Formats::default())
}

/// Like [`required`], if these formats apply.
pub fn required_with(search: &str, formats: &Formats) -> Vec<Required> {
    let mut all = parse(search).map(|condition| of(&condition, formats)).unwrap_or_default();
    all.sort_by_key(|one| Reverse(selectivity(one)));
    all
}

fn selectivity(required: &Required) -> Option<usize> {
    required.any_of.iter().map(String::len).min()
}

fn of(condition: &Condition, formats: &Formats) -> Vec<Required> {
    match condition {
        Condition::Term(Term::Text(pattern)) => {
            // Up to release 0.5.0, indexes had the Turkish capital only as it is written.
            let is_uncertain =
                |c: char| c.is_ascii() && !is_word_byte(c as u8) || c == 'i' && pattern.has_dotted_capital;
            let runs = pattern.literals().flat_map(|text| text.split(is_uncertain));

            runs.filter_map(|text| literal(text, false)).collect()
        }
        Condition::Term(Term::Field(term)) if formats.has_constant(term.name()) => Vec::new(),
        // A multi-tenant query adds this label, so the index does not have it.
        Condition::Term(Term::Field(term)) if term.applies_to("__tenant_id__") => Vec::new(),
        Condition::Term(Term::Field(term)) => {
            Vec::from_iter(literal(&String::from_utf8_lossy(term.literal().needle()), true))
        }
        Condition::Not(_) | Condition::Term(Term::Level(_) | Term::Message(_)) => Vec::new(),
        Condition::All(parts) => parts.iter().flat_map(|part| of(part, formats)).collect(),
        Condition::Any(parts) => Vec::from_iter(of_alternatives(parts, formats)),
    }
}

/// Requires a text, or else an escape of one of its non-ASCII characters.
fn literal(text: &str, may_be_in_label: bool) -> Option<Required> {
    let start: String = text.chars().take(LITERAL_CHARACTERS_MAX).collect();
    let escapable = start
        .chars()
        .filter(|c| !c.is_ascii())
        .flat_map(|c| c.to_uppercase().chain([c]).chain(other_capital(c)));
    let escapes: BTreeSet<String> = escapable.map(escape_start).collect();
    let any_of = [start].into_iter().chain(escapes).collect();
    (!text.is_empty()).then_some(Required { any_of, may_be_in_label })
}

/// The character that has this lower case without being its upper case, such as the signs for ohm and angstrom.
fn other_capital(lower: char) -> Option<char> {
    ['\u{2126}', '\u{212b}', '\u{1e9e}'].into_iter().find(|capital| capital.to_lowercase().eq([lower]))
}

/// Joins the most selective requirement of each alternative.
fn of_alternatives(parts: &[Condition], formats: &Formats) -> Option<Required> {
    let mut all = Required::default();
    for part in parts {
        let best = of(part, formats).into_iter().max_by_key(selectivity)?;
        all.any_of.extend(best.any_of);
        all.may_be_in_label |= best.may_be_in_label;
    }
    (all.any_of.len() <= ALTERNATIVES_MAX).then_some(all)
}

/// A term such as `app:shop` that every match of a search meets.
#[derive(Debug)]
pub struct RequiredValue(Box<FieldTerm>);

impl RequiredValue {
    /// Whether the term applies to a label.
    pub fn applies_to(&self, label: &str) -> bool {
        self.0.applies_to(label)
    }

    /// Whether a value of that label matches.
    pub fn accepts(&self, value: &str) -> bool {
        self.0.accepts(value, &mut Vec::new())
    }

    /// The value, as it was typed.
    pub fn value(&self) -> &str {
        &self.0.value
    }
}

/// The terms with a literal value that every match of a search meets.
pub fn required_values(search: &str) -> Vec<RequiredValue> {
    fn collect(condition: Condition) -> Vec<RequiredValue> {
        match condition {
            Condition::All(parts) => parts.into_iter().flat_map(collect).collect(),
            Condition::Term(Term::Field(term)) if !term.literal().needle().is_empty() => {
                vec![RequiredValue(term)]
            }
            _ => Vec::new(),
        }
    }
    parse(search).map(collect).unwrap_or_default()
}
