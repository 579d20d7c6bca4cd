//! `/problems` and `/summary`: what is broken now, and what happened in a time range.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_querier::changes::Period;
use grapevine_ruler::problems::summary::Summary;
use grapevine_ruler::problems::{Error, Reason};
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::guard::{self, strictest};
use crate::api::alerting::alerts::one;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::state::{QueryService, RuleService, with_warning_fields};
use crate::ruler::problems::Survey;
use crate::ruler::problems::overview::{OpenProblem, OtherProblem};

/// The numbers of problems, and of the errors of each, that a response lists.
const PROBLEMS_MAX: usize = 500;
const ERRORS_MAX: usize = 10;

pub(crate) async fn problems(
    State(queries): State<QueryService>,
    State(rules): State<RuleService>,
    tenants: Tenants,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let now: i64 = queries.env.clock.now();
    let mut survey: Survey<'_> = survey(&queries, &rules, &tenants)?;
    let open: Vec<OpenProblem> = Box::pin(survey.open_problems(now)).await?;

    let others = survey.other_problems().into_iter().map(other_problem);
    let all = Vec::from_iter(others.chain(open.iter().take(PROBLEMS_MAX).map(service_problem)));
    let body: Value =
        json!({"status": "success", "data": {"problems": all, "truncated": open.len() > PROBLEMS_MAX}});
    Ok(respond(&queries.env.exec, &headers, &with_warning_fields(body, &survey.warnings)).await)
}

pub(crate) async fn summary(
    State(queries): State<QueryService>,
    State(rules): State<RuleService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let bounds: Bounds = params.ascending_bounds(queries.env.clock.now())?;
    guard::check_length(&strictest(&queries, &tenants), bounds)?;
    let zone: TimeZone = match params.get("timezone").filter(|name| !name.is_empty()) {
        Some(name) => TimeZone::get(name).map_err(|_| {
            ApiError::bad("unknown time zone in `timezone`; use a name such as `Europe/Berlin`")
        })?,
        None => rules.config.rules.zone(),
    };

    let mut survey: Survey<'_> = survey(&queries, &rules, &tenants)?;
    let summary: Summary = Box::pin(survey.summary(Period { start: bounds.start, end: bounds.end })).await?;

    let body: Value =
        json!({"status": "success", "data": {"title": summary.title(), "text": summary.text(&zone)}});
    Ok(respond(&queries.env.exec, &headers, &with_warning_fields(body, &survey.warnings)).await)
}

fn survey<'a>(
    queries: &QueryService,
    rules: &'a RuleService,
    tenants: &'a Tenants,
) -> Result<Survey<'a>, ApiError> {
    let now: i64 = queries.env.clock.now();
    let allowed: Bounds = guard::look_back(&strictest(queries, tenants), Bounds { start: 0, end: now }, now);

    Ok(Survey::new(&rules.ruler, one(tenants)?, allowed.start))
}

fn service_problem(OpenProblem { problem, headline, is_muted }: &OpenProblem) -> Value {
    let (first, last) = problem.span();
    let kind: &str = match problem.cause().reason {
        _ if problem.errors().iter().any(|error| error.outage().is_some()) => "failed unit",
        Some(Reason::Severe) => "severe error",
        Some(Reason::Surge { .. }) => "surge",
        _ => "new error",
    };
    let others = problem.errors().iter().filter(|error| error.message != problem.cause().message);
    let error = |error: &Error| json!({"message": error.message, "count": error.count, "query": error.query});

    json!({
        "kind": kind,
        "summary": headline,
        "first": first.to_string(),
        "last": last.to_string(),
        "service": problem.service(),
        "hosts": problem.hosts(),
        "severe": problem.is_severe(),
        "muted": is_muted,
        "errors": Value::from_iter([problem.cause()].into_iter().chain(others).take(ERRORS_MAX).map(error)),
        "query": problem.query(),
    })
}

fn other_problem(OtherProblem { name, summary, fix, since }: OtherProblem) -> Value {
    json!({"kind": name, "summary": summary, "first": since.map(|since| since.to_string()), "fix": fix})
}
