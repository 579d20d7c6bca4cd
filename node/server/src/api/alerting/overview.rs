//! Lists rules with their definitions and state, and the active alerts with their lines, receivers and silences.
//!
//! Unlike Prometheus' API, this lists a rule as soon as it is saved.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use grapevine_base::policy;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::Cluster;
use grapevine_logql::quantity::format_prometheus_duration;
use grapevine_logql::series::format_value;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::group::Rule;
use grapevine_ruler::rfc3339;
use grapevine_ruler::state::GroupState;
use serde_json::{Value as Json, json};

use super::edit::{Definition, rule_id};
use crate::api::alerting::alertmanager::{firing_alerts, silenced_by, silences_of};
use crate::api::alerting::alerts::{json_response, one};
use crate::api::alerting::backtest::lines_json;
use crate::api::alerting::rule_access;
use crate::api::alerting::rules::{key, named};
use crate::api::codec::error::ApiError;
use crate::api::codec::request::Tenants;
use crate::api::state::RuleService;
use crate::metadata::rules::Listed;
use crate::metadata::rules::kept::Name;
use crate::ruler::identity::identified;

/// The number of alerts that are listed with their lines. Further ones are only counted.
const ALERTS_MAX: usize = 1000;

/// `GET /alerts/summary`
pub(crate) async fn summary(
    State(service): State<RuleService>,
    tenants: Tenants,
) -> Result<Response, ApiError> {
    let (tenant, now) = (one(&tenants)?, service.env.clock.now());
    let groups = rule_access::groups(&service, tenant, None);
    let alerts = firing_alerts(&service, &policy::of_request(), tenant, &groups);
    let silences = silences_of(&service, tenant);
    let count = move || {
        let silenced = silenced_by(&alerts, &silences, now).iter().filter(|ids| !ids.is_empty()).count();
        json_response(&json!({"firing": alerts.len(), "silenced": silenced}))
    };
    Ok(service.env.exec.run(Lane::Scan, count).await)
}

/// `GET /alerts/rules`
pub(crate) async fn rules(
    State(service): State<RuleService>,
    State(cluster): State<Option<Arc<Cluster>>>,
    tenants: Tenants,
) -> Result<Response, ApiError> {
    let tenant = one(&tenants)?.to_owned();
    let from_files = service.ruler.file_groups(cluster.as_deref(), &tenant).await;
    // The request's policy applies only on this task.
    let (groups, silences) = (rule_access::groups(&service, &tenant, None), silences_of(&service, &tenant));
    let policy = policy::of_request();
    let (exec, now) = (service.env.exec.clone(), service.env.clock.now());
    let list = move || {
        let mut alerts = firing_alerts(&service, &policy, &tenant, &groups);
        let mut listing: Vec<Json> = Vec::new();
        for listed in &groups {
            let state = service.ruler.alerts().look(|facts| facts.group(&key(&tenant, listed)).cloned());
            let state = state.unwrap_or_default();
            let pending = state.alerts().filter(|alert| alert.phase == Phase::Pending);
            alerts.extend(pending.map(|alert| (alert.clone(), Vec::new())));
            let (namespace, group) = (listed.namespace.clone(), listed.group.name.clone());
            let is_from_file = from_files.contains(&Name { tenant: tenant.clone(), namespace, group });
            listing.push(group_json(&service, &tenant, listed, &state, is_from_file));
        }
        let is_silenced = silenced_by(&alerts, &silences, now).into_iter().map(|ids| !ids.is_empty());
        let mut sorted: Vec<_> = alerts.iter().zip(is_silenced).collect();
        sorted
            .sort_by_key(|((alert, _), is_silenced)| (*is_silenced, Reverse((alert.phase, alert.active_at))));
        let shown: Json = sorted
            .into_iter()
            .take(ALERTS_MAX)
            .map(|((alert, receivers), is_silenced)| {
                let mut json = alert_json(alert);
                json["silenced"] = json!(is_silenced);
                json["receivers"] = json!(receivers);
                json
            })
            .collect();
        json_response(
            &json!({"now": rfc3339(now), "groups": listing, "alerts": shown, "alerts_total": alerts.len()}),
        )
    };
    Ok(exec.run(Lane::Scan, list).await)
}

fn group_json(
    service: &RuleService,
    tenant: &str,
    listed: &Listed,
    state: &GroupState,
    is_from_file: bool,
) -> Json {
    let group = &listed.group;
    let rule_json = |(identity, rule): (u64, &Rule)| {
        let state = state.rule(identity);
        let mut warnings = service.ruler.lint(tenant, group, rule);
        warnings.extend(state.map(|state| state.missing.clone()).filter(|missing| !missing.is_empty()));
        let phase = state.map(|state| {
            let phases = state.alerts.values().map(|alert| alert.phase);
            phases.filter(|phase| *phase != Phase::Resolved).max().unwrap_or(Phase::Resolved)
        });
        json!({
            "id": rule_id(rule),
            "definition": Definition::from(rule.clone()),
            "state": phase.map_or("unknown", named),
            "error": state.map_or("", |state| state.problem.as_str()),
            "warnings": warnings,
        })
    };
    json!({
        "namespace": listed.namespace,
        "name": group.name,
        "from_file": is_from_file,
        "interval": format_prometheus_duration(service.ruler.interval(group)),
        "limit": group.limit,
        "labels": group.labels,
        "rules": identified(group).map(rule_json).collect::<Json>(),
    })
}

pub(super) fn alert_json(alert: &Alert) -> Json {
    let proof = &alert.proof;
    let search = json!({"query": proof.query, "from": rfc3339(proof.from), "to": rfc3339(proof.to)});
    json!({
        "labels": alert.labels,
        "annotations": alert.annotations,
        "state": named(alert.phase),
        "since": rfc3339(if alert.phase == Phase::Pending { alert.active_at } else { alert.fired_at }),
        "value": format_value(alert.value),
        "lines": lines_json(alert),
        "search": (!proof.query.is_empty()).then_some(search),
    })
}
