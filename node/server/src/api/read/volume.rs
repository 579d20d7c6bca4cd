//! The endpoints for index statistics and log volume.
//!
//! The response formats were recorded from Loki 3.8. Loki rounds to whole chunks, whereas these endpoints count only the time
//! range.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::config::limits::Limits;
use grapevine_base::config::units::ByteSize;
use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_logql::parse::parse_selector;
use grapevine_querier::label_queries::series::LabelResult;
use grapevine_querier::label_queries::volume::{Grouping, Totals, Volume, Volumes};
use grapevine_storage::index::TimeRange;
use serde_json::{Value as Json, json};

use super::guard::{self, strictest};
use super::query::query_context;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_tree, json_bytes_of};
use crate::api::state::QueryService;

type Result<T> = std::result::Result<T, ApiError>;

/// The default number of groups in a response.
const DEFAULT_LIMIT: u32 = 100;
const SECOND: i64 = 1_000_000_000;
const MS: i64 = 1_000_000;

/// Parses the required selector in `query`.
fn selector(params: &Params) -> Result<Vec<Matcher>> {
    parse_selector(&params.query()).map_err(|error| ApiError::bad(error.to_string()))
}

fn guarded(service: &QueryService, tenants: &Tenants, bounds: Bounds) -> Result<TimeRange> {
    let bounds = guard::check_time(&strictest(service, tenants), bounds, service.env.clock.now())?;
    Ok(TimeRange { first: bounds.start, last: bounds.end })
}

async fn totals(service: &QueryService, tenants: &Tenants, params: &Params) -> Result<LabelResult<Totals>> {
    let range = params.range(service.env.clock.now())?;
    let selector = selector(params)?;
    let range = guarded(service, tenants, range.bounds)?;
    Ok(service.querier.count(&query_context(service, tenants), &selector, range, Totals::new(range)).await?)
}

fn stats_of(totals: &Totals) -> Json {
    json!({
        "streams": totals.streams(), "chunks": totals.chunks, "bytes": totals.bytes, "entries": totals.entries,
    })
}

/// `/loki/api/v1/index/stats`
pub async fn stats(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let totals = totals(&service, &tenants, &params).await?;
    let body = service.warn_unless_strict(stats_of(&totals.found), &totals.warnings)?;
    Ok(respond(&service.env.exec, &headers, &body).await)
}

/// `/loki/api/v1/index/shards`: always returns a single shard. The node splits queries internally, so a client would
/// gain nothing by sharding them.
pub(crate) async fn shards(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let wanted = params.get("targetBytesPerShard").and_then(|text| text.parse::<ByteSize>().ok());
    if wanted.is_none_or(|size| size.bytes() == 0) {
        return Err(ApiError::bad("targetBytesPerShard must be a positive value"));
    }
    let totals = totals(&service, &tenants, &params).await?;
    let shard = json!({"bounds": {"min": 0, "max": u64::MAX}, "stats": stats_of(&totals.found)});
    let body = service.warn_unless_strict(json!({"shards": [shard], "statistics": {}}), &totals.warnings)?;
    Ok(respond(&service.env.exec, &headers, &body).await)
}

/// The parameters that the volume endpoints share.
struct VolumeParams {
    selector: Vec<Matcher>,
    grouping: Grouping,
    limit: usize,
}

/// Parses the request. With `{}` and no target labels, all labels are used.
fn volume_params(params: &Params, limits: &[Arc<Limits>]) -> Result<VolumeParams> {
    guard::check_volume(limits)?;
    let limit = match params.get("limit") {
        Some("0") => DEFAULT_LIMIT,
        _ => Params::limit_of(params.get("limit"), DEFAULT_LIMIT)?,
    };
    let by_name = match params.get("aggregateBy") {
        None | Some("series") => false,
        Some("labels") => true,
        Some(_) => return Err(ApiError::bad("invalid aggregation option")),
    };
    let mut selector = match params.query().trim() {
        "{}" => Vec::new(),
        _ => selector(params)?,
    };
    let targets: BTreeSet<String> = params
        .get("targetLabels")
        .unwrap_or_default()
        .split(',')
        .filter(|t| !t.is_empty())
        .map(str::to_owned)
        .collect();
    let named: BTreeSet<String> = selector.iter().map(|matcher| matcher.name.clone()).collect();
    // A stream that lacks a target label belongs to no group.
    let present = |name: &String| Matcher { name: name.clone(), op: MatchOp::Regex, value: ".+".into() };
    selector.extend(targets.difference(&named).map(present));
    // Aggregation by label name counts all labels of the streams, not only those in the selector.
    let named = if by_name { BTreeSet::new() } else { named };
    let labels = [targets, named].into_iter().find(|labels| !labels.is_empty());
    let most = limits.iter().map(|limits| limits.volume_max_series).min().unwrap_or(usize::MAX);
    Ok(VolumeParams { selector, grouping: Grouping { labels, by_name }, limit: (limit as usize).min(most) })
}

