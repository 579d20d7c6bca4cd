//! The list endpoints of Alertmanager's API, with its filters: silences and firing alerts.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::response::Response;
use grapevine_base::policy::{self, Policy};
use grapevine_base::runtime::exec::Lane;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::message::link;
use grapevine_ruler::new_errors::service_of;
use grapevine_ruler::notify::EACH_ALONE;
use grapevine_ruler::silence::{Matcher, Silence};
use grapevine_ruler::{Labels, SECOND, rfc3339};
use serde_json::{Value as Json, json};

use super::alerts::{as_json, json_response, one};
use super::rule_access;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::state::RuleService;
use crate::metadata::rules::Listed;
use crate::metadata::rules::kept::Name;

/// Clients expect a firing alert to end in the future. This is Alertmanager's default `resolve_timeout`.
const VALID_FOR: i64 = 300 * SECOND;
/// Stands in where Alertmanager's API requires a receiver and there is none.
pub(super) const NO_RECEIVER: &str = "(none)";

type Result<T> = std::result::Result<T, ApiError>;

/// `GET /alertmanager/api/v2/silences`. As in Alertmanager, a silence is listed if it contains every `filter` as one of its
/// own matchers. Active silences come first, then pending ones, then expired ones.
pub(crate) async fn silences(
    State(service): State<RuleService>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
) -> Result<Response> {
    let (mut silences, now) = (silences_of(&service, one(&tenants)?), service.env.clock.now());
    let list = move || {
        let filters = read_filters(params.all("filter"))?;
        silences.retain(|(_, silence)| filters.iter().all(|filter| silence.matchers.contains(filter)));
        silences.sort_by_key(|(_, silence)| match now {
            now if now >= silence.ends_at => (2, silence.ends_at.saturating_neg()),
            now if now >= silence.starts_at => (0, silence.ends_at),
            _ => (1, silence.starts_at),
        });
        Ok(json_response(&silences.iter().map(|(id, silence)| as_json(id, silence, now)).collect()))
    };
    service.env.exec.run(Lane::Scan, list).await
}

/// A firing alert that passes the filters of a request.
struct Selected {
    labels: Labels,
    /// Those of its receivers that pass the filter `receiver`.
    receivers: Vec<String>,
    json: Json,
}

/// `GET /alertmanager/api/v2/alerts`
pub(crate) async fn alerts(
    State(service): State<RuleService>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
) -> Result<Response> {
    let render = |alerts: Vec<Selected>| alerts.into_iter().map(|alert| alert.json).collect::<Json>();
    list_alerts(&service, one(&tenants)?, params, render).await
}

/// `GET /alertmanager/api/v2/alerts/groups`. Alerts without a receiver are grouped by name.
pub(crate) async fn groups(
    State(service): State<RuleService>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
) -> Result<Response> {
    let receivers = service.ruler.receivers();
    let groups_by = move |receiver: &str, label: &str| match receivers.list.get(receiver) {
        Some(found) => found.wish.rhythm.group_by.iter().any(|name| name == label || name == EACH_ALONE),
        None => label == "alertname",
    };

    let render = move |alerts: Vec<Selected>| {
        let mut groups: BTreeMap<(Labels, &str), Vec<&Json>> = BTreeMap::new();
        for alert in &alerts {
            let fallback = alert.receivers.is_empty().then_some(NO_RECEIVER);
            for receiver in alert.receivers.iter().map(String::as_str).chain(fallback) {
                let mut labels = alert.labels.clone();
                labels.retain(|label, _| groups_by(receiver, label));
                groups.entry((labels, receiver)).or_default().push(&alert.json);
            }
        }

        groups
            .iter()
            .map(|((labels, name), alerts)| json!({"labels": labels, "receiver": {"name": name}, "alerts": alerts}))
            .collect::<Json>()
    };
    list_alerts(&service, one(&tenants)?, params, render).await
}

