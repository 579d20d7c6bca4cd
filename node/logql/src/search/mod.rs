//! `| __search__="level:error -healthz"`: the search syntax of the web UI and the command line, as an extension of LogQL.
//!
//! Standard stages cannot express it, because they can neither search all metadata values nor join a line filter and a
//! label filter with `or`. Like `__any__`, the filter tests the entry as it is stored and adds no labels.

mod escapes;
mod field;
mod filter;
mod lex;
mod parse;
mod required;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use self::filter::{SearchFilter, StreamSearch};
pub(crate) use self::parse::parse;
pub use self::required::{Required, required};
use crate::ast::{LabelFilter, MatchOp, Stage};

/// The reserved label name of the filter.
pub const SEARCH_LABEL: &str = "__search__";

/// The search text of a stage, if it is a `__search__` filter.
pub fn text_of(stage: &Stage) -> Option<&str> {
    let Stage::LabelFilter(LabelFilter::Text(matcher)) = stage else { return None };
    (matcher.name == SEARCH_LABEL && matcher.op == MatchOp::Equal).then_some(&matcher.value)
}
