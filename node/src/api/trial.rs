//! When rules would have fired, and which never might, as an answer says it.

use grapevine_logql::quantity::parse_prometheus_duration;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::group::Group;
use grapevine_ruler::rfc3339;
use serde_json::{Value as Json, json};

use super::error::ApiError;
use super::params::Params;
use super::state::RuleService;

/// How far back rules are to be tried, ns, if the request says so.
pub(super) fn since(params: &Params) -> Result<Option<i64>, ApiError> {
    let read = |since| {
        parse_prometheus_duration(since)
            .map_err(|_| ApiError::bad(format!("`{since}` is no duration; write it as 90s, 15m or 7d\n")))
    };
    params.get("since").map(read).transpose()
}

/// What each rule would have done in the last `back` ns.
pub(super) async fn tried(service: &RuleService, tenant: &str, groups: &[Group], back: i64) -> Vec<Json> {
    let now = service.env.clock.now();
    let records = groups.iter().flat_map(|group| &group.rules).filter(|rule| !rule.record.is_empty());
    let recorded = records.map(|rule| (rule.record.clone(), rule.expr.clone())).collect();
    let mut tried = Vec::new();
    for group in groups {
        for rule in &group.rules {
            let range = (now.saturating_sub(back), now);
            let trial = service.ruler.try_rule(tenant, (group, rule), &recorded, range).await;
            let fired: Vec<Json> = trial.rehearsal.alerts.iter().map(fired).collect();
            tried.push(json!({
                "group": group.name,
                "alert": rule.alert,
                "record": rule.record,
                "error": trial.problem,
                "doubts": trial.doubts,
                "times": trial.rehearsal.times,
                "incomplete": trial.is_incomplete,
                "fired": fired,
            }));
        }
    }
    tried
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

/// The lines behind an alert.
pub fn lines_json(alert: &Alert) -> Json {
    alert.proof.lines.iter().map(|line| json!({"at": rfc3339(line.at), "line": line.text})).collect()
}
