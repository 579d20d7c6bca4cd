//! Loki's ruler API, through which Grafana, `lokitool` and Terraform manage rule groups.
//!
//! `/prometheus/api/v1` returns the state and the alerts of the *active* groups. A group is active once it has been evaluated,
//! or would have been by Loki's ruler.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use grapevine_logql::series::format_value;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::facts::Key;
use grapevine_ruler::rfc3339;
use grapevine_ruler::state::{GroupState, Health, RuleState};
use serde_json::{Value as Json, json};

pub use super::backtest::lines_json;
use super::backtest::{parse, since, tried};
use super::rule_access;
use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::middleware::audit::Notes;
use crate::api::state::{ApiState, RuleService};
use crate::api::stream_access::MayNotRead;
use crate::metadata::rules::group::{Group, Rule};
use crate::metadata::rules::kept::Name;
use crate::metadata::rules::{Listed, RulesError, print, read};
use crate::ruler::identity::identified;

/// Maximum size of a rule group in a request body.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The poll interval of Loki's ruler, in nanoseconds. A newer group is reported as active only once it has a state.
const POLL: i64 = 60_000_000_000;
const SECOND: f64 = 1e9;
/// The last evaluation time of a rule that was never evaluated: Go's zero time.
const NEVER: &str = "0001-01-01T00:00:00Z";

type Result<T> = std::result::Result<T, ApiError>;

impl From<RulesError> for ApiError {
    fn from(error: RulesError) -> Self {
        let status = match &error {
            RulesError::Refused(_) => StatusCode::BAD_REQUEST,
            RulesError::Full => StatusCode::TOO_MANY_REQUESTS,
            RulesError::NoGroup | RulesError::NoNamespace => StatusCode::NOT_FOUND,
            RulesError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError::new(status, format!("{error}\n"))
    }
}

/// The single tenant whose rules a request addresses.
#[derive(Clone, Debug)]
pub struct Owner(Arc<str>);

impl FromRequestParts<ApiState> for Owner {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &ApiState) -> std::result::Result<Self, Response> {
        let tenants = Tenants::from_request_parts(parts, state).await.map_err(ApiError::into_response)?;
        match &tenants.0[..] {
            [tenant] => Ok(Owner(tenant.clone())),
            _ => Err(error_response(StatusCode::INTERNAL_SERVER_ERROR, "server_error", "no org id")),
        }
    }
}

/// An error in Prometheus' format. It is sent as plain text, which is what Go's server detects for such a body.
fn error_response(status: StatusCode, kind: &str, text: &str) -> Response {
    let body = json!({"status": "error", "data": null, "errorType": kind, "error": text});
    (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body.to_string()).into_response()
}

