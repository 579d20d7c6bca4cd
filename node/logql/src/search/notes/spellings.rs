//! Notes about a term that finds nothing, but would find lines as other search languages read it.

use super::probe::Probe;
use super::terms::{Term, Terms, as_value};
use super::{CHECKS_MAX, Evidence, Note};
use crate::search::lex::quoted;
use crate::stage::entry::general::{self, GeneralScratch};
use crate::stage::extract::Flow;

/// The marks that open and close a phrase elsewhere.
const QUOTES: [(char, char); 4] = [('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];
/// The maximum number of values of a pasted array.
const ELEMENTS_MAX: usize = 16;

/// Another term, and why it is needed.
struct Reading {
    term: String,
    reason: &'static str,
}

pub(super) fn is_suspect(term: &Term<'_>) -> bool {
    reading(term).is_some() || QUOTES.iter().any(|(open, _)| term.value.source.starts_with(*open))
}

pub(super) async fn check(probe: &Probe<'_, impl Evidence>, terms: &Terms<'_>, notes: &mut Vec<Note>) {
    for index in Vec::from_iter((0..terms.len()).filter(|index| is_suspect(&terms[*index])).take(CHECKS_MAX))
    {
        notes.extend(confirm(probe, terms, index).await);
    }
}

async fn confirm(probe: &Probe<'_, impl Evidence>, terms: &Terms<'_>, index: usize) -> Option<Note> {
    let term = &terms[index];
    let (Reading { term: other, reason }, end) =
        phrase(probe.search, terms, index).or_else(|| Some((reading(term)?, term.place.end)))?;

    probe.finds_nothing(&[&term.alone()]).await?;
    probe.finds(&[&other]).await?;

    // The other term has its own name, and lacks the negation of `!=`.
    let is_negated =
        term.place != term.value_place() && term.prefix.is_some_and(|prefix| prefix.is_negated());
    let place = term.place.start..end;
    let message = format!("`{}` finds nothing; {reason}", &probe.search[place.clone()]);
    Some(
        probe.note(
            message,
            Some(probe.replaced(place, &format!("{}{other}", if is_negated { "-" } else { "" }))),
        ),
    )
}

/// `'connection refused'`, with the end of its last term.
fn phrase(search: &str, terms: &Terms<'_>, index: usize) -> Option<(Reading, usize)> {
    let term = &terms[index];
    let (open, close) = QUOTES.into_iter().find(|(open, _)| term.value.source.starts_with(*open))?;
    let start = term.value_place().start + open.len_utf8();

    let mut ends = terms[index..].iter().map(|last| last.place.end);
    let (text, end) = ends.find_map(|end| Some((search[start..end].strip_suffix(close)?, end)))?;
    Some((
        Reading { term: term.with_value(&quoted(text)), reason: "a phrase needs straight double quotes" },
        end,
    ))
}

fn reading(term: &Term<'_>) -> Option<Reading> {
    let text = (!term.value.is_quoted && (term.prefix.is_none() || term.is_equality()))
        .then_some(term.value.source)?;
    let is_word = |text: &&str| text.starts_with(char::is_alphanumeric);
    let reading = |term: String, reason: &'static str| Some(Reading { term, reason });

    if let Some(rest) = text.strip_prefix('!').filter(is_word) {
        return reading(format!("-{}", term.with_value(rest)), "a term is negated with `-`");
    }
    if let Some(rest) = text.strip_prefix('+').filter(|rest| rest.starts_with(char::is_alphabetic)) {
        return reading(term.with_value(rest), "all terms must match, so `+` is not needed");
    }
    if is_word(&text) && has_other_wildcard(text) {
        let starred = [".*", ".+", ".?", "?"]
            .iter()
            .fold(text.to_owned(), |text, wildcard| text.replace(wildcard, "*"));
        let mut characters = Vec::from_iter(starred.chars());
        characters.dedup_by(|one, other| *one == '*' && *other == '*');
        return reading(term.with_value(&String::from_iter(characters)), "the only wildcard is `*`");
    }

    let name = term.prefix?.name;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((low, high)) = text.split_once("..").or_else(|| text.split_once('-'))
        && is_number(low)
        && is_number(high)
        && low.len() == high.len()
        && low < high
    {
        return reading(format!("{name}:[{low} TO {high}]"), "a range is written with `TO`");
    }
    if text.starts_with(['[', '{']) {
        return reading(elements(name, text)?, "each value of an array or an object is searched on its own");
    }

    let values = Vec::from_iter(text.split([',', '|']).map(as_value));
    (values.len() > 1 && text.split([',', '|']).all(|value| is_word(&value))).then(|| Reading {
        term: term.with_value(&format!("({})", values.join(" OR "))),
        reason: "alternatives are joined with `OR`",
    })
}

/// A question mark can also end a sentence, or start the query of a URL.
fn has_other_wildcard(text: &str) -> bool {
    let inner = text.strip_suffix('?').unwrap_or(text);

    !text.contains('/') && [".*", ".+", "?"].iter().any(|wildcard| inner.contains(wildcard))
}

/// A term for each value in a field's JSON, as a row shows it.
fn elements(name: &str, json: &str) -> Option<String> {
    let document = format!(r#"{{"{name}":{json}}}"#);
    let mut terms: Vec<String> = Vec::new();

    general::scan(document.as_bytes(), 0, &[], &mut GeneralScratch::default(), &mut |mut field| {
        let value = as_value(&String::from_utf8_lossy(field.value()));
        terms.push(format!("{}={value}", field.name));
        if terms.len() < ELEMENTS_MAX { Flow::Continue } else { Flow::Done }
    });
    (!terms.is_empty()).then(|| format!("({})", terms.join(" ")))
}
