//! Notes about a phrase that was copied from a row, which can show a line in another order and with other words.
//!
//! A phrase does not match that form, because searches also decide which lines a pipeline drops.

use super::probe::Probe;
use super::terms::{Term, Terms, as_value};
use super::{CHECKS_MAX, Evidence, Example, Note};
use crate::formats::Formats;
use crate::line_summary::Summarizer;
use crate::search::level::Level;
use crate::search::lex::quoted;
use crate::search::text::{FoldedLine, fold};

/// The maximum number of words in a correction.
const WORDS_MAX: usize = 32;
/// A row starts with at most a site, two hosts, a service and a program.
const SOURCE_WORDS_MAX: usize = 5;

pub(super) fn is_suspect(term: &Term<'_>) -> bool {
    let text = &term.value.text;

    term.prefix.is_none()
        && term.value.is_quoted
        && !term.is_negated
        && (without_source(text).is_some()
            || text.contains('=')
            || text.contains("  ")
            || text.contains([' ', '?']) && words(text).any(is_value))
}

pub(super) async fn check(probe: &Probe<'_, impl Evidence>, terms: &Terms<'_>, notes: &mut Vec<Note>) {
    for term in Vec::from_iter(terms.iter().filter(|term| is_suspect(term)).take(CHECKS_MAX)) {
        if probe.finds_nothing(&[term.value.source]).await.is_none() {
            continue;
        }
        let Some(parts) = Box::pin(parts_in_line(probe, &term.value.text)).await else { continue };

        let parts = if term.is_required() { parts } else { format!("( {parts} )") };
        let message =
            format!("no line contains {} as it is written, but rows show its parts", term.value.source);
        notes.push(probe.note(message, Some(probe.replaced(term.place.clone(), &parts))));
    }
}

/// A search for the parts of a phrase that the line of its row has.
async fn parts_in_line(probe: &Probe<'_, impl Evidence>, mut phrase: &str) -> Option<String> {
    if let Some((source, message)) = without_source(phrase) {
        let examples = probe.examples(&[&quoted(message)]).await?;
        if examples.iter().any(|example| has_words(example, source)) {
            return Some(quoted(message));
        }
        if examples.is_empty() {
            phrase = message;
        }
    }

    let values = Vec::from_iter(words(phrase).filter(|word| is_value(word)).map(as_value));
    let longest = words(phrase).max_by_key(|word| (is_value(word), word.len())).map(as_value)?;

    for search in Vec::from_iter((values.len() > 1).then(|| values.join(" ")).into_iter().chain([longest])) {
        let examples = probe.examples(&[&search]).await?;
        let Some(example) = examples.iter().find(|example| is_shown(phrase, example)) else { continue };

        let mut line = FoldedLine::default();
        let line = line.of(&example.line);
        let is_in_line =
            |word: &&str| memchr::memmem::find(line, fold(word.as_bytes(), &mut Vec::new())).is_some();
        return Some(Vec::from_iter(words(phrase).filter(is_in_line).map(as_value)).join(" "));
    }

    // A row shows the members of a JSON line as pairs.
    let pairs = Some(phrase.trim()).filter(|phrase| phrase.contains('='))?;
    probe.finds(&[pairs]).await.map(|()| pairs.to_owned())
}

/// Splits a phrase after what a row shows before a message of several words: `web-1 sshd: `, `ERROR `, or both.
fn without_source(phrase: &str) -> Option<(&str, &str)> {
    let rest = phrase.split_once(": ").filter(|(source, _)| source.split(' ').count() <= SOURCE_WORDS_MAX);
    let rest = rest.map_or(phrase, |(_, rest)| rest);

    let is_level =
        |word: &str| !word.contains(char::is_lowercase) && Level::of_word(word.as_bytes()).is_some();
    let message =
        rest.split_once(' ').filter(|(first, _)| is_level(first)).map_or(rest, |(_, message)| message);
    (message.len() < phrase.len() && message.trim().contains(' '))
        .then(|| phrase.split_at(phrase.len() - message.len()))
}

/// Whether the line or the labels of an example have each word of a text.
fn has_words(example: &Example, text: &str) -> bool {
    let line = String::from_utf8_lossy(&example.line).to_lowercase();

    words(text).all(|word| {
        line.contains(&word.to_lowercase())
            || example.labels.iter().any(|(_, value)| value.eq_ignore_ascii_case(word))
    })
}

/// The words without the punctuation around them, and without the unit that a summary adds to a number.
fn words(phrase: &str) -> impl Iterator<Item = &str> {
    let trimmed =
        phrase.split([' ', '?']).map(|word| word.trim_matches(|c: char| !c.is_alphanumeric() && c != '/'));
    let bare = trimmed.map(|word| {
        let number = word.strip_suffix("ms").or_else(|| word.strip_suffix('s'));
        number.filter(|number| number.parse::<f64>().is_ok()).unwrap_or(word)
    });

    bare.filter(|word| !word.is_empty()).take(WORDS_MAX)
}

/// Whether a word probably comes from the line, and not from the template of a summary.
fn is_value(word: &str) -> bool {
    word.contains(|c: char| c.is_ascii_digit() || c == '/')
}

fn is_shown(phrase: &str, example: &Example) -> bool {
    let labels = Vec::from_iter(example.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let summary = Summarizer::new(&[]).summarize(&Formats::default(), &labels, &example.line, &[]);
    let normalized = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();

    normalized(&summary.row()).contains(&normalized(phrase))
}