fn success(status: StatusCode, data: &Json) -> Response {
    let body = json!({"status": "success", "data": data, "errorType": "", "error": ""});
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

fn yaml(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/yaml")], text).into_response()
}

/// `GET`: lists all rule groups.
pub async fn list(State(service): State<RuleService>, Owner(tenant): Owner, params: Params) -> Response {
    listed(&service, &tenant, None, &params)
}

/// `GET`: lists the rule groups of a namespace.
pub(crate) async fn list_namespace(
    State(service): State<RuleService>,
    Owner(tenant): Owner,
    Path(namespace): Path<String>,
    params: Params,
) -> Response {
    listed(&service, &tenant, Some(&namespace), &params)
}

fn listed(service: &RuleService, tenant: &str, namespace: Option<&str>, params: &Params) -> Response {
    let mut found = rule_access::groups(service, tenant, namespace);
    if found.is_empty() {
        return ApiError::new(StatusCode::NOT_FOUND, "no rule groups found\n").into_response();
    }
    if let Some(labels) = params.get("labels") {
        let wanted: Vec<(&str, &str)> = labels.split(',').filter_map(|pair| pair.split_once(':')).collect();
        let has = |rule: &Rule| rule.labels.iter().any(|(name, value)| wanted.contains(&(name, value)));
        found.iter_mut().for_each(|listed| listed.group.rules.retain(has));
        found.retain(|listed| !listed.group.rules.is_empty());
    }
    // Sort as an object store lists the groups' base64-encoded names.
    found.sort_by_key(|listed| URL_SAFE.encode(&listed.group.name));
    let mut namespaces: BTreeMap<&str, Vec<&Group>> = BTreeMap::new();
    for Listed { namespace, group, .. } in &found {
        namespaces.entry(namespace).or_default().push(group);
    }
    yaml(print::namespaces(&namespaces))
}

/// `GET`: returns one rule group.
pub async fn group(
    State(service): State<RuleService>,
    Owner(tenant): Owner,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    let mut found = rule_access::groups(&service, &tenant, Some(&namespace)).into_iter();
    match found.find(|listed| listed.group.name == name) {
        Some(listed) => yaml(print::group(&listed.group)),
        None => ApiError::from(RulesError::NoGroup).into_response(),
    }
}

/// `POST`: creates or replaces a group in a namespace. With `since`, the response includes a backtest. That reveals
/// labels and lines, so it also needs the `read` permission.
pub async fn create(
    State(service): State<RuleService>,
    Owner(tenant): Owner,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response> {
    let (mut parts, body) = request.into_parts();
    let params = UrlParams::from_request_parts(&mut parts, &()).await;
    let back = params.map_or(Ok(None), |UrlParams(params)| since(&params))?;
    let may_read = parts.extensions.get::<MayNotRead>().is_none();
    let notes = Notes::of(&parts.extensions);
    let body = read_body(Request::from_parts(parts, body), BODY_BYTES_MAX).await?;
    let group = parse(&service, body, read::group).await?.and_then(|read| {
        read.inspect_err(|error| tracing::info!(namespace, %error, "rejected an invalid rule group")).ok()
    });
    // This is Loki's exact message, including the typo.
    let mut group = group.ok_or_else(|| ApiError::bad("unable to decoded rule group\n"))?;
    group.rules.iter_mut().for_each(|rule| rule_access::limit_search(&tenant, rule));
    notes.set_groups(std::slice::from_ref(&group));
    rule_access::check_group(&service, &tenant, &group)?;
    rule_access::check_stored(&service, &tenant, &namespace, Some(&group.name))?;
    let name = service.rules.set(&tenant, &namespace, group.clone()).await?;
    notify_peers(&service, &[name]).await;
    let data = match back {
        Some(_) if !may_read => not_tested("`since` needs the `read` permission"),
        Some(back) => match tried(&service, &tenant, &[group], back).await {
            Ok(rules) => Json::Object([("rules".to_owned(), Json::Array(rules))].into_iter().collect()),
            Err(error) => not_tested(&error.message),
        },
        None => Json::Null,
    };
    Ok(success(StatusCode::ACCEPTED, &data))
}

fn not_tested(reason: &str) -> Json {
    json!({"rules": [], "warnings": [format!("the group was saved but not tested: {reason}")]})
}

/// `DELETE`: removes a namespace.
pub(crate) async fn remove_namespace(
    State(service): State<RuleService>,
    Owner(tenant): Owner,
    Path(namespace): Path<String>,
) -> Result<Response> {
    rule_access::check_stored(&service, &tenant, &namespace, None)?;
    let names = service.rules.remove_namespace(&tenant, &namespace).await?;
    notify_peers(&service, &names).await;
    Ok(success(StatusCode::ACCEPTED, &Json::Null))
}

/// `DELETE`: removes a rule group.
pub async fn remove(
    State(service): State<RuleService>,
    Owner(tenant): Owner,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<Response> {
    rule_access::check_stored(&service, &tenant, &namespace, Some(&name))?;
    let names = service.rules.remove(&tenant, &namespace, &name).await?;
    notify_peers(&service, &names).await;
    Ok(success(StatusCode::ACCEPTED, &Json::Null))
}

/// Notifies the other nodes. The change stays valid if that fails, because they receive it in a later sync.
pub(crate) async fn notify_peers(service: &RuleService, names: &[Name]) {
    if let Some(replication) = &service.replication {
        replication.tell_rules(names).await;
    }
}

/// The type of active rules to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Any,
    Alerts,
    Records,
}

/// `GET /prometheus/api/v1/rules`
pub(crate) async fn prometheus_rules(
    State(service): State<RuleService>,
    tenants: Tenants,
    params: Params,
) -> Response {
    let kind = match params.get("type").map(str::to_lowercase).as_deref() {
        None => Kind::Any,
        Some("alert") => Kind::Alerts,
        Some("record") => Kind::Records,
        Some(other) => {
            return error_response(
                StatusCode::BAD_REQUEST,
                "bad_data",
                &format!("not supported value {other:?}"),
            );
        }
    };
    let [tenant] = &tenants.0[..] else {
        return error_response(StatusCode::INTERNAL_SERVER_ERROR, "server_error", "no valid org id found");
    };
    let now = service.env.clock.now();
    let undelivered = service.ruler.delivery_warnings(tenant);
    let active = |listed: Listed| {
        let state = service.ruler.alerts().look(|facts| facts.group(&key(tenant, &listed)).cloned());
        let is_active = state.is_some() || now - listed.at >= POLL;
        is_active
            .then(|| {
                active(&service, tenant, &listed, &state.unwrap_or_default(), kind, &params, &undelivered)
            })
            .flatten()
    };
    let groups: Vec<Json> =
        rule_access::groups(&service, tenant, None).into_iter().filter_map(active).collect();
    success(StatusCode::OK, &json!({"groups": groups}))
}

pub(crate) fn key(tenant: &str, listed: &Listed) -> Key {
    Key::Group {
        tenant: tenant.into(),
        namespace: listed.namespace.clone(),
        group: listed.group.name.clone(),
    }
}

/// Renders an active group with the rules that match the request's filters.
fn active(
    service: &RuleService,
    tenant: &str,
    listed: &Listed,
    state: &GroupState,
    kind: Kind,
    params: &Params,
    undelivered: &[String],
) -> Option<Json> {
    let asked = |name: &str, value: &str| {
        let given = |name: &str| params.all(name).map(str::to_owned).collect::<Vec<String>>();
        let wanted = [given(name), given(&format!("{name}[]"))].concat();
        wanted.is_empty() || wanted.iter().any(|wanted| wanted == value)
    };
    let Listed { namespace, group, .. } = listed;
    if !asked("file", namespace) || !asked("rule_group", &group.name) {
        return None;
    }
    let fits = |(_, rule): &(u64, &Rule)| {
        let is_alert = !rule.alert.is_empty();
        let name = if is_alert { &rule.alert } else { &rule.record };
        asked("rule_name", name) && (kind == Kind::Any || is_alert == (kind == Kind::Alerts))
    };
    let rules = identified(group).filter(fits).map(|(identity, rule)| {
        let known = state.rule(identity);
        let mut body = active_rule(rule, known.unwrap_or(&RuleState::default()));
        // Warnings are added only after the first evaluation, so that a client reads back exactly what it just wrote.
        if let Some(known) = known {
            let mut warnings = service.ruler.lint(tenant, group, rule);
            warnings.extend(Some(known.missing.clone()).filter(|missing| !missing.is_empty()));
            warnings.extend(undelivered.iter().filter(|_| !rule.alert.is_empty()).cloned());
            if !warnings.is_empty() {
                body["doubts"] = json!(warnings);
            }
        }
        body
    });
    let rules: Vec<Json> = rules.collect();
    let mut body = json!({
        "name": group.name,
        "file": namespace,
        "rules": rules,
        "interval": seconds(service.ruler.interval(group)),
        "lastEvaluation": format_evaluation_time(state.evaluated_at),
        "evaluationTime": seconds(state.took),
        "limit": group.limit,
    });
    if !state.by.is_empty() {
        body["member"] = json!(state.by);
    }
    (!rules.is_empty()).then_some(body)
}

/// Formats an evaluation time, where 0 means never.
fn format_evaluation_time(at: i64) -> String {
    if at == 0 { NEVER.to_owned() } else { rfc3339(at) }
}

fn active_rule(rule: &Rule, state: &RuleState) -> Json {
    let health = match state.health {
        Health::Good => "ok",
        Health::Bad => "err",
        Health::Unknown | Health::Unsure => "unknown",
    };
    let mut body = json!({
        "name": if rule.alert.is_empty() { &rule.record } else { &rule.alert },
        "query": rule.expr,
        "labels": rule.labels,
        "health": health,
        "lastError": state.problem,
        "type": if rule.alert.is_empty() { "recording" } else { "alerting" },
        "lastEvaluation": format_evaluation_time(state.evaluated_at),
        "evaluationTime": seconds(state.took),
    });
    if !rule.alert.is_empty() {
        let phases = state.alerts.values().map(|alert| alert.phase).filter(|phase| *phase != Phase::Resolved);
        body["state"] = json!(phases.max().map_or("inactive", named));
        body["duration"] = seconds(rule.hold);
        body["annotations"] = json!(rule.annotations);
        body["alerts"] = alerts_json(state.alerts.values());
        if rule.keep_firing != 0 {
            body["keepFiringFor"] = seconds(rule.keep_firing);
        }
    }
    body
}

pub(crate) fn named(phase: Phase) -> &'static str {
    match phase {
        Phase::Pending => "pending",
        Phase::Firing => "firing",
        Phase::Resolved => "inactive",
    }
}

/// The unresolved alerts in Prometheus' format, extended with their log lines.
fn alerts_json<'a>(alerts: impl Iterator<Item = &'a Alert>) -> Json {
    let one = |alert: &Alert| {
        let mut body = json!({
            "labels": alert.labels,
            "annotations": alert.annotations,
            "state": named(alert.phase),
            "activeAt": rfc3339(alert.active_at),
            "value": exponential(alert.value),
        });
        if alert.kept_since != 0 {
            body["keepFiringSince"] = json!(rfc3339(alert.kept_since));
        }
        if !alert.proof.lines.is_empty() {
            body["lines"] = lines_json(alert);
            body["query"] = json!(alert.proof.query);
        }
        body
    };
    alerts.filter(|alert| alert.phase != Phase::Resolved).map(one).collect()
}