/// `/loki/api/v1/index/volume`
pub async fn instant(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let now = service.env.clock.now();
    let volume_params = volume_params(&params, &strictest(&service, &tenants))?;
    params.time(now)?;
    params.direction()?;
    let bounds = params.ascending_bounds(now)?;
    let range = guarded(&service, &tenants, bounds)?;
    let volumes = Volumes::new(volume_params.grouping, vec![range]);
    let LabelResult { found, warnings } = service
        .querier
        .count(&query_context(&service, &tenants), &volume_params.selector, range, volumes)
        .await?;
    let body = volume_response(largest(found, volume_params.limit)?, &[bounds.end]);
    Ok(respond(&service.env.exec, &headers, &service.warn_unless_strict(body, &warnings)?).await)
}

/// `/loki/api/v1/index/volume_range`
pub async fn range(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let volume_params = volume_params(&params, &strictest(&service, &tenants))?;
    let read = params.without_limit().range(service.env.clock.now())?;
    let range = guarded(&service, &tenants, read.bounds)?;
    let parts = parts(range, read.step);
    let ends: Vec<i64> = parts.iter().map(|part| part.last).collect();
    let volumes = Volumes::new(volume_params.grouping, parts);
    let LabelResult { found, warnings } = service
        .querier
        .count(&query_context(&service, &tenants), &volume_params.selector, range, volumes)
        .await?;
    let body = volume_response(largest(found, volume_params.limit)?, &ends);
    Ok(respond(&service.env.exec, &headers, &service.warn_unless_strict(body, &warnings)?).await)
}

/// The largest groups. The query is charged for their response.
fn largest(volumes: Volumes, limit: usize) -> Result<Vec<Volume>> {
    let largest = volumes.largest(limit);
    for (labels, parts) in &largest {
        let text: usize =
            labels.iter().map(|(name, value)| name.len() + json_bytes_of(value.as_bytes())).sum();
        hold_tree(16 + 2 * labels.len() + 3 * parts.len(), text)?;
    }
    Ok(largest)
}

/// Splits a range at multiples of the step. The first and last parts may be shorter, and the last includes the end.
fn parts(range: TimeRange, step: i64) -> Vec<TimeRange> {
    let mut parts = Vec::new();
    let mut first = range.first;
    loop {
        let next = (first - first.rem_euclid(step)).saturating_add(step);
        if next >= range.last {
            parts.push(TimeRange { first, last: range.last });
            return parts;
        }
        parts.push(TimeRange { first, last: next - 1 });
        first = next;
    }
}

fn metric(labels: Vec<(String, String)>) -> Json {
    Json::Object(labels.into_iter().map(|(name, value)| (name, Json::String(value))).collect())
}

/// Converts nanoseconds to seconds with millisecond precision, as an integer if there is no fraction.
fn seconds(ns: i64) -> Json {
    match ns.rem_euclid(SECOND) {
        0 => json!(ns / SECOND),
        _ => json!((ns / MS) as f64 / 1000.0),
    }
}

