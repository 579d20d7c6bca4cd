//! Keeps a new delete request from taking the lines that a comparison cannot judge.
//!
//! A query with `status>=500` also returns `status=ok`, with an error label for its reader. A deletion has no reader.

use grapevine_logql::ast::{LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::labels::ERROR_LABEL;

/// The query for the lines that pass its comparisons. `log` is the parsed `query`.
/// One that tests for errors itself stays as it is.
pub fn without_errors(query: &str, log: &LogExpr) -> String {
    let has_comparison =
        log.stages.iter().any(|stage| matches!(stage, Stage::LabelFilter(filter) if compares(filter)));
    if !has_comparison || query.contains(ERROR_LABEL) {
        return query.to_owned();
    }

    let mut log = log.clone();
    let matcher = Matcher { name: ERROR_LABEL.to_owned(), op: MatchOp::Equal, value: String::new() };
    log.stages.push(Stage::LabelFilter(LabelFilter::Text(matcher)));
    log.to_string()
}

fn compares(filter: &LabelFilter) -> bool {
    match filter {
        LabelFilter::Text(_) => false,
        LabelFilter::And(one, other) | LabelFilter::Or(one, other) => compares(one) || compares(other),
        LabelFilter::Number { .. }
        | LabelFilter::Duration { .. }
        | LabelFilter::Bytes { .. }
        | LabelFilter::Ip { .. } => true,
    }
}
