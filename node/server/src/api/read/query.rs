//! The endpoints for log queries, metric queries, labels and series.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::{Expr, Matcher};
use grapevine_logql::line_summary::LineSummary;
use grapevine_logql::parse::{parse, parse_selector};
use grapevine_logql::print::pretty;
use grapevine_logql::range::Steps;
use grapevine_querier::formats::summaries::Summaries;
use grapevine_querier::label_queries::series::LabelResult;
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::result::{LogLine, QueryResult, Value};
use grapevine_querier::response::warnings::WarningFields;
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::Labels;
use serde::{Serialize, Serializer};
use serde_json::json;

use super::guard::{self, strictest};
use super::{completeness, cursor, estimate as reach, partial, strict, volume_chart};
use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::codec::params::{Bounds, Direction, Params, RangeParams};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::{json as respond, json_bytes, query_body};
use crate::api::middleware::memory::{encoded_bytes, hold_text, hold_tree, json_bytes_of, labels_json_bytes};
use crate::api::state::{QueryService, SUMMARIES};

type Result<T> = std::result::Result<T, ApiError>;

/// The memory of a summary, besides a copy of its line.
pub(super) const SUMMARY_BYTES: usize = 1024;

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        ApiError::new(status, error.to_string())
    }
}

/// Builds the query context: the tenants and their limits.
pub fn query_context(service: impl Into<QueryService>, tenants: &Tenants) -> QueryContext {
    QueryContext::of(&service.into().limits, &tenants.0)
}

/// Whether the client requests labels grouped by category (stream, structured metadata, parsed).
pub fn categorize(headers: &HeaderMap) -> bool {
    let flags = text(headers, "X-Loki-Response-Encoding-Flags").unwrap_or_default();
    flags.split(',').any(|flag| flag.trim() == "categorize-labels")
}

/// `/loki/api/v1/query_range`
pub async fn range(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    strict::check_params(&service, &params)?;
    let tags = partial::tags(&headers);
    let in_part = partial::is_wanted(tags);
    let range = RangeParams { in_part, tags: tags.to_owned(), ..params.range(service.env.clock.now())? };
    let summaries = requested_summaries(&service, &tenants, &params);
    let (mut answer, next) = match range.cursor {
        None => (answer_range(&service, &tenants, range).await?, None),
        Some(_) => cursor::page(&service, &tenants, range).await?,
    };
    strict::check_answer(&service, &answer)?;
    partial::cut(&mut answer, query_context(&service, &tenants).limits.answer_series_max);
    volume_chart::name_levels(&mut answer, tags);
    let body = encode(
        &service,
        &headers,
        answer,
        categorize(&headers),
        next.map(|next| next.to_string()),
        summaries,
    )
    .await?;
    let mut response = json_bytes(&service.env.exec, &headers, body).await;
    if let Some(link) = next.and_then(|next| next.link("/loki/api/v1/query_range", &params)) {
        response.headers_mut().insert(header::LINK, link);
    }
    Ok(response)
}

fn requested_summaries(service: &QueryService, tenants: &Tenants, params: &Params) -> Option<Summaries> {
    let query = params.wants_summaries().then(|| Querier::parse(&params.query()).ok())??;
    let summaries = Summaries::new(&service.querier, &service.env.exec, &tenants.0, &query)?;

    // Only a streamed response has a receiver.
    let _ = SUMMARIES.try_with(|receiver| receiver.set(summaries.clone()).is_ok());
    Some(summaries)
}