/// Formats volumes as Loki does. Each sample has the end time of its step, and the result is a vector if no group has
/// more than one sample.
fn volume_response(volumes: Vec<Volume>, ends: &[i64]) -> Json {
    let is_matrix = volumes.iter().any(|(_, parts)| parts.len() > 1);
    let series = |(labels, parts): Volume| {
        let point = |(part, bytes): (usize, u64)| json!([seconds(ends[part]), bytes.to_string()]);
        let mut points: Vec<Json> = parts.into_iter().map(point).collect();
        match is_matrix {
            true => json!({"metric": metric(labels), "values": points}),
            false => json!({"metric": metric(labels), "value": points.pop()}),
        }
    };
    let result: Vec<Json> = volumes.into_iter().map(series).collect();
    let kind = if is_matrix { "matrix" } else { "vector" };
    json!({"status": "success", "data": {"resultType": kind, "result": result, "stats": {}}})
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use axum::http::StatusCode;
    use grapevine_base::config::limits::Limits;
    use grapevine_storage::index::TimeRange;
    use serde_json::json;

    use super::{parts, seconds, volume_params, volume_response};
    use crate::api::codec::params::Params;

    fn params(pairs: &[(&str, &str)]) -> Params {
        Params(pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn a_range_is_split_at_multiples_of_the_step() {
        let cut = |first, last| -> Vec<(i64, i64)> {
            parts(TimeRange { first, last }, 10).into_iter().map(|p| (p.first, p.last)).collect()
        };
        assert_eq!(cut(5, 25), [(5, 9), (10, 19), (20, 25)]);
        assert_eq!(cut(10, 19), [(10, 19)]);
        assert_eq!(cut(-5, 0), [(-5, 0)]);
        assert_eq!(cut(10, 30), [(10, 19), (20, 30)]);
        assert_eq!(cut(10, 10), [(10, 10)]);
    }

    #[test]
    fn volume_samples_have_the_end_time_of_their_step() {
        let volume = |app: &str, parts: &[(usize, u64)]| {
            (vec![("app".to_owned(), app.to_owned())], parts.iter().copied().collect())
        };
        let ends = [59_999_999_999, 90_000_000_000];
        let shown = |volumes| volume_response(volumes, &ends)["data"].clone();
        let matrix = shown(vec![volume("a", &[(0, 5), (1, 6)]), volume("b", &[(1, 2)])]);
        let expected = json!([
            {"metric": {"app": "a"}, "values": [[59.999, "5"], [90, "6"]]},
            {"metric": {"app": "b"}, "values": [[90, "2"]]},
        ]);
        assert_eq!((&matrix["resultType"], &matrix["result"]), (&json!("matrix"), &expected));
        let vector = shown(vec![volume("b", &[(1, 2)])]);
        let expected = json!([{"metric": {"app": "b"}, "value": [90, "2"]}]);
        assert_eq!((&vector["resultType"], &vector["result"]), (&json!("vector"), &expected));
    }

    #[test]
    fn volumes_are_grouped_by_target_labels_or_else_by_selector_labels() {
        let labels = |pairs: &[(&str, &str)]| volume_params(&params(pairs), &[]).unwrap().grouping.labels;
        let set = |names: &[&str]| Some(names.iter().map(|n| (*n).to_owned()).collect::<BTreeSet<_>>());
        assert_eq!(labels(&[("query", "{}")]), None);
        assert_eq!(labels(&[("query", r#"{a="b", c=~"d.+"}"#)]), set(&["a", "c"]));
        assert_eq!(labels(&[("query", r#"{a="b"}"#), ("targetLabels", "x,y")]), set(&["x", "y"]));
        assert_eq!(labels(&[("query", r#"{a="b"}"#), ("aggregateBy", "labels")]), None);
        let target = volume_params(&params(&[("query", "{}"), ("targetLabels", "x")]), &[]).unwrap();
        assert_eq!(target.selector[0].name, "x");
    }

    #[test]
    fn invalid_volume_requests_are_rejected() {
        let refused = |pairs: &[(&str, &str)]| volume_params(&params(pairs), &[]).err().unwrap().to_string();
        assert_eq!(refused(&[("query", "{}"), ("aggregateBy", "pod")]), "invalid aggregation option");
        assert_eq!(refused(&[("query", "{}"), ("limit", "-1")]), "limit must be a positive value");
        assert!(refused(&[]).starts_with("parse error"));
        assert_eq!(volume_params(&params(&[("query", "{}"), ("limit", "0")]), &[]).unwrap().limit, 100);
        let off = [Arc::default(), Arc::new(Limits { volume_enabled: false, ..Limits::default() })];
        assert_eq!(
            volume_params(&params(&[("query", "{}")]), &off).err().unwrap().status,
            StatusCode::NOT_FOUND
        );
    }

    #[test]
    fn times_are_seconds_with_decimals_only_where_needed() {
        assert_eq!(seconds(60_000_000_000).to_string(), "60");
        assert_eq!(seconds(37_500_000_000).to_string(), "37.5");
    }
}
