//! Pagination of log queries, an extension of Loki's API. `cursor=start` requests the first page. Each page but the last gives
//! the next cursor as `next` in its data and in a `Link` header.
//!
//! A page never ends within one timestamp, and its cursor holds the rest of the time range. Pages therefore have no overlaps or
//! gaps, even during ingestion, but lines that arrive later for an already returned timestamp are not included. A page is
//! shorter than `limit` if the lines of its last timestamp do not fit, and longer only if one timestamp alone has more lines.

use std::fmt;

use axum::http::HeaderValue;
use grapevine_logql::ast::Expr;
use grapevine_querier::Querier;
use grapevine_querier::response::result::{LogLine, QueryResult, Value};
use grapevine_querier::response::warnings::add_distinct;
use url::form_urlencoded::Serializer;
use xxhash_rust::xxh3::Xxh3;

use super::query::{answer_range, log_query, query_context};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Direction, Params, RangeParams};
use crate::api::codec::request::Tenants;
use crate::api::state::QueryService;

type Result<T> = std::result::Result<T, ApiError>;

/// The cursor value that requests the first page.
const START: &str = "start";
/// Maximum number of lines with one timestamp that a page may hold beyond its limit. This keeps their memory within
/// that of the largest page.
const MOMENT_LINES_MAX: usize = 100_000;

/// The remaining range of a query, which starts at its next page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    bounds: Bounds,
    /// Identifies the query, so that the cursor cannot be used with another one.
    query_hash: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{:016x}", self.bounds.start, self.bounds.end, self.query_hash)
    }
}

impl Cursor {
    /// The cursor of a request. Without one, it is the start of the range.
    pub(super) fn of(tenants: &Tenants, params: &RangeParams) -> Result<Self> {
        // With other access, the remaining pages would not complete the earlier ones.
        let query_hash =
            query_hash(tenants, params) ^ grapevine_base::policy::of_request().fingerprint().unwrap_or(0);
        let Some(text) = params.cursor.as_deref().filter(|text| *text != START) else {
            return Ok(Cursor { bounds: params.bounds, query_hash });
        };

        Cursor::parse(text).filter(|cursor| cursor.query_hash == query_hash).ok_or_else(|| {
            ApiError::bad(format!(
                "invalid `cursor` `{text}`: it is not from a response to this query, or your access has \
                 changed since; request the first page with `{START}`"
            ))
        })
    }

    pub(super) fn bounds(self) -> Bounds {
        self.bounds
    }

    /// The cursor for another range of the same query.
    pub(super) fn at(self, bounds: Bounds) -> Self {
        Cursor { bounds, ..self }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let mut number = || parts.next()?.parse().ok();
        let bounds = Bounds { start: number()?, end: number()? };
        let query_hash = u64::from_str_radix(parts.next()?, 16).ok()?;
        parts.next().is_none().then_some(Cursor { bounds, query_hash })
    }

    /// The `Link` header of a page: the same query with this cursor.
    pub fn link(&self, path: &str, params: &Params) -> Option<HeaderValue> {
        let others = params.0.iter().filter(|(name, _)| name != "cursor");
        let query = Serializer::new(String::new())
            .extend_pairs(others)
            .append_pair("cursor", &self.to_string())
            .finish();
        HeaderValue::from_str(&format!("<{path}?{query}>; rel=\"next\"")).ok()
    }
}

fn query_hash(tenants: &Tenants, params: &RangeParams) -> u64 {
    let mut hash = Xxh3::new();
    for part in tenants.0.iter().map(|tenant| &**tenant).chain([params.query.as_str()]) {
        hash.update(part.as_bytes());
        hash.update(&[0xFF]);
    }
    hash.update(&[u8::from(params.direction == Direction::Forward)]);
    hash.digest()
}

/// Returns a page, and the cursor of the next page if there is one.
///
/// # Errors
/// The query failed, or the cursor is invalid or belongs to another query.
pub async fn page(
    service: impl Into<QueryService>,
    tenants: &Tenants,
    mut params: RangeParams,
) -> Result<(QueryResult, Option<Cursor>)> {
    let service = &service.into();
    let Expr::Log(log) = Querier::parse(&params.query)? else {
        return Err(ApiError::bad("pagination is only supported for log queries; remove `cursor`"));
    };
    if params.interval > 0 {
        return Err(ApiError::bad("`interval` and `cursor` cannot be used together"));
    }
    let cursor = Cursor::of(tenants, &params)?;
    params.bounds = cursor.bounds;

    let mut answer = answer_range(service, tenants, params.clone()).await?;
    let Value::Lines(lines) = &mut answer.value else { return Ok((answer, None)) };
    let Some(at) = lines.last().map(|line| line.timestamp).filter(|_| lines.len() >= params.limit as usize)
    else {
        return Ok((answer, None));
    };
    let is_one_moment = lines.iter().all(|line| line.timestamp == at);
    if is_one_moment {
        let moment = RangeParams {
            bounds: Bounds { start: at, end: at.saturating_add(1) },
            limit: MOMENT_LINES_MAX as u32,
            ..params.clone()
        };
        let whole = service.querier.lines(&query_context(service, tenants), log_query(log, &moment)).await?;
        *lines = lines_at_timestamp(whole.value)?;
        add_distinct(&mut answer.warnings, whole.warnings);
    } else {
        lines.retain(|line| line.timestamp != at);
    }
    answer.stats.returned = lines.len() as u64;
    let next = rest(params.bounds, params.direction, at, is_one_moment);
    Ok((answer, next.map(|bounds| cursor.at(bounds))))
}

