//! Notes about a search that has results, but takes in or leaves out the lines of a service by surprise.

use super::probe::Probe;
use super::terms::{Term, Terms};
use super::{CHECKS_MAX, Evidence, Note};

pub(super) fn is_suspect(term: &Term<'_>) -> bool {
    excluded_name(term).is_some() || unit_of_daemon(term).is_some()
}

pub(super) async fn check(probe: &Probe<'_, impl Evidence>, terms: &Terms<'_>) -> Option<Note> {
    for term in Vec::from_iter(terms.iter().filter(|term| is_suspect(term)).take(CHECKS_MAX)) {
        if let Some(name) = excluded_name(term)
            && probe.has_line(&[probe.search, &format!("service={name}")]).await?
        {
            let message = format!(
                "`{name}` is a service, but a word matches only the text of a line; write `-service:{name}`"
            );
            return Some(
                probe.note(message, Some(probe.replaced(term.place.clone(), &format!("service:{name}")))),
            );
        }

        if let Some(unit) = unit_of_daemon(term) {
            let corrected: String = probe
                .replaced(term.place.clone(), &format!("({} OR {})", term.alone(), term.with_value(unit)));

            if probe.has_more(&corrected).await? {
                let message = format!("`{}` leaves out the lines of `{unit}`", term.alone());
                return Some(probe.note(message, Some(corrected)));
            }
        }
    }
    None
}

/// The word of `-nginx`. Rows show the name of their service, so it seems to be part of their text.
fn excluded_name<'s>(term: &Term<'s>) -> Option<&'s str> {
    let word: &str = term.word().filter(|_| term.is_negated && term.is_outermost)?;

    is_name(word).then_some(word)
}

/// The `ssh` of `service:sshd`. The journal names a line after its unit, or after its program if that has ended meanwhile.
fn unit_of_daemon<'s>(term: &Term<'s>) -> Option<&'s str> {
    let is_service: bool = term.prefix.is_some_and(|prefix| ["service", "unit"].contains(&prefix.name));
    let name: &str = (is_service && term.is_required() && term.is_equality()).then_some(term.value.source)?;

    name.strip_suffix('d').filter(|unit| is_name(unit))
}

fn is_name(word: &str) -> bool {
    word.len() > 1
        && word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}
