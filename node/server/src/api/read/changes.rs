//! `/changes` and `/messages`: the lines of a log query by source and message, compared with those of an earlier period.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::line_summary::has_built_in_format;
use grapevine_querier::Querier;
use grapevine_querier::changes::{
    self, Assessment, Kind, Period, Report, Row, Surroundings, Verdict, earlier_days, history_periods,
    lead_period, lookback_periods, wider_queries,
};
use serde_json::{Value, json};

use super::guard::{self, strictest};
use super::query::query_context;
use super::{estimate, partial};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_tree, json_bytes_of};
use crate::api::state::{QueryService, with_warning_fields};

const DAY: i64 = 86_400_000_000_000;

pub(crate) async fn changes(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let log = checked_query(&service, &tenants, &headers, &params)?;
    let (selected, baseline) = periods(&params, service.env.clock.now())?;
    check_period(&service, &tenants, &log, baseline).await?;
    check_period(&service, &tenants, &log, selected).await?;

    let surroundings = Box::pin(surroundings(&service, &tenants, &headers, &log, selected, baseline)).await;
    let report = changes::compare(
        &service.querier,
        &query_context(&service, &tenants),
        log,
        selected,
        baseline,
        surroundings,
    )
    .await?;
    let rows = |is_significant: bool| -> Value {
        let all = report
            .groups
            .iter()
            .enumerate()
            .flat_map(|(group, rows)| rows.iter().map(move |row| (group, row)));
        let wanted = all.filter(|(_, row)| row.is_significant() == is_significant);

        wanted.map(|(group, row)| change(row, group, report.warnings.is_empty())).collect()
    };

    let mut body = body(&report, selected)?;
    body["data"]["history"] = history_periods(&report).into_iter().map(period).collect();
    body["data"]["changes"] = rows(true);
    body["data"]["ordinary"] = rows(false);
    Ok(respond(&service.env.exec, &headers, &with_warning_fields(body, &report.warnings)).await)
}

/// What the limits allow a comparison to read besides its two periods.
async fn surroundings(
    service: &QueryService,
    tenants: &Tenants,
    headers: &HeaderMap,
    log: &LogExpr,
    selected: Period,
    baseline: Period,
) -> Surroundings {
    let mut allowed = Surroundings::default();

    for period in lookback_periods(baseline) {
        if allowed.lookback.is_none() && check_period(service, tenants, log, period).await.is_ok() {
            allowed.lookback = Some(period);
        }
    }

    for day in earlier_days(selected) {
        if check_period(service, tenants, log, day).await.is_err() {
            break;
        }
        allowed.days += 1;
    }

    for wider in wider_queries(log) {
        if allowed.log.is_none()
            && check_query(service, tenants, headers, &wider.to_string(), &Expr::Log(wider.clone())).is_ok()
            && check_period(service, tenants, &wider, lead_period(selected)).await.is_ok()
        {
            allowed.log = Some(wider);
        }
    }
    allowed
}

pub(crate) async fn messages(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let log = checked_query(&service, &tenants, &headers, &params)?;
    let now = service.env.clock.now();
    let Bounds { start, end } =
        guard::look_back(&strictest(&service, &tenants), params.ascending_bounds(now)?, now);
    let selected = Period { start, end };
    check_size(&service, &tenants, &log, selected).await?;

    let baseline = selected.earlier_by(selected.length());
    let is_allowed = baseline.start >= 0 && check_period(&service, &tenants, &log, baseline).await.is_ok();
    let report = match selected.length() {
        ..=0 => Report::default(),
        _ => {
            let context = query_context(&service, &tenants);
            changes::messages(&service.querier, &context, log, selected, is_allowed.then_some(baseline))
                .await?
        }
    };

    let mut body = body(&report, selected)?;
    let groups = report.groups;
    // The first use of the formats compiles them, which must not block the runtime.
    let rows =
        move || Value::from_iter(groups.iter().map(|group| Value::from_iter(group.iter().map(pattern))));
    body["data"]["groups"] = service.env.exec.run(Lane::Scan, rows).await;
    Ok(respond(&service.env.exec, &headers, &with_warning_fields(body, &report.warnings)).await)
}

fn checked_query(
    service: &QueryService,
    tenants: &Tenants,
    headers: &HeaderMap,
    params: &Params,
) -> Result<LogExpr, ApiError> {
    let text = params.query();
    let expr = Querier::parse(&text)?;
    let Expr::Log(log) = &expr else {
        return Err(ApiError::bad("a metric query cannot be compared; use a log query or search terms"));
    };

    check_query(service, tenants, headers, &text, &expr)?;
    Ok(log.clone())
}

