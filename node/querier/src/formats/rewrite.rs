//! Changes the log queries inside a subquery.

use grapevine_logql::ast::{Expr, LabelFilter, LogExpr, MatchOp, Matcher, SampleExpr, Stage};
use grapevine_logql::formats::is_stage;
use grapevine_logql::limits::QUERY_BYTES_MAX;
use grapevine_logql::print::to_query;
use grapevine_logql::search::SEARCH_LABEL;

use crate::response::error::QueryError;

/// The stage that searches for some terms.
pub(crate) fn search_stage(terms: &str) -> Stage {
    let search = Matcher { name: SEARCH_LABEL.to_owned(), op: MatchOp::Equal, value: terms.to_owned() };

    Stage::LabelFilter(LabelFilter::Text(search))
}

/// A log query without its custom formats.
pub(crate) fn without_formats(log: &LogExpr) -> LogExpr {
    let stages = log.stages.iter().filter(|stage| !is_stage(stage)).cloned().collect();

    LogExpr { selector: log.selector.clone(), stages }
}

/// Replaces each occurrence of a log query in a metric query.
pub(crate) fn replace_log(query: &mut SampleExpr, old: &LogExpr, new: &LogExpr) {
    match query {
        SampleExpr::Range(range) if range.range.log == *old => range.range.log = new.clone(),
        SampleExpr::Vector(vector) => replace_log(&mut vector.inner, old, new),
        SampleExpr::LabelReplace(replace) => replace_log(&mut replace.inner, old, new),
        SampleExpr::Binary(binary) => {
            replace_log(&mut binary.lhs, old, new);
            replace_log(&mut binary.rhs, old, new);
        }
        SampleExpr::Range(_) | SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
    }
}

/// The text of a changed query, unless other nodes would reject its length.
pub(crate) fn checked_text(query: &Expr) -> Result<String, QueryError> {
    Some(to_query(query)).filter(|text| text.len() < QUERY_BYTES_MAX).ok_or_else(|| {
        QueryError::Bad(format!(
            "the query and the custom log formats exceed {} KiB together; shorten the query, or delete formats",
            QUERY_BYTES_MAX >> 10
        ))
    })
}
