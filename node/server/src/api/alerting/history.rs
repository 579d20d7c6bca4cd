//! `/alerts/history`: the alerts that fired in a time range, whether or not they have ended.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::Response;
use grapevine_base::policy;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::history::Record;
use grapevine_ruler::rfc3339;
use serde_json::{Value as Json, json};

use super::alertmanager::firing_alerts;
use super::alerts::{json_response, one};
use super::overview::alert_json;
use super::rule_access;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Bounds;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::codec::respond::with_warnings;
use crate::api::state::RuleService;
use crate::ruler::ended::EndedAlerts;

/// Maximum value of `limit`. Each ended alert costs a small query for its lines.
const LIMIT_MAX: usize = 1000;

/// `GET /alerts/history`
pub(crate) async fn list(
    State(service): State<RuleService>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
) -> Result<Response, ApiError> {
    let tenant: &str = one(&tenants)?;
    let now: i64 = service.env.clock.now();
    let Bounds { start, end } = params.ascending_bounds(now)?;
    let limit: usize = LIMIT_MAX.min(params.limit()? as usize);

    let policy = policy::of_request();
    let firing = firing_alerts(&service, &policy, tenant, &rule_access::groups(&service, tenant, None));
    let mut alerts: Vec<Alert> = firing
        .into_iter()
        .map(|(alert, _)| alert)
        .filter(|alert| alert.fired_at <= end && start <= now)
        .collect();
    let EndedAlerts { mut records, is_truncated, mut warnings } =
        service.ruler.ended_alerts(tenant, policy, (start, end)).await?;

    let mut episodes: BTreeSet<u64> = alerts.iter().map(Alert::episode).collect();
    records.sort_by_key(|record: &Record| Reverse((record.since, record.ended)));
    records.retain(|record| episodes.insert(record.alert().episode()));
    records.truncate(limit);

    let (ended, unread) = service.ruler.with_lines(tenant, records).await;
    warnings.extend(unread);
    warnings.sort();
    warnings.dedup();

    alerts.extend(ended);
    alerts.sort_by(|one, other| (other.fired_at, &one.labels).cmp(&(one.fired_at, &other.labels)));
    let listed: Json = alerts.iter().take(limit).map(entry).collect();
    let data: Json = json!({"alerts": listed, "truncated": is_truncated || episodes.len() > limit});
    Ok(json_response(&with_warnings(json!({"status": "success", "data": data}), &warnings)))
}

fn entry(alert: &Alert) -> Json {
    let has_ended: bool = alert.phase == Phase::Resolved;
    let mut json: Json = alert_json(alert);

    json["state"] = json!(if has_ended { "resolved" } else { "firing" });
    json["ended"] = json!(has_ended.then(|| rfc3339(alert.resolved_at)));
    json
}