fn check_query(
    service: &QueryService,
    tenants: &Tenants,
    headers: &HeaderMap,
    text: &str,
    expr: &Expr,
) -> Result<(), ApiError> {
    let limits = strictest(service, tenants);

    guard::check_query(&limits, expr)?;
    guard::check_blocked(&limits, text, expr, partial::tags(headers))?;
    Ok(())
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
    log: &LogExpr,
    period: Period,
) -> Result<(), ApiError> {
    let bounds = Bounds { start: period.start, end: period.end };

    if guard::look_back(&strictest(service, tenants), bounds, service.env.clock.now()) != bounds {
        return Err(ApiError::bad("the baseline is older than `max_query_lookback`; choose a later one"));
    }
    check_size(service, tenants, log, period).await
}

pub(super) async fn check_size(
    service: &QueryService,
    tenants: &Tenants,
    log: &LogExpr,
    period: Period,
) -> Result<(), ApiError> {
    let bounds = Bounds { start: period.start, end: period.end };

    guard::check_length(&strictest(service, tenants), bounds)
        .map_err(|error| ApiError::bad(error.message + "; select a shorter range"))?;
    Box::pin(estimate::check(service, tenants, &Expr::Log(log.clone()), bounds)).await
}

fn period(period: Period) -> Value {
    json!({"start": period.start.to_string(), "end": period.end.to_string()})
}

/// The response without its rows, for which it reserves memory.
fn body(report: &Report, selected: Period) -> Result<Value, ApiError> {
    for row in report.groups.iter().flatten() {
        let texts = [&row.query, &row.terms, &row.value, &row.service, &row.site]
            .into_iter()
            .chain(&row.sample)
            .chain(&row.summary)
            .chain(&row.hosts);
        hold_tree(100, texts.map(|text| json_bytes_of(text.as_bytes())).sum())?;
    }

    Ok(json!({"status": "success", "data": {
        "selected": period(selected),
        "baseline": report.baseline.map(period),
        "count": report.count,
        "baselineCount": report.baseline_count,
        "exact": report.warnings.is_empty(),
        "truncated": report.is_truncated,
    }}))
}

fn row(row: &Row) -> Value {
    let kind = match row.kind {
        Kind::Message => "message",
        Kind::Label => "label",
        Kind::Field => "field",
        Kind::Total => "total",
    };

    json!({
        "kind": kind,
        "name": row.name,
        "value": row.value,
        "site": row.site,
        "service": row.service,
        "hosts": row.hosts,
        "hostCount": row.host_count,
        "levels": row.levels,
        "count": row.count,
        "baselineCount": row.baseline_count,
        "chart": row.chart,
        "baselineChart": row.baseline_chart,
        "first": row.first.map(|first| first.to_string()),
        "last": row.last.to_string(),
        "sample": row.sample,
        "summary": row.summary,
        "query": row.query,
        "terms": row.terms,
    })
}

fn pattern(own: &Row) -> Value {
    let mut value = row(own);

    value["builtInFormat"] =
        json!(own.sample.as_ref().map(|sample| has_built_in_format(&own.service, sample.as_bytes())));
    value
}

fn change(own: &Row, group: usize, is_exact: bool) -> Value {
    let Assessment { title, verdict, is_notable, is_error, since, also_at, pause, is_lead, related } =
        own.assessment.as_ref().expect("a comparison assesses its rows");

    let direction = match (own.count, own.baseline_count) {
        _ if pause.is_some() => "silent",
        (count, before) if *is_lead && (count == 0 || before > 0) => "just before",
        (_, 0) => "new",
        (0, _) if own.kind == Kind::Label => "silent",
        (0, _) => "gone",
        (count, before) if count > before => "more",
        _ => "fewer",
    };
    let verdict = match verdict {
        Verdict::Significant => "significant",
        Verdict::Rare => "rare",
        Verdict::Recurring => "recurring",
    };

    let mut value = row(own);
    value["change"] = json!(if is_exact { direction.to_owned() } else { format!("possibly {direction}") });
    value["title"] = json!(title);
    value["verdict"] = json!(verdict);
    value["notable"] = json!(is_notable);
    value["error"] = json!(is_error);
    value["since"] = json!(since.to_string());
    value["alsoAt"] = also_at.iter().map(i64::to_string).collect();
    value["pause"] = json!(pause.map(period));
    value["group"] = json!(group);
    value["lead"] = json!(is_lead);
    value["related"] = related.iter().map(|row| change(row, group, is_exact)).collect();
    value
}
