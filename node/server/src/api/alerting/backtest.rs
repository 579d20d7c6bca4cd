//! Runs rule backtests and lint checks for the API, and encodes their results.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Bytes;
use grapevine_base::policy;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::quantity::parse_prometheus_duration;
use grapevine_querier::request::memory::admission;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::group::Group;
use grapevine_ruler::rfc3339;
use grapevine_storage::index::TimeRange;
use serde_json::{Value as Json, json};

use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::state::RuleService;
use crate::metadata::rules::yaml;
use crate::ruler::backtest::alert_bytes;

/// How long a request for rules waits for memory.
const MEMORY_WAIT: Duration = Duration::from_secs(60);
/// The memory of the result for one rule or alert in the response, without its text.
const RESULT_BYTES: usize = 4 << 10;
/// The text of a result is in a tree of JSON values, in its copy, and in the encoded response.
const TEXT_COPIES: usize = 4;

/// Parses a YAML body within the memory budget and off the runtime. Returns `None` if the body is not UTF-8.
pub(crate) async fn parse<T: Send + 'static>(
    service: &RuleService,
    body: Bytes,
    read: fn(&str) -> T,
) -> Result<Option<T>, ApiError> {
    let attempt = || {
        let body = body.clone();
        service.env.exec.run(Lane::Scan, move || {
            let Ok(text) = str::from_utf8(&body) else { return Ok(None) };
            let _parser = budget::reserve(yaml::parser_bytes(text)).map_err(|_| too_large())?;
            // The reader charges the account for what it builds, and fails with its own error if that is too much.
            Ok(Some(read(text)))
        })
    };
    service.env.exec.budget().run(admission(&service.env, MEMORY_WAIT), attempt).await?.0
}

fn too_large() -> ApiError {
    ApiError::bad("the rule file is too large for the memory budget; split it, or raise `memory.budget`\n")
}

/// The requested backtest period in nanoseconds, if there is one.
pub(crate) fn since(params: &Params) -> Result<Option<i64>, ApiError> {
    params.get("since").map(duration).transpose()
}

/// Parses a duration of a rule or a backtest into nanoseconds.
pub(crate) fn duration(text: &str) -> Result<i64, ApiError> {
    parse_prometheus_duration(text).map_err(|_| {
        ApiError::bad(format!("invalid duration `{text}`; use a value such as 90s, 15m or 7d\n"))
    })
}

/// Backtests each rule over the last `back` nanoseconds.
pub(crate) async fn tried(
    service: &RuleService,
    tenant: &str,
    groups: &[Group],
    back: i64,
) -> Result<Vec<Json>, ApiError> {
    let records = groups.iter().flat_map(|group| &group.rules).filter(|rule| !rule.record.is_empty());
    let recorded = records.map(|rule| (rule.record.clone(), rule.expr.clone())).collect();
    let attempt = || backtest_rules(service, tenant, groups, &recorded, back);
    service.env.exec.budget().run(admission(&service.env, MEMORY_WAIT), attempt).await?.0
}

async fn backtest_rules(
    service: &RuleService,
    tenant: &str,
    groups: &[Group],
    recorded: &BTreeMap<String, String>,
    back: i64,
) -> Result<Vec<Json>, ApiError> {
    let now = service.env.clock.now();
    let (mut tried, mut memory) =
        (Vec::new(), budget::reserve(2 * groups.iter().map(Group::bytes).sum::<usize>())?);
    for group in groups {
        for rule in &group.rules {
            budget::release_held();
            let range = (now.saturating_sub(back), now);
            let trial =
                policy::enforced(service.ruler.try_rule(tenant, (group, rule), recorded, range)).await;
            let period = TimeRange { first: range.0, last: range.1 };
            let mut notes =
                policy::enforced(Box::pin(service.ruler.search_notes(tenant, &rule.expr, period))).await;
            notes.retain(|note| !trial.warnings.contains(&note.message));

            let alerts = &trial.rehearsal.alerts;
            let texts =
                [&group.name, &rule.alert, &rule.record, &trial.problem].into_iter().chain(&trial.warnings);
            let texts = texts.chain(
                notes
                    .iter()
                    .flat_map(|note| [&note.search, &note.message].into_iter().chain(&note.correction)),
            );
            let text = texts.map(String::len).chain(alerts.iter().map(alert_bytes)).sum::<usize>();
            memory.grow((1 + alerts.len()) * RESULT_BYTES + TEXT_COPIES * text)?;
            let fired: Vec<Json> = trial.rehearsal.alerts.iter().map(fired).collect();
            tried.push(json!({
                "group": group.name,
                "alert": rule.alert,
                "record": rule.record,
                "error": trial.problem,
                "doubts": trial.warnings,
                "notes": notes,
                "times": trial.rehearsal.times,
                "incomplete": trial.is_incomplete,
                "fired": fired,
            }));
        }
        // A test of rules that run no query would not yield otherwise.
        tokio::task::yield_now().await;
    }
    Ok(tried)
}

fn fired(alert: &Alert) -> Json {
    let until = (alert.phase == Phase::Firing && alert.resolved_at != 0).then(|| rfc3339(alert.resolved_at));
    json!({
        "at": rfc3339(alert.fired_at),
        "until": until,
        "labels": alert.labels,
        "annotations": alert.annotations,
        "lines": lines_json(alert),
    })
}

/// The log lines that triggered an alert.
pub fn lines_json(alert: &Alert) -> Json {
    alert.proof.lines.iter().map(|line| json!({"at": rfc3339(line.at), "line": line.text})).collect()
}