/// Formats an alert's value as the Prometheus API does.
fn exponential(value: f64) -> String {
    if !value.is_finite() {
        return format_value(value);
    }
    let text = format!("{value:e}");
    let (mantissa, power) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, digits) = power.strip_prefix('-').map_or(('+', power), |digits| ('-', digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

/// Converts nanoseconds to seconds, as an integer if there is no fraction.
fn seconds(ns: i64) -> Json {
    let whole = ns / 1_000_000_000;
    if whole * 1_000_000_000 == ns { json!(whole) } else { json!(ns as f64 / SECOND) }
}

/// `GET /prometheus/api/v1/alerts`
pub(crate) async fn prometheus_alerts(State(service): State<RuleService>, tenants: Tenants) -> Response {
    let [tenant] = &tenants.0[..] else {
        return error_response(StatusCode::INTERNAL_SERVER_ERROR, "server_error", "no valid org id found");
    };
    let groups = rule_access::groups(&service, tenant, None);
    let now = service.env.clock.now();

    let alerts = service.ruler.alerts().look(|facts| {
        let states = || groups.iter().filter_map(|listed| Some((listed, facts.group(&key(tenant, listed))?)));
        let built_in = Vec::from_iter(states().flat_map(|(listed, state)| {
            state.rules.iter().filter_map(|rule| rule.complaint((&listed.namespace, &listed.group.name), now))
        }));

        alerts_json(states().flat_map(|(_, state)| state.alerts()).chain(&built_in))
    });
    success(StatusCode::OK, &json!({"alerts": alerts}))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use serde_json::{Value as Json, json};

    use crate::testbed::{SECOND, Testbed, with_params};

    const NOW: i64 = 1_700_000_000 * SECOND;
    const ROOT: &str = "/loki/api/v1/rules";
    const GROUP: &str = "name: g\ninterval: 1m\nrules:\n  - {alert: A, expr: 'vector(1) > 0', for: 90s, \
        labels: {a: b}}\n  - record: r:x\n    expr: 'vector(2)'\n";
    const PRINTED: &str = "name: g\ninterval: 1m\nrules:\n    - alert: A\n      expr: vector(1) > 0\n      \
        for: 1m30s\n      labels:\n        a: b\n    - record: r:x\n      expr: vector(2)\n";
    const ACCEPTED: &str = r#"{"data":null,"error":"","errorType":"","status":"success"}"#;

    async fn post(bed: &Testbed, path: &str, text: &str) -> (StatusCode, String) {
        bed.call_text("POST", path, &[], text).await
    }

    async fn bed() -> Testbed {
        let bed = Testbed::new(NOW, &[]).await;
        let answer = post(&bed, &format!("{ROOT}/team%20a"), GROUP).await;
        assert_eq!(answer, (StatusCode::ACCEPTED, ACCEPTED.into()));
        bed
    }

    async fn get(bed: &Testbed, path: &str) -> (u16, String) {
        let (status, body) = bed.call("GET", path, None).await;
        (status.as_u16(), body)
    }

    #[tokio::test]
    async fn a_stored_group_is_returned_even_after_a_restart() {
        let bed = bed().await;
        post(&bed, &format!("{ROOT}/z"), "name: other\nrules: []\n").await;
        let bed = bed.restart().await;
        assert_eq!(get(&bed, &format!("{ROOT}/team%20a/g")).await, (200, PRINTED.into()));
        let (status, all) = get(&bed, ROOT).await;
        assert!(status == 200 && all.starts_with("team a:\n    - name: g\n      interval: 1m\n"), "{all}");
        assert!(all.ends_with("z:\n    - name: other\n      rules: []\n"), "{all}");
        assert_eq!(
            get(&bed, "/api/prom/rules/z").await,
            (200, "z:\n    - name: other\n      rules: []\n".into())
        );
        assert_eq!(bed.header(ROOT, "content-type").await.as_deref(), Some("application/yaml"));
    }

    #[tokio::test]
    async fn a_group_replaces_the_one_with_the_same_name() {
        let bed = bed().await;
        post(&bed, &format!("{ROOT}/team%20a"), "name: g\nlimit: 2").await;
        let expected = "name: g\nlimit: 2\nrules: []\n";
        assert_eq!(get(&bed, &format!("{ROOT}/team%20a/g")).await, (200, expected.into()));
    }

    #[tokio::test]
    async fn groups_and_namespaces_can_be_deleted_only_once() {
        let bed = bed().await;
        let delete = async |path: &str| bed.call("DELETE", path, None).await;
        let accepted = (StatusCode::ACCEPTED, ACCEPTED.to_owned());
        let not_there = |text: &str| (StatusCode::NOT_FOUND, format!("{text}\n"));
        assert_eq!(delete(&format!("{ROOT}/team%20a/none")).await, not_there("group does not exist"));
        assert_eq!(delete(&format!("{ROOT}/team%20a/g")).await, accepted);
        assert_eq!(delete(&format!("{ROOT}/team%20a/g")).await, not_there("group does not exist"));
        assert_eq!(delete(&format!("{ROOT}/team%20a")).await, not_there("group namespace does not exist"));
        assert_eq!(get(&bed, &format!("{ROOT}/team%20a/g")).await, (404, "group does not exist\n".into()));
        for path in [ROOT.to_owned(), format!("{ROOT}/team%20a")] {
            assert_eq!(get(&bed, &path).await, (404, "no rule groups found\n".into()));
        }
        post(&bed, &format!("{ROOT}/b"), GROUP).await;
        assert_eq!(delete(&format!("{ROOT}/b")).await, accepted);
        assert_eq!(get(&bed, ROOT).await.0, 404);
    }

    #[tokio::test]
    async fn an_invalid_group_is_rejected_and_changes_nothing() {
        let bed = bed().await;
        for (text, problem) in [
            ("text", "unable to decoded rule group"),
            ("name: [a]", "unable to decoded rule group"),
            ("", "group 0: Groupname must not be empty"),
            (
                "name: g\nrules: [{alert: a}, {}]",
                "field 'expr' must be set in rule, one of 'record' or 'alert' must be set",
            ),
        ] {
            let answer = post(&bed, &format!("{ROOT}/team%20a"), text).await;
            assert_eq!(answer, (StatusCode::BAD_REQUEST, format!("{problem}\n")), "{text}");
        }
        let (status, _) = post(&bed, &format!("{ROOT}/a"), &"#".repeat((1 << 20) + 1)).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(get(&bed, &format!("{ROOT}/team%20a/g")).await, (200, PRINTED.into()));
    }

    #[test]
    fn values_are_written_as_prometheus_writes_them() {
        let all = [0.0, 1.0, 1234.5, 0.000_01, f64::INFINITY].map(super::exponential);
        assert_eq!(all, ["0e+00", "1e+00", "1.2345e+03", "1e-05", "+Inf"]);
    }

    #[tokio::test]
    async fn rules_are_active_a_minute_after_they_were_written() {
        let bed = bed().await;
        let rules = async |params: &[(&str, &str)]| -> Json {
            bed.get("/prometheus/api/v1/rules", params).await["data"]["groups"].take()
        };
        assert_eq!(rules(&[]).await, json!([]));
        bed.set_clock(NOW + 60 * SECOND);
        let never = "0001-01-01T00:00:00Z";
        let alert = json!({
            "state": "inactive", "name": "A", "query": "vector(1) > 0", "duration": 90, "labels": {"a": "b"},
            "annotations": {}, "alerts": [], "health": "unknown", "lastError": "", "type": "alerting",
            "lastEvaluation": never, "evaluationTime": 0,
        });
        let record = json!({
            "name": "r:x", "query": "vector(2)", "labels": {}, "health": "unknown", "lastError": "",
            "type": "recording", "lastEvaluation": never, "evaluationTime": 0,
        });
        let group = |rules: &[&Json]| {
            json!([{"name": "g", "file": "team a", "rules": rules, "interval": 60, "lastEvaluation": never,
                "evaluationTime": 0, "limit": 0}])
        };
        for (params, expected) in [
            (vec![], group(&[&alert, &record])),
            (vec![("type", "Alert")], group(&[&alert])),
            (vec![("type", "record")], group(&[&record])),
            (vec![("rule_name[]", "A"), ("file[]", "team a")], group(&[&alert])),
            (vec![("rule_group[]", "g"), ("rule_group[]", "h")], group(&[&alert, &record])),
            (vec![("rule_group", "h")], json!([])),
            (vec![("file", "b")], json!([])),
            (vec![("rule_name[]", "z")], json!([])),
        ] {
            assert_eq!(rules(&params).await, expected, "{params:?}");
        }
        let (status, body) = get(&bed, &with_params("/prometheus/api/v1/rules", &[("type", "x")])).await;
        assert!(status == 400 && body.contains(r#""error":"not supported value \"x\"""#), "{body}");
        assert_eq!(bed.get("/prometheus/api/v1/alerts", &[]).await["data"], json!({"alerts": []}));
    }

    #[tokio::test]
    async fn rules_are_isolated_by_tenant() {
        let bed = Testbed::new(NOW, &[("tenancy", "header")]).await;
        let path = format!("{ROOT}/n");
        let tenant = |name| [("X-Scope-OrgID", name)];
        assert_eq!(bed.call_text("POST", &path, &tenant("a"), GROUP).await.0, StatusCode::ACCEPTED);
        let status = async |name| bed.call_with("GET", ROOT, &tenant(name), None).await.0.as_u16();
        assert_eq!((status("a").await, status("b").await, status("a|b").await), (200, 404, 500));
        assert_eq!(bed.call_text("POST", &path, &[], GROUP).await.0, StatusCode::UNAUTHORIZED);
    }

    #[tokio::test]
    async fn the_number_of_groups_and_rules_is_limited() {
        let flags = [
            ("limits.ruler_max_rules_per_rule_group", "2"),
            ("limits.ruler_max_rule_groups_per_tenant", "1"),
        ];
        let bed = Testbed::new(NOW, &flags).await;
        let path = format!("{ROOT}/n");
        assert_eq!(post(&bed, &path, GROUP).await.0, StatusCode::ACCEPTED);
        let (status, text) = post(&bed, &path, "name: b").await;
        assert_eq!(
            (status, text.as_str()),
            (StatusCode::BAD_REQUEST, "per-user rule groups limit (limit: 1 actual: 2) exceeded\n")
        );
    }
}