/// Encodes a result within the query's memory, and off the runtime if it is large. Fails if the result has gaps that
/// the client does not accept.
async fn encode(
    service: &QueryService,
    headers: &HeaderMap,
    answer: QueryResult,
    categorize: bool,
    next: Option<String>,
    summaries: Option<Summaries>,
) -> Result<Vec<u8>> {
    const BLOCKING_BYTES_MIN: usize = 1 << 20;
    let bytes = encoded_bytes(&answer);
    hold_text(bytes)?;
    completeness::check(headers, &answer.warnings)?;

    let summaries = match &answer.value {
        Value::Lines(lines) => summarize(summaries.as_ref(), lines, bytes).await?,
        Value::Numbers(_) => Vec::new(),
    };

    let encode = move || query_body(&answer, categorize, next, &summaries);
    Ok(if bytes < BLOCKING_BYTES_MIN { encode() } else { service.env.exec.run(Lane::Scan, encode).await })
}

/// Summarizes lines of so many bytes within the query's memory, if the client has requested that.
pub(super) async fn summarize(
    request: Option<&Summaries>,
    lines: &[LogLine],
    bytes: usize,
) -> Result<Vec<LineSummary>> {
    if request.is_some() {
        hold_text(bytes + lines.len() * SUMMARY_BYTES)?;
    }
    Ok(Summaries::of(request, lines).await)
}

/// Runs a range query within the tenants' limits.
pub(crate) async fn answer_range(
    service: impl Into<QueryService>,
    tenants: &Tenants,
    mut params: RangeParams,
) -> Result<QueryResult> {
    let service = &service.into();
    let expr = Querier::parse(&params.query)?;
    let limits = strictest(service, tenants);
    guard::check_blocked(&limits, &params.query, &expr, &params.tags)?;
    guard::check_query(&limits, &expr)?;
    params.bounds = guard::look_back(&limits, params.bounds, service.env.clock.now());
    guard::check_length(&limits, params.bounds)?;
    reach::check(service, tenants, &expr, params.bounds).await?;
    let (explain, fields) = (params.explain, params.fields.clone());
    let mut context = QueryContext { explain, fields, ..query_context(service, tenants) };
    if params.in_part {
        context.limits.answer_series_max = usize::MAX;
    }
    match &expr {
        Expr::Log(log) => {
            if !params.is_export {
                guard::check_entries(&limits, params.limit)?;
            }
            let query = log_query(log.clone(), &params);
            Ok(service.querier.lines(&context, query).await?)
        }
        Expr::Sample(_) if params.bounds.end < params.bounds.start => Ok(QueryResult::nothing()),
        Expr::Sample(_) => {
            let bounds = align(params.bounds, params.step);
            let steps = Steps::range(bounds.start, bounds.end, params.step).map_err(QueryError::from)?;
            Ok(service.querier.numbers(&context, &expr, &steps).await?)
        }
    }
}

/// Builds a log query from the parameters of `query_range`.
pub fn log_query(log: grapevine_logql::ast::LogExpr, params: &RangeParams) -> LogQuery {
    LogQuery {
        log,
        start: params.bounds.start,
        end: params.bounds.end,
        limit: params.limit as usize,
        forward: params.direction == Direction::Forward,
        interval: params.interval,
    }
}

/// Loki's frontend widens the range of a metric query to multiples of the step: the start moves down, the end up.
fn align(bounds: Bounds, step: i64) -> Bounds {
    let down = |time: i64| time - time.rem_euclid(step);
    Bounds { start: down(bounds.start), end: down(bounds.end.saturating_add(step - 1)) }
}

/// `/loki/api/v1/query`
pub async fn instant(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    strict::check_params(&service, &params)?;
    let params = params.instant(service.env.clock.now())?;
    let expr = Querier::parse(&params.query)?;
    if let Expr::Log(_) = expr {
        let text = "log queries are not supported as an instant query type, \
                    please change your query to a range query type";
        return Err(ApiError::bad(text));
    }
    let limits = strictest(&service, &tenants);
    guard::check_blocked(&limits, &params.query, &expr, partial::tags(&headers))?;
    guard::check_query(&limits, &expr)?;
    let at = Bounds { start: params.time, end: params.time };
    reach::check(&service, &tenants, &expr, at).await?;
    let context = QueryContext { explain: params.explain, ..query_context(&service, &tenants) };
    let answer = if guard::look_back(&limits, at, service.env.clock.now()).start > params.time {
        QueryResult::empty_vector()
    } else {
        service.querier.numbers(&context, &expr, &Steps::instant(params.time)).await?
    };
    strict::check_answer(&service, &answer)?;
    Ok(json_bytes(&service.env.exec, &headers, encode(&service, &headers, answer, false, None, None).await?)
        .await)
}