fn lines_at_timestamp(value: Value) -> Result<Vec<LogLine>> {
    match value {
        Value::Lines(lines) if lines.len() < MOMENT_LINES_MAX => Ok(lines),
        _ => Err(ApiError::bad(format!(
            "at least {MOMENT_LINES_MAX} lines have the same timestamp and do not fit in one page; narrow \
             the query"
        ))),
    }
}

/// The range that remains after a page that ends at `at`. It includes `at` unless all lines with that timestamp were
/// returned (`is_told`).
pub(super) fn rest(bounds: Bounds, direction: Direction, at: i64, is_told: bool) -> Option<Bounds> {
    let left = match (direction, is_told) {
        (Direction::Forward, false) => Bounds { start: at, ..bounds },
        (Direction::Forward, true) => Bounds { start: at.checked_add(1)?, ..bounds },
        (Direction::Backward, false) => Bounds { end: at.saturating_add(1), ..bounds },
        (Direction::Backward, true) => Bounds { end: at, ..bounds },
    };
    (left.start < left.end).then_some(left)
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use serde_json::Value;

    use super::{Bounds, Cursor};
    use crate::testbed::{SECOND, Testbed, with_params};

    const NOW: i64 = 1_700_000_000 * SECOND;
    const PATH: &str = "/loki/api/v1/query_range";

    #[test]
    fn a_cursor_round_trips_and_invalid_cursors_are_rejected() {
        let cursor = Cursor { bounds: Bounds { start: -5, end: i64::MAX }, query_hash: 7 };
        assert_eq!(Cursor::parse(&cursor.to_string()), Some(cursor));
        for text in ["", "start", "1.2", "1.2.x", "1.2.3.4", "1.99999999999999999999.3"] {
            assert_eq!(Cursor::parse(text), None, "{text}");
        }
    }

    async fn page(bed: &Testbed, direction: &str, cursor: &str) -> Value {
        let (start, end) = ((NOW - 600 * SECOND).to_string(), NOW.to_string());
        let params = [
            ("query", r#"{app=~".+"}"#),
            ("start", &start),
            ("end", &end),
            ("limit", "7"),
            ("direction", direction),
            ("cursor", cursor),
        ];
        bed.get(PATH, &params).await
    }

    fn lines(page: &Value) -> Vec<String> {
        let streams = page["data"]["result"].as_array().unwrap();
        let values = streams.iter().flat_map(|stream| stream["values"].as_array().unwrap());
        values.map(|value| value[1].as_str().unwrap().to_owned()).collect()
    }

    /// A node with two streams in packs and heads, in which many lines share a timestamp.
    async fn filled() -> (Testbed, Vec<String>) {
        let bed = Testbed::new(NOW, &[]).await;
        let mut all = Vec::new();
        for (n, count) in (0..).zip([1, 3, 20, 2, 1, 6, 9]) {
            for k in 0..count {
                for app in ["a", "b"] {
                    let line = format!("{n} {k} {app}");
                    all.push(line.clone());
                    bed.push(&[(&[("app", app)], NOW - (500 - 10 * n) * SECOND, line, Vec::new())]).await;
                }
            }
            if n == 3 {
                bed.flush().await;
            }
        }
        all.sort();
        (bed, all)
    }

    #[tokio::test]
    async fn pages_hold_every_line_once_whatever_is_pushed_between_them() {
        for direction in ["forward", "backward"] {
            let (bed, all) = filled().await;
            let mut found = Vec::new();
            let mut cursor = "start".to_owned();
            for round in 0.. {
                assert!(round < 50, "the pages come to an end");
                let answer = page(&bed, direction, &cursor).await;
                let new = lines(&answer);
                assert!(!new.is_empty() && answer["data"]["stats"].is_object());
                found.extend(new);
                let Some(next) = answer["data"]["next"].as_str() else { break };
                cursor = next.to_owned();
                for at in [NOW - 505 * SECOND, NOW - 480 * SECOND, NOW - 435 * SECOND] {
                    let late = format!("late {round}");
                    bed.push(&[(&[("app", "a")], at, late, Vec::new())]).await;
                }
                bed.flush().await;
            }
            found.retain(|line| !line.starts_with("late"));
            found.sort();
            assert_eq!(found, all, "{direction}");
        }
    }

    #[tokio::test]
    async fn a_page_links_to_the_next_and_an_unpaginated_response_does_not() {
        let (bed, _) = filled().await;
        let answer = page(&bed, "forward", "start").await;
        let uri = with_params(PATH, &[("query", r#"{app="a"}"#), ("limit", "2"), ("cursor", "start")]);
        let link = bed.header(&uri, "link").await.unwrap();
        assert!(
            link.starts_with("</loki/api/v1/query_range?query=") && link.ends_with("; rel=\"next\""),
            "{link}"
        );
        assert!(answer["data"]["next"].is_string());
        let plain = bed.get(PATH, &[("query", r#"{app="a"}"#), ("limit", "2")]).await;
        assert_eq!(plain["data"]["next"], Value::Null);
    }

    #[tokio::test]
    async fn a_cursor_of_another_query_and_a_query_that_cannot_be_paginated_are_rejected() {
        let (bed, _) = filled().await;
        let answer = page(&bed, "forward", "start").await;
        let next = answer["data"]["next"].as_str().unwrap();
        for params in [
            vec![("query", r#"{app="a"}"#), ("cursor", next)],
            vec![("query", r#"{app="a"}"#), ("cursor", "1")],
            vec![("query", r#"rate({app="a"}[1m])"#), ("cursor", "start")],
            vec![("query", r#"{app="a"}"#), ("cursor", "start"), ("interval", "5s")],
        ] {
            let (status, body) = bed.call("GET", &with_params(PATH, &params), None).await;
            assert_eq!(status, StatusCode::BAD_REQUEST, "{params:?} {body}");
        }
    }
}
