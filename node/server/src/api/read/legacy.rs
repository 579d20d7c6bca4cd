//! Loki's legacy API under `/api/prom`, which has labels as strings and timestamps in RFC 3339 format.

use std::fmt::Write;

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::Expr;
use grapevine_logql::parse::parse_log;
use grapevine_logql::quote::{push_quoted, quote};
use grapevine_querier::Querier;
use grapevine_querier::response::result::{LogLine, Value};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

use super::partial;
use super::query::{self, answer_range};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::{json as respond, stats};
use crate::api::middleware::memory::{encoded_bytes, hold_tree};
use crate::api::state::QueryService;

type Result<T> = std::result::Result<T, ApiError>;

/// The query, extended with the filter from the `regexp` parameter.
pub(crate) fn with_regexp(params: &Params) -> String {
    let query = params.query();
    match params.get("regexp") {
        Some(regexp) => format!("{query} |~ {}", quote(regexp)),
        None => query,
    }
}

/// `/api/prom/query`: supports only log queries.
pub async fn query(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let mut range = params.range(service.env.clock.now())?;
    // Loki makes an internal gRPC call here, so its errors have this prefix.
    let refused = |why: &str| ApiError::bad(format!("rpc error: code = Code(400) desc = {why}"));
    if params.get("regexp").is_some() {
        parse_log(&params.query()).map_err(|error| refused(&error.to_string()))?;
    }
    range.query = with_regexp(&params);
    range.tags = partial::tags(&headers).to_owned();
    if let Expr::Sample(_) = Querier::parse(&range.query)? {
        return Err(refused("legacy endpoints only support streams result type"));
    }
    let answer = answer_range(&service, &tenants, range).await?;
    hold_tree(20 * answer.stats.returned as usize, encoded_bytes(&answer))?;
    let streams = match &answer.value {
        Value::Lines(lines) => streams(lines),
        Value::Numbers(_) => Vec::new(),
    };
    let body = service
        .warn_unless_strict(json!({"streams": streams, "stats": stats(&answer.stats)}), &answer.warnings)?;
    Ok(respond(&service.env.exec, &headers, &body).await)
}

/// Groups lines by their labels. Each group keeps the order of the result.
pub fn streams(lines: &[LogLine]) -> Vec<Json> {
    let mut groups: std::collections::BTreeMap<String, Vec<Json>> = std::collections::BTreeMap::new();
    for line in lines {
        let text = String::from_utf8_lossy(&line.line);
        let entry = json!({"ts": time(line.timestamp), "line": text});
        groups.entry(selector(&line.labels.merged())).or_default().push(entry);
    }
    groups.into_iter().map(|(labels, entries)| json!({"labels": labels, "entries": entries})).collect()
}

/// Formats labels as a stream selector.
pub fn selector(labels: &[(&str, &str)]) -> String {
    let mut text = String::from("{");
    for (n, (name, value)) in labels.iter().enumerate() {
        let comma = if n > 0 { ", " } else { "" };
        write!(text, "{comma}{name}=").expect("a String takes whatever is written to it");
        push_quoted(&mut text, value);
    }
    text.push('}');
    text
}

/// Formats a timestamp as RFC 3339.
pub fn time(ns: i64) -> String {
    Timestamp::from_nanosecond(i128::from(ns)).expect("an i64 of nanoseconds is within 300 years").to_string()
}

/// `/api/prom/label`: responds in the format of `/loki/api/v1`, as current Loki does.
pub async fn labels(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    query::labels(State(service), tenants, headers, params).await
}

/// `/api/prom/label/{name}/values`
pub async fn label_values(
    State(service): State<QueryService>,
    tenants: Tenants,
    Path(name): Path<String>,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    query::label_values(State(service), tenants, Path(name), headers, params).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_querier::response::result::{LineLabels, LogLine};
    use serde_json::json;

    use super::{selector, streams, with_regexp};
    use crate::api::codec::params::Params;

    #[test]
    fn labels_are_written_as_a_selector() {
        assert_eq!(selector(&[]), "{}");
        assert_eq!(selector(&[("a", "x\"y"), ("b", "z")]), r#"{a="x\"y", b="z"}"#);
    }

    #[test]
    fn lines_carry_their_time_as_text() {
        let labels = Arc::new(LineLabels::new(
            [&[("a", "b")][..], &[], &[]].map(|list| list.iter().copied().collect()),
        ));
        let line = LogLine { timestamp: 1_700_000_000_500_000_000, line: b"x".to_vec(), labels };
        let expected =
            json!([{"labels": "{a=\"b\"}", "entries": [{"ts": "2023-11-14T22:13:20.5Z", "line": "x"}]}]);
        assert_eq!(json!(streams(&[line])), expected);
    }

    #[test]
    fn the_regexp_parameter_adds_a_line_filter() {
        let params = |pairs: &[(&str, &str)]| {
            Params(pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect())
        };
        assert_eq!(with_regexp(&params(&[("query", "{a=\"b\"}"), ("regexp", "x.")])), r#"{a="b"} |~ "x.""#);
        assert_eq!(with_regexp(&params(&[("query", "{a=\"b\"}")])), r#"{a="b"}"#);
    }
}
