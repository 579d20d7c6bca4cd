//! The wire format of label queries. Selectors are sent as text, like queries.

use bincode::{Decode, Encode};
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::parse::{parse_log, parse_matchers};
use grapevine_logql::print::to_query;

/// A time range: its first and last timestamp, in nanoseconds.
pub type Bounds = (i64, i64);

/// A request for a label query.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LabelRequest {
    /// Label names.
    Names {
        /// The stream selector.
        selector: String,
        /// The time range.
        range: Bounds,
    },
    /// The values of a label.
    Values {
        /// The label.
        name: String,
        /// The stream selector.
        selector: String,
        /// The time range.
        range: Bounds,
    },
    /// Series.
    Series {
        /// The stream selectors, of which at least one must match.
        groups: Vec<String>,
        /// The time range.
        range: Bounds,
    },
    /// Total counts of streams, chunks, lines and bytes.
    Totals {
        /// The stream selector.
        selector: String,
        /// The time range.
        range: Bounds,
    },
    /// Volumes by group.
    Volumes {
        /// The stream selector.
        selector: String,
        /// The time range.
        range: Bounds,
        /// The labels to group by, or `None` for all labels.
        labels: Option<Vec<String>>,
        /// Whether to group by label name.
        by_name: bool,
        /// The intervals of the range, in ascending order.
        parts: Vec<Bounds>,
    },
    /// Line templates.
    Patterns {
        /// The log query.
        query: String,
        /// The time range.
        range: Bounds,
        /// The width of the time buckets, in nanoseconds.
        step: i64,
    },
}

/// Formats a selector for sending. One that selects everything becomes an empty string.
pub(crate) fn selector_text(selector: &[Matcher]) -> String {
    if selector.is_empty() {
        return String::new();
    }
    to_query(&Expr::Log(LogExpr { selector: selector.to_vec(), stages: Vec::new() }))
}

/// Parses a stream selector.
///
/// # Errors
/// The text is not a valid selector.
pub(crate) fn selector_of(text: &str) -> Result<Vec<Matcher>, Refusal> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    parse_matchers(text).map_err(|error| invalid(&error))
}

/// Parses a log query.
///
/// # Errors
/// The text is not a valid log query.
pub(crate) fn log_of(text: &str) -> Result<LogExpr, Refusal> {
    parse_log(text).map_err(|error| invalid(&error))
}

/// Rejects a request that the querying node accepted but this node cannot parse, which means that their versions
/// differ.
pub fn invalid(error: &dyn ToString) -> Refusal {
    Refusal::new(RefusalCode::Invalid, error.to_string())
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse_selector;

    use super::{selector_of, selector_text};

    #[test]
    fn selectors_round_trip() {
        for text in [r#"{a="b"}"#, r#"{a=~"x|y.*", b!="\"q\\", c!~".+"}"#] {
            let selector = parse_selector(text).unwrap();
            assert_eq!(selector_of(&selector_text(&selector)).unwrap(), selector, "{text}");
        }
        assert_eq!(selector_of(&selector_text(&[])).unwrap(), []);
        assert!(selector_of("{").is_err());
    }
}