/// Parses the bare stream selector that the label endpoints accept.
pub fn selector(params: &Params) -> Result<Vec<Matcher>> {
    match params.get("query") {
        None => Ok(Vec::new()),
        Some(query) => parse_selector(query).map_err(|error| ApiError::bad(error.to_string())),
    }
}

/// The time range of a label query, checked against the limits.
pub fn time_range(service: impl Into<QueryService>, tenants: &Tenants, params: &Params) -> Result<TimeRange> {
    let service = &service.into();
    let now = service.env.clock.now();
    let bounds = guard::check_time(&strictest(service, tenants), params.bounds(now)?, now)?;
    Ok(TimeRange { first: bounds.start, last: bounds.end })
}

/// `/loki/api/v1/labels`
pub async fn labels(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let names = names(&service, &tenants, &params).await?;
    names_response(&service, &headers, names).await
}

/// Runs a label names query.
pub async fn names(
    service: impl Into<QueryService>,
    tenants: &Tenants,
    params: &Params,
) -> Result<LabelResult<BTreeSet<String>>> {
    let service = &service.into();
    let range = time_range(service, tenants, params)?;
    let selector = selector(params)?;
    Ok(service.querier.label_names(&query_context(service, tenants), &selector, range).await?)
}

/// `/loki/api/v1/label/{name}/values`
pub async fn label_values(
    State(service): State<QueryService>,
    tenants: Tenants,
    Path(name): Path<String>,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let values = values(&service, &tenants, &name, &params).await?;
    names_response(&service, &headers, values).await
}

/// Runs a label values query.
pub async fn values(
    service: impl Into<QueryService>,
    tenants: &Tenants,
    name: &str,
    params: &Params,
) -> Result<LabelResult<BTreeSet<String>>> {
    let service = &service.into();
    let range = time_range(service, tenants, params)?;
    let selector = selector(params)?;
    Ok(service.querier.label_values(&query_context(service, tenants), name, &selector, range).await?)
}

/// Builds the response. As in Loki, `data` is omitted if it is empty.
async fn names_response(
    service: &QueryService,
    headers: &HeaderMap,
    names: LabelResult<BTreeSet<String>>,
) -> Result<Response> {
    hold_tree(names.found.len(), names.found.iter().map(|name| json_bytes_of(name.as_bytes())).sum())?;
    let body = match names.found.is_empty() {
        true => json!({"status": "success"}),
        false => json!({"status": "success", "data": names.found}),
    };
    let body = service.warn_unless_strict(body, &names.warnings)?;
    Ok(respond(&service.env.exec, headers, &body).await)
}

