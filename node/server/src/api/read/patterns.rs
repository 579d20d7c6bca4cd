//! `/loki/api/v1/patterns`: the frequent line patterns of a log query.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::parse::parse_selector;
use grapevine_querier::Querier;
use grapevine_querier::patterns::miner::Pattern;
use grapevine_querier::patterns::{PatternQuery, PatternResult};
use serde_json::{Value, json};

use super::guard::{self, strictest};
use super::query::query_context;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_tree, json_bytes_of};
use crate::api::state::QueryService;

const SECOND: i64 = 1_000_000_000;
/// Loki's minimum step for pattern counts.
const STEP_MIN: i64 = 10 * SECOND;
/// Loki omits patterns with fewer lines.
const LINES_MIN: u64 = 30;
/// Maximum number of patterns that Loki returns, the most frequent first.
const PATTERNS_MAX: usize = 300;

/// Responds with `data: [{pattern, level, samples: [[s, lines]]}]` and, as an extension, with how much was read.
pub async fn patterns(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let now = service.env.clock.now();
    // Of the range query parameters, Loki reads only the time range and the step.
    let bounds = params.bounds(now)?;
    let step = params.step(bounds)?.max(STEP_MIN);
    let expr = Querier::parse(&params.query())?;
    let limits = strictest(&service, &tenants);
    guard::check_query(&limits, &expr)?;
    let bounds = guard::look_back(&limits, bounds, now);
    guard::check_length(&limits, bounds)?;
    let lines_min = lines_min(&params)?;
    let log = match expr {
        Expr::Log(log) if !service.strict && params.get("min_lines").is_some() => log,
        // A request without that extension is treated as in Loki, which accepts only a selector.
        _ => {
            let selector =
                parse_selector(&params.query()).map_err(|error| ApiError::bad(error.to_string()))?;
            LogExpr { selector, stages: Vec::new() }
        }
    };
    let query = PatternQuery { log, start: bounds.start, end: bounds.end, step };
    let answer = service.querier.patterns(&query_context(&service, &tenants), query).await?;
    for pattern in answer.patterns.iter().take(PATTERNS_MAX) {
        hold_tree(8 + 2 * pattern.counts.len(), json_bytes_of(pattern.text.as_bytes()))?;
    }
    Ok(respond(
        &service.env.exec,
        &headers,
        &service.warn_unless_strict(body(&answer, lines_min), &answer.warnings)?,
    )
    .await)
}

fn lines_min(params: &Params) -> Result<u64, ApiError> {
    let Some(text) = params.get("min_lines") else { return Ok(LINES_MIN) };
    text.parse().map_err(|_| ApiError::bad(format!("invalid min_lines {text:?}; use a whole number")))
}

fn body(answer: &PatternResult, lines_min: u64) -> Value {
    let frequent = answer.patterns.iter().filter(|pattern| pattern.counts.values().sum::<u64>() >= lines_min);
    let data: Vec<Value> = frequent.take(PATTERNS_MAX).map(pattern).collect();
    json!({ "status": "success",
        "data": data,
        "stats": {
            "linesMatched": answer.stats.lines_passed,
            "sampledOneIn": answer.one_in,
            "bytesProcessed": answer.stats.text_bytes,
            "execTime": answer.stats.elapsed.as_secs_f64(),
        },
    })
}

fn pattern(pattern: &Pattern) -> Value {
    let samples: Vec<(i64, u64)> = pattern.counts.iter().map(|(at, lines)| (at / SECOND, *lines)).collect();
    json!({"pattern": pattern.text, "level": pattern.level, "samples": samples})
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    const START: i64 = 1_700_000_000 * SECOND;
    const NAMES: [&str; 3] = ["ada", "bob", "eve"];

    #[tokio::test]
    async fn frequent_templates_of_heads_and_packs_are_counted_by_step_and_level() {
        let bed = Testbed::new(START + 100 * SECOND, &[]).await;
        let labels = [("app", "a")];
        let push = async |at: i64, lines: usize, text: &str| {
            let line = |n| {
                (&labels[..], START + at * SECOND + n as i64, text.replace('*', NAMES[n % 3]), Vec::new())
            };
            bed.push(&(0..lines).map(line).collect::<Vec<_>>()).await;
        };
        push(1, 20, "user * logged in").await;
        bed.flush().await;
        push(3, 15, "user * logged in").await;
        push(15, 4, "user * logged in").await;
        push(5, 30, "error: disk sda full").await;
        push(6, 29, "cache miss").await;
        let (start, end) = (START.to_string(), (START + 60 * SECOND).to_string());
        let params = [("query", r#"{app="a"}"#), ("start", &start), ("end", &end), ("step", "10s")];
        let found = bed.get("/loki/api/v1/patterns", &params).await;
        let expected = json!([
            {"pattern": "user <_> logged in", "level": "unknown", "samples": [[1_700_000_000, 35], [1_700_000_010, 4]]},
            {"pattern": "error: disk sda full", "level": "error", "samples": [[1_700_000_000, 30]]},
        ]);
        assert_eq!(found["data"], expected);
        assert_eq!(found["stats"]["sampledOneIn"], 1);
        assert_eq!(found["stats"]["linesMatched"], 98);
    }

    #[tokio::test]
    async fn the_patterns_of_a_filtered_query_add_up_to_its_lines() {
        let bed = Testbed::new(START + 100 * SECOND, &[]).await;
        let text = |n| if n % 10 == 0 { "Failed password" } else { "session opened for root" };
        let line = |n| (&[("app", "a")][..], START + n, text(n).to_owned(), Vec::new());
        bed.push(&Vec::from_iter((0..50).map(line))).await;
        for query in [r#"{app="a"} |= "Failed""#, r#"{app="a"} | __search__="-session""#] {
            let params = [("query", query), ("min_lines", "1"), ("step", "10s")];
            let expected =
                json!([{"pattern": "Failed password", "level": "unknown", "samples": [[1_700_000_000, 5]]}]);
            assert_eq!(bed.get("/loki/api/v1/patterns", &params).await["data"], expected, "{query}");
        }
    }
}
