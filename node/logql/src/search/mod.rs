//! `| __search__="level>=error -healthz"`: the search syntax of the web UI and the command line, as an extension of LogQL.
//!
//! Standard stages cannot express it, because they can neither search all metadata values nor join a line filter and a
//! label filter with `or`. Like `__any__`, the filter tests the entry as it is stored. It adds no labels, but
//! `detected_level` becomes the level that the search sees.

mod address;
pub(crate) mod column;
mod field;
mod filter;
pub(crate) mod highlight;
pub(crate) mod letters;
pub(crate) mod level;
mod lex;
#[cfg(test)]
mod meaning_tests;
pub mod notes;
mod parse;
#[cfg(test)]
mod paste_tests;
mod required;
pub(crate) mod shape;
mod strict;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeSet;

pub use self::field::verbatim_part;
pub(crate) use self::field::{FieldTerm, OPERATOR_BYTES, applies};
pub(crate) use self::filter::{SearchFilter, StreamSearch};
use self::lex::{Lexer, Token, Value};
pub(crate) use self::parse::{Condition, Term, parse};
pub use self::required::{Required, required};
pub use self::required::{RequiredValue, required_values, required_with};
pub use self::strict::validate;
pub(crate) use self::text::{FoldedLine, fold};
use crate::ast::{LabelFilter, MatchOp, Stage};
pub use crate::stage::entry::is_fields_stage;

/// The reserved label name of the filter.
pub const SEARCH_LABEL: &str = "__search__";
/// Another name of the filter, which release 0.7.0 sends in some subqueries.
pub(crate) const SEARCH_LABEL_VERSION_2: &str = "__search2__";

/// The search text of a stage, if it is a `__search__` filter.
pub fn text_of(stage: &Stage) -> Option<&str> {
    let Stage::LabelFilter(LabelFilter::Text(matcher)) = stage else { return None };
    (matcher.name == SEARCH_LABEL && matcher.op == MatchOp::Equal).then_some(&matcher.value)
}

/// The negated terms that all lines of a search must satisfy, apart from those on the level. They hide lines that the user knows.
pub fn exclusions(search: &str) -> Vec<&str> {
    let mut terms: Vec<&str> = Vec::new();
    let mut start: Option<usize> = None;
    let mut depth: usize = 0;
    let mut has_level: bool = false;

    for (token, place) in Lexer::with_places(search) {
        match &token {
            Token::Term(None, word) if depth == 0 && matches!(word.source, "OR" | "||") => return Vec::new(),
            Token::Term(None, Value { source: "NOT", .. }) | Token::Minus => {
                start = start.or((depth == 0).then_some(place.start));
                continue;
            }
            Token::Open(_) => depth += 1,
            Token::Close => depth = depth.saturating_sub(1),
            Token::Term(..) | Token::Range(..) => {}
        }
        if let Token::Term(Some(prefix), _) | Token::Open(Some(prefix)) = &token {
            has_level |=
                depth <= usize::from(matches!(token, Token::Open(_))) && prefix.name.ends_with("level");
        }

        if depth == 0 {
            terms.extend(start.take().filter(|_| !has_level).map(|start| &search[start..place.end]));
            has_level = false;
        }
    }
    terms
}

/// The normalized names of the fields that a search tests.
pub fn field_names(search: &str) -> Vec<String> {
    let mut names = BTreeSet::new();

    if let Ok(condition) = parse(search) {
        condition.visit(&mut |term| {
            if let Term::Field(term) = term {
                names.insert(term.name().to_owned());
            }
        });
    }
    Vec::from_iter(names)
}