/// Filters and renders alerts off the runtime. No alert is ever inhibited or unprocessed, so those parameters exclude nothing.
async fn list_alerts(
    service: &RuleService,
    tenant: &str,
    params: Params,
    render: impl FnOnce(Vec<Selected>) -> Json + Send + 'static,
) -> Result<Response> {
    let now = service.env.clock.now();
    let mut alerts =
        firing_alerts(service, &policy::of_request(), tenant, &rule_access::groups(service, tenant, None));
    let silences = silences_of(service, tenant);
    let external_url = service.config.rules.external_url.clone();

    let list = move || {
        let active = flag(&params, "active")?;
        let silenced = flag(&params, "silenced")?;
        flag(&params, "inhibited")?;
        flag(&params, "unprocessed")?;
        for filter in read_filters(params.all("filter"))? {
            let fits = filter.compile();
            alerts.retain(|(alert, _)| fits(&alert.labels));
        }

        alerts.sort_by_cached_key(|(alert, _)| alert.fingerprint());
        let listed = alerts.iter().zip(silenced_by(&alerts, &silences, now));
        let mut selected: Vec<Selected> = listed
            .filter(|(_, ids)| if ids.is_empty() { active } else { silenced })
            .map(|(alert, ids)| Selected {
                labels: alert.0.labels.clone(),
                receivers: alert.1.clone(),
                json: alert_json(alert, &ids, &external_url, now),
            })
            .collect();

        if let Some(regex) = params.get("receiver").filter(|regex| !regex.is_empty()) {
            let text = format!("receiver=~{}", grapevine_logql::quote::quote(regex));
            for filter in read_filters([text.as_str()].into_iter())? {
                let fits = filter.compile();
                selected.retain_mut(|alert| {
                    alert.receivers.retain(|name| fits(&Labels::from([("receiver".into(), name.clone())])));
                    !alert.receivers.is_empty()
                });
            }
        }
        Ok(json_response(&render(selected)))
    };
    service.env.exec.run(Lane::Scan, list).await
}

/// The firing alerts of these groups and the built-in ones that the policy allows, each with the names of its receivers.
pub(crate) fn firing_alerts(
    service: &RuleService,
    policy: &Policy,
    tenant: &str,
    groups: &[Listed],
) -> Vec<(Alert, Vec<String>)> {
    let groups: BTreeSet<(&str, &str)> =
        groups.iter().map(|listed| (listed.namespace.as_str(), listed.group.name.as_str())).collect();
    let filter = policy.filter(tenant);

    service.ruler.active_alerts(tenant, |name: &Name, alert: &Alert| match name.namespace.as_str() {
        "" => filter.is_open() || service_of(&alert.labels).is_some_and(|name| filter.contains_service(name)),
        namespace => groups.contains(&(namespace, name.group.as_str())),
    })
}

/// The silences that the request may access, with their IDs.
pub(crate) fn silences_of(service: &RuleService, tenant: &str) -> Vec<(String, Silence)> {
    let own = |(id, silence): (&str, &Silence)| (id.to_owned(), silence.clone());
    let is_accessible = |(_, silence): &(&str, &Silence)| rule_access::allows_silence(tenant, silence);
    service.ruler.alerts().look(|facts| facts.silences(tenant).filter(is_accessible).map(own).collect())
}

fn read_filters<'a>(filters: impl Iterator<Item = &'a str>) -> Result<Vec<Matcher>> {
    Matcher::read_filters(filters).map_err(|error| ApiError::bad(format!("{error}\n")))
}

/// A Boolean parameter that defaults to true.
fn flag(params: &Params, name: &str) -> Result<bool> {
    match params.get(name).unwrap_or_default().to_ascii_lowercase().as_str() {
        "" | "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        other => Err(ApiError::bad(format!("invalid value `{other}` for `{name}`; use true or false\n"))),
    }
}

/// For each alert, the IDs of the active silences that match it. Each regular expression is compiled once.
pub(crate) fn silenced_by<'a>(
    alerts: &[(Alert, Vec<String>)],
    silences: &'a [(String, Silence)],
    now: i64,
) -> Vec<BTreeSet<&'a str>> {
    let mut ids = vec![BTreeSet::new(); alerts.len()];
    for (id, silence) in silences {
        if silence.matchers.is_empty() || !(silence.starts_at..silence.ends_at).contains(&now) {
            continue;
        }
        let matchers: Vec<_> = silence.matchers.iter().map(Matcher::compile).collect();
        for ((alert, _), ids) in alerts.iter().zip(&mut ids) {
            if matchers.iter().all(|fits| fits(&alert.labels)) {
                ids.insert(id.as_str());
            }
        }
    }
    ids
}

fn alert_json(
    (alert, receivers): &(Alert, Vec<String>),
    silenced_by: &BTreeSet<&str>,
    external_url: &str,
    now: i64,
) -> Json {
    let state = if silenced_by.is_empty() { "active" } else { "suppressed" };
    json!({
        "labels": alert.labels,
        "annotations": alert.annotations,
        "fingerprint": format!("{:016x}", alert.fingerprint()),
        "generatorURL": link(alert, external_url),
        "startsAt": rfc3339(alert.fired_at.min(now)),
        "updatedAt": rfc3339(now),
        "endsAt": rfc3339(now.saturating_add(VALID_FOR)),
        "receivers": receivers.iter().map(|name| json!({"name": name})).collect::<Json>(),
        "status": {"state": state, "silencedBy": silenced_by, "inhibitedBy": [], "mutedBy": []},
    })
}
