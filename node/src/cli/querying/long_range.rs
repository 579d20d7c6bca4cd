//! Divides a time range that exceeds the node's `max_query_length` among several requests.

use grapevine_logql::quantity::parse_duration;

/// The maximum length of a query in nanoseconds, if `error` says that it was exceeded.
pub(crate) fn length_limit(error: &anyhow::Error) -> Option<i64> {
    let text = error.to_string();
    let (_, details) = text.split_once("the query time range exceeds the limit")?;
    parse_duration(details.split_once("limit: ")?.1.split_once(')')?.0).filter(|length| *length > 0)
}

/// Inclusive ranges of at most `length` that cover `start..=end`. Each begins `gap` after the end of the previous one.
pub(crate) fn parts((start, end): (i64, i64), length: i64, gap: i64) -> impl Iterator<Item = (i64, i64)> {
    let starts = std::iter::successors(Some(start), move |at| at.checked_add(length)?.checked_add(gap));
    starts.take_while(move |at| *at <= end).map(move |at| (at, at.saturating_add(length).min(end)))
}
