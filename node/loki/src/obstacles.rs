//! Recognizes the limits that can reject an import's old entries, or the queries that verify them.

use grapevine_logql::quantity::parse_duration;
use serde_json::Value;

/// The longest time range of a verifying query, in nanoseconds: a day and a millisecond.
const QUERY_RANGE_MAX: i64 = 86_400_001_000_000;
/// A verifying query has one matcher for each label name of the tenant. This many are enough in practice.
const MATCHERS_MAX: u64 = 1000;

/// Whether the limit `name` with this value can make an import fail.
pub(crate) fn may_obstruct_import(name: &str, value: &Value) -> bool {
    match name {
        "reject_old_samples" => value.as_bool() == Some(true),
        "enforced_labels" | "required_labels" | "blocked_queries" => {
            value.as_array().is_some_and(|items| !items.is_empty())
        }
        "max_query_range" | "max_query_length" => value
            .as_str()
            .and_then(parse_duration)
            .is_some_and(|range| (1..=QUERY_RANGE_MAX).contains(&range)),
        "minimum_labels_number" => value.as_u64().is_some_and(|count| count > 1),
        "max_streams_matchers_per_query" => {
            value.as_u64().is_some_and(|count| (1..MATCHERS_MAX).contains(&count))
        }
        // Zero turns these off, with or without a unit.
        "max_query_lookback"
        | "max_query_bytes_read"
        | "max_querier_bytes_read"
        | "max_chunks_per_query"
        | "cardinality_limit" => value.to_string().contains(|c: char| ('1'..='9').contains(&c)),
        _ => false,
    }
}
