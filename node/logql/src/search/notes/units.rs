//! Notes about numbers that cannot be compared as they are written.

use std::collections::BTreeSet;

use super::probe::Probe;
use super::terms::{Term, Terms};
use super::{Evidence, Note};
use crate::ast::CompareOp;
use crate::search::field::Test;
use crate::search::lex::Operator;
use crate::value::{parse_bytes, parse_duration, parse_number};

/// The units of durations, each with its other spellings in the singular.
const UNITS: [(&str, &[&str]); 5] = [
    ("us", &["usec", "micro", "microsecond"]),
    ("ms", &["msec", "milli", "millisecond"]),
    ("s", &["sec", "second"]),
    ("m", &["min", "minute"]),
    ("h", &["hr", "hour"]),
];

/// `status:5xx` and `status:50x`. The correction also has the other classes of the search.
pub(super) fn status_class(
    probe: &Probe<'_, impl Evidence>,
    terms: &Terms<'_>,
    term: &Term<'_>,
) -> Option<Note> {
    status_range(term)?;

    let mut corrected = probe.search.to_owned();
    for (place, range) in
        terms.iter().rev().filter_map(|term| Some((term.place.clone(), status_range(term)?)))
    {
        corrected.replace_range(place, &range);
    }

    let message = format!("`{}` is searched for as text; a class of statuses needs a range", term.value.text);
    Some(probe.note(message, Some(corrected)))
}

fn status_range(term: &Term<'_>) -> Option<String> {
    let prefix = term.prefix.filter(|_| term.is_equality())?;
    let class = term.value.text.to_ascii_lowercase();
    let is_own = term.place != term.value_place();
    let name = if is_own { prefix.source.to_owned() } else { format!("{}:", prefix.name) };

    matches!(class.as_bytes(), [b'1'..=b'5', b'0'..=b'9' | b'x', b'x'])
        .then(|| format!("{name}[{} TO {}]", class.replace('x', "0"), class.replace('x', "9")))
}

/// `duration>2sec`, which is a word.
pub(super) fn unreadable_limit(probe: &Probe<'_, impl Evidence>, term: &Term<'_>) -> Option<Note> {
    let limit = term.value.text.as_str();
    let op = comparison(term).filter(|_| limit.starts_with(|c: char| c.is_ascii_digit()))?;
    if Test::of_bounds(&[(op, limit)]).is_some() {
        return None;
    }

    let (number, word) = split_unit(limit);
    let corrected =
        duration_unit(word).map(|unit| probe.replaced(term.value_place(), &format!("{number}{unit}")));
    let message = format!("`{limit}` is not a number, a duration such as `1.5s` or a size such as `10KB`");
    Some(probe.note(message, corrected))
}

/// A number that is compared with durations or sizes, or a duration that is compared with numbers.
pub(super) fn other_kind(
    probe: &Probe<'_, impl Evidence>,
    terms: &Terms<'_>,
    term: &Term<'_>,
    values: &BTreeSet<&str>,
) -> Option<Note> {
    let limit =
        term.bounds.map_or(term.value.text.as_str(), |[low, high]| if high == "*" { low } else { high });
    let name = term.prefix.filter(|_| term.bounds.is_some() || comparison(term).is_some())?.name;
    let is_number = |text: &&str| parse_number(text).is_ok();
    let has_unit =
        |text: &&str| !is_number(text) && (parse_duration(text).is_ok() || parse_bytes(text).is_ok());

    if !is_number(&limit) {
        let example = values.iter().copied().rfind(is_number).filter(|_| parse_duration(limit).is_ok())?;
        let message = format!(
            "`{name}` has numbers without a unit, such as `{example}`, which `{limit}` never matches"
        );
        return (!values.iter().any(has_unit)).then(|| probe.note(message, None));
    }

    let examples = Vec::from_iter(values.iter().copied().filter(has_unit));
    let uses =
        |example: &&str| examples.iter().filter(|other| split_unit(other).1 == split_unit(example).1).count();
    let example = examples.iter().copied().max_by_key(uses)?;

    // In `took>2 s`, the unit is the next term.
    let next = terms.iter().position(|other| other.place == term.place).and_then(|index| terms.after(index));
    let typed = next.and_then(|next| Some((duration_unit(next.word()?)?, next.place.end)));
    let usual = if parse_duration(example).is_ok() { split_unit(example).1 } else { "B" };
    let (unit, end) = typed.unwrap_or((usual, term.place.end));

    let with_unit = |word: &str| {
        let number = word.trim_end_matches([']', '}']);
        let unit = if number.ends_with(|c: char| c.is_ascii_digit()) { unit } else { "" };
        format!("{number}{unit}{}", &word[number.len()..])
    };
    let value = Vec::from_iter(term.value.text.split(' ').map(with_unit)).join(" ");
    let corrected = probe.replaced(term.value_place().start..end, &value);

    let message =
        format!("`{name}` has values with a unit, such as `{example}`, which a plain number never matches");
    Some(probe.note(message, Some(corrected)))
}

fn comparison(term: &Term<'_>) -> Option<CompareOp> {
    match term.prefix?.operator {
        Operator::Compare(op) if !term.is_equality() && term.bounds.is_none() => Some(op),
        _ => None,
    }
}

/// Splits a text before the letters at its end.
fn split_unit(text: &str) -> (&str, &str) {
    text.split_at(text.trim_end_matches(char::is_alphabetic).len())
}

fn duration_unit(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    let singular = word.strip_suffix('s').unwrap_or(&word);

    UNITS.iter().find(|(unit, others)| *unit == word || others.contains(&singular)).map(|(unit, _)| *unit)
}
