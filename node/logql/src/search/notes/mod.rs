//! Notes about terms that probably do not mean what was typed, and about the cause of an empty result.
//!
//! A note never changes what a search means. The text of a search only raises a suspicion, and small queries must confirm it.
//! If one of them fails, there is no note.

mod empty;
mod fields;
mod grep;
mod probe;
mod rows;
mod services;
mod sources;
mod spellings;
mod syntax;
mod terms;
#[cfg(test)]
pub(super) mod tests;
mod units;
mod values;

use std::pin::Pin;

use serde::{Deserialize, Serialize};

use self::probe::Probe;
use self::terms::Terms;
use super::text_of;
use crate::ast::{LogExpr, Matcher};

/// The maximum number of searches in a query, and of terms of each kind in a search, that are checked.
const CHECKS_MAX: usize = 8;

/// What is suspicious about a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The search that it is about.
    pub search: String,
    /// It can contain text from the search and from logs.
    pub message: String,
    /// A search to use instead, or a whole LogQL query if it starts with `{`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub correction: Option<String>,
}

/// A line of a query's result.
#[derive(Debug)]
pub struct Example {
    /// Its text.
    pub line: Vec<u8>,
    /// Its labels, its metadata and the labels that the query has extracted.
    pub labels: Vec<(String, String)>,
}

/// The logs in the time range of a search. Each method returns `None` if it has no complete result.
pub trait Evidence: Sync {
    /// The newest lines of a query.
    fn lines(&self, log: LogExpr, limit: usize) -> impl Future<Output = Option<Vec<Example>>> + Send;

    /// The names of the labels of some streams.
    fn label_names(&self, selector: &[Matcher]) -> impl Future<Output = Option<Vec<String>>> + Send;

    /// The values of one of them.
    fn label_values(
        &self,
        selector: &[Matcher],
        name: &str,
    ) -> impl Future<Output = Option<Vec<String>>> + Send;
}

/// Which terms are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checks {
    /// All of them.
    All,
    /// Those on stream labels that every match needs. A note about one of them means that the query has no result.
    Labels,
}

/// Whether a query may get notes. If not, there is no need to ask for them.
pub fn may_have_notes(log: &LogExpr) -> bool {
    log.stages.iter().filter_map(text_of).any(|search| {
        let terms = Terms::of(search);

        empty::is_suspect(&terms)
            || terms.iter().any(|term| {
                term.prefix.is_some()
                    || rows::is_suspect(term)
                    || services::is_suspect(term)
                    || spellings::is_suspect(term)
                    || syntax::is_suspect(term)
            })
    })
}

/// Adds the notes for the searches of a query. Those that it has added remain if the caller stops waiting.
pub fn find<'a>(
    log: &'a LogExpr,
    evidence: &'a impl Evidence,
    checks: Checks,
    notes: &'a mut Vec<Note>,
) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
    Box::pin(check(log, evidence, checks, notes))
}

async fn check(log: &LogExpr, evidence: &impl Evidence, checks: Checks, notes: &mut Vec<Note>) {
    let searches = log.stages.iter().enumerate().filter_map(|(at, stage)| Some((at, text_of(stage)?)));

    for (stage, search) in Vec::from_iter(searches.take(CHECKS_MAX)) {
        let probe = Probe { log, stage, search, evidence };
        let terms = Terms::of(search);
        let earlier: usize = notes.len();

        if checks == Checks::All {
            syntax::check(&probe, &terms, notes).await;
            spellings::check(&probe, &terms, notes).await;
        }
        if checks == Checks::All && notes.len() == earlier {
            notes.extend(Box::pin(services::check(&probe, &terms)).await);
        }
        fields::check(&probe, &terms, checks, notes).await;
        if checks == Checks::All {
            rows::check(&probe, &terms, notes).await;
        }
        if checks == Checks::All && notes.len() == earlier {
            notes.extend(Box::pin(empty::check(&probe, &terms)).await);
        }
    }
}