/// `/loki/api/v1/series`
pub async fn series(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response> {
    let range = time_range(&service, &tenants, &params)?;
    let groups = selectors(&params)?;
    let LabelResult { found, warnings } =
        service.querier.series(&query_context(&service, &tenants), &groups, range).await?;
    hold_text(found.iter().map(|labels| labels_json_bytes(labels.iter())).sum())?;
    service.check_strict(&warnings)?;

    let body = SeriesBody { data: found, status: "success", warnings: WarningFields::of(&warnings) };
    Ok(respond(&service.env.exec, &headers, &body).await)
}

/// The response of `series`. It is encoded directly, since a tree of JSON values takes ten times the memory.
#[derive(Serialize)]
struct SeriesBody {
    #[serde(serialize_with = "as_objects")]
    data: BTreeSet<Labels>,
    status: &'static str,
    #[serde(flatten)]
    warnings: WarningFields,
}

fn as_objects<S: Serializer>(streams: &BTreeSet<Labels>, to: S) -> std::result::Result<S::Ok, S::Error> {
    to.collect_seq(streams.iter().map(|labels| labels.iter().collect::<BTreeMap<_, _>>()))
}

/// Parses the selectors of a series request. No selector, or `{}` alone, matches all series. `{}` is rejected if there
/// are other selectors.
fn selectors(params: &Params) -> Result<Vec<Vec<Matcher>>> {
    let mut wanted: Vec<&str> = params.all("match[]").chain(params.all("match")).collect();
    wanted.sort_unstable();
    wanted.dedup();
    if wanted.is_empty() || matches!(wanted[..], [one] if one.replace(' ', "") == "{}") {
        return Ok(vec![Vec::new()]);
    }
    let parse = |one: &&str| parse_selector(one).map_err(|error| ApiError::bad(error.to_string()));
    wanted.iter().map(parse).collect()
}

/// `/loki/api/v1/format_query`: needs no tenant.
pub async fn format(params: Params) -> Response {
    let (status, body) = match parse(&params.query()) {
        Ok(expr) => (StatusCode::OK, json!({"status": "success", "data": pretty(&expr)})),
        Err(error) => {
            (StatusCode::BAD_REQUEST, json!({"status": "invalid-query", "error": error.to_string()}))
        }
    };
    let kind = [(header::CONTENT_TYPE, "application/json; charset=UTF-8")];
    (status, kind, body.to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;
    const DAY: i64 = 24 * 3600 * SECOND;

    fn texts(answer: &Value) -> Vec<&str> {
        answer["data"]["explain"].as_array().unwrap().iter().map(|line| line.as_str().unwrap()).collect()
    }

    #[tokio::test]
    async fn explain_reports_skipped_data_at_each_level() {
        let bed = Testbed::new(NOW, &[]).await;
        let labels = [("app", "a")];
        for at in [NOW - 2 * DAY, NOW - 3 * SECOND, NOW - 3600 * SECOND] {
            bed.push(&[(&labels, at, "a needle".into(), Vec::new())]).await;
            bed.flush().await;
        }
        bed.push(&[(&labels, NOW - 2 * SECOND, "hay".into(), Vec::new())]).await;
        let start = (NOW - 60 * SECOND).to_string();
        let params = [("query", r#"{app="a"} |= "needle""#), ("start", &start), ("explain", "true")];
        let answer = bed.get("/loki/api/v1/query_range", &params).await;
        let explain = texts(&answer);
        for line in [
            "filters pushed down to the block scan: |= \"needle\"",
            "days in the index: 2, skipped by time 1, remaining 1",
            "chunks of the selected streams on those days: 2, skipped by time 1, remaining 1",
            "blocks in those chunks: 2, skipped by time 1, remaining 1",
            "streams selected: 1",
        ] {
            assert!(explain.contains(&line), "{line} is not in {explain:#?}");
        }
        let none = bed.get("/loki/api/v1/query_range", &params[..2]).await;
        assert_eq!(none["data"]["explain"], Value::Null);
    }

    #[tokio::test]
    async fn an_explained_metric_query_shows_its_plan() {
        let bed = Testbed::new(NOW, &[]).await;
        let params = [("query", r#"sum(rate({app="a"} |= "x" [5m]))"#), ("explain", "true")];
        let answer = bed.get("/loki/api/v1/query", &params).await;
        let explain = texts(&answer);
        assert!(explain[0].starts_with("leaf 0") || explain[0].starts_with("sum"), "{explain:#?}");
        assert!(explain.contains(&"leaf 0 reads:"), "{explain:#?}");
        assert!(explain.contains(&"filters pushed down to the block scan: |= \"x\""), "{explain:#?}");
    }
}
