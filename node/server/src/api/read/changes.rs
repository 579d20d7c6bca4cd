//! `/changes`: how the lines of a log query differ from those of an earlier period.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::Expr;
use grapevine_querier::Querier;
use grapevine_querier::changes::{
    Change, ChangeQuery, Comparison, Kind, Period, Verdict, history_periods, lookback_periods,
};
use serde_json::{Value, json};

use super::guard::{self, strictest};
use super::query::asker;
use super::{estimate, partial};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_tree, json_bytes_of};
use crate::api::state::QueryService;

const DAY: i64 = 86_400_000_000_000;

pub(crate) async fn changes(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let text = params.query();
    let expr = Querier::parse(&text)?;
    let Expr::Log(log) = &expr else {
        return Err(ApiError::bad("a metric query cannot be compared; use a log query or search terms"));
    };

    let limits = strictest(&service, &tenants);
    guard::check_query(&limits, &expr)?;
    guard::check_blocked(&limits, &text, &expr, partial::tags(&headers))?;

    let (selected, baseline) = periods(&params, service.env.clock.now())?;
    check_period(&service, &tenants, &expr, baseline).await?;
    check_period(&service, &tenants, &expr, selected).await?;

    let mut history = Vec::new();
    for period in history_periods(selected, baseline) {
        if check_period(&service, &tenants, &expr, period).await.is_ok() {
            history.push(period);
        }
    }

    let mut lookback = None;
    for period in lookback_periods(baseline) {
        if lookback.is_none() && check_period(&service, &tenants, &expr, period).await.is_ok() {
            lookback = Some(period);
        }
    }

    let query = ChangeQuery { log: log.clone(), selected, baseline, history, lookback };
    let comparison = service.querier.changes(&asker(&service, &tenants), query).await?;
    for change in comparison.changes.iter().flat_map(|change| change.related.iter().chain([change])) {
        hold_tree(20, 2 * json_bytes_of(change.query.as_bytes()))?;
    }

    let body = service.with_warnings(body(&comparison, selected, baseline), &comparison.warnings);
    Ok(respond(&service.env.exec, &headers, &body).await)
}

/// The selected period and its baseline. The future is cut off, because all sources would seem to be silent in it.
fn periods(params: &Params, now: i64) -> Result<(Period, Period), ApiError> {
    let Bounds { start, end } = params.ascending_bounds(now)?;
    let selected = Period { start, end: end.min(now) };
    if selected.length() <= 0 {
        return Err(ApiError::bad("the time range is empty, or in the future of the node's clock"));
    }

    let name = params.get("baseline").unwrap_or("previous");
    let offset = match name {
        "previous" => selected.length(),
        "day" => DAY,
        "week" => 7 * DAY,
        _ => return Err(ApiError::bad(format!("invalid baseline {name:?}; use previous, day or week"))),
    };

    if offset < selected.length() {
        return Err(ApiError::bad(format!(
            "the time range is longer than a {name} and overlaps its baseline; shorten it, or compare it with the \
             preceding period"
        )));
    }
    if start < offset {
        return Err(ApiError::bad("the baseline would start before 1970; shorten the time range"));
    }
    Ok((selected, selected.earlier_by(offset)))
}

/// Applies the limits of a query to one period. It is never shortened, because its missing lines would seem to be a change.
async fn check_period(
    service: &QueryService,
    tenants: &Tenants,
    expr: &Expr,
    Period { start, end }: Period,
) -> Result<(), ApiError> {
    let limits = strictest(service, tenants);
    let bounds = Bounds { start, end };

    guard::check_length(&limits, bounds)?;
    if guard::look_back(&limits, bounds, service.env.clock.now()) != bounds {
        return Err(ApiError::bad("the baseline is older than `max_query_lookback`; choose a later one"));
    }
    Box::pin(estimate::check(service, tenants, expr, bounds)).await
}

fn body(comparison: &Comparison, selected: Period, baseline: Period) -> Value {
    let is_exact = comparison.warnings.is_empty();
    let period = |period: &Period| json!({"start": period.start.to_string(), "end": period.end.to_string()});
    let rows = |is_significant: bool| -> Vec<Value> {
        let all = comparison.changes.iter();
        let wanted = all.filter(|change| (change.verdict == Verdict::Significant) == is_significant);
        wanted.map(|change| row(change, is_exact)).collect()
    };

    json!({"status": "success", "data": {
        "selected": period(&selected),
        "baseline": period(&baseline),
        "history": Vec::from_iter(comparison.history.iter().map(period)),
        "count": comparison.count,
        "baselineCount": comparison.baseline_count,
        "exact": is_exact,
        "truncated": comparison.is_truncated,
        "changes": rows(true),
        "ordinary": rows(false),
    }})
}

fn row(change: &Change, is_exact: bool) -> Value {
    let direction = match (change.count, change.baseline_count) {
        (_, 0) => "new",
        (0, _) if change.kind == Kind::Label => "silent",
        (0, _) => "gone",
        (count, before) if count > before => "more",
        _ => "fewer",
    };
    let kind = match change.kind {
        Kind::Message => "message",
        Kind::Label => "label",
        Kind::Field => "field",
        Kind::Total => "total",
    };
    let verdict = match change.verdict {
        Verdict::Significant => "significant",
        Verdict::Rare => "rare",
        Verdict::Recurring => "recurring",
    };

    json!({
        "change": if is_exact { direction.to_owned() } else { format!("possibly {direction}") },
        "verdict": verdict,
        "kind": kind,
        "name": change.name,
        "value": change.value,
        "count": change.count,
        "baselineCount": change.baseline_count,
        "first": change.first.map(|first| first.to_string()),
        "query": change.query,
        "related": Vec::from_iter(change.related.iter().map(|related| row(related, is_exact))),
    })
}
