//! Endpoints for silences, test notifications and rule backtests.
//!
//! Silences use Alertmanager's API under `/alertmanager`, so that `amtool` and Grafana can manage them.

use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use grapevine_logql::regex_cost::{self, QUERY_REGEX_BYTES_MAX};
use grapevine_ruler::facts::{Key, What, silence_bytes};
use grapevine_ruler::message::Message;
use grapevine_ruler::rfc3339;
use grapevine_ruler::silence::{Matcher, Silence};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::backtest::{parse, since, tried};
use super::rule_access::allows_silence;
use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::middleware::audit::Notes;
use crate::api::state::RuleService;
use crate::api::stream_access::not_contained;
use crate::metadata::rules::read;

/// Maximum size of a silence or a rule file in a request body.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of active and pending silences per tenant.
const SILENCES_MAX: usize = 1000;
/// Maximum total size of those silences.
const SILENCE_BYTES_MAX: usize = 4 << 20;
/// The default backtest period, in nanoseconds.
const DEFAULT_BACKTEST_PERIOD: i64 = 7 * 86_400 * 1_000_000_000;

type Result<T> = std::result::Result<T, ApiError>;

/// A silence in Alertmanager's request format.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SilenceRequest {
    #[serde(default)]
    id: Option<String>,
    matchers: Vec<Matcher>,
    starts_at: String,
    ends_at: String,
    #[serde(default)]
    created_by: String,
    #[serde(default)]
    comment: String,
}

pub(crate) fn one(tenants: &Tenants) -> Result<&str> {
    match &tenants.0[..] {
        [tenant] => Ok(tenant),
        _ => Err(ApiError::bad("this request needs exactly one tenant in `X-Scope-OrgID`\n")),
    }
}

fn nanos(at: &str) -> Result<i64> {
    let time: jiff::Timestamp = at.parse().map_err(|_| {
        ApiError::bad(format!("invalid time `{at}`; use RFC 3339, such as 2026-01-31T12:00:00Z\n"))
    })?;
    Ok(i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX))
}

pub(crate) fn json_response(body: &Json) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

pub(crate) fn as_json(id: &str, silence: &Silence, now: i64) -> Json {
    let state = match now {
        now if now >= silence.ends_at => "expired",
        now if now >= silence.starts_at => "active",
        _ => "pending",
    };
    json!({
        "id": id,
        "status": {"state": state},
        "matchers": silence.matchers,
        "startsAt": rfc3339(silence.starts_at),
        "endsAt": rfc3339(silence.ends_at),
        "updatedAt": rfc3339(silence.starts_at),
        "createdBy": silence.created_by,
        "comment": silence.comment,
    })
}

/// Lists all silences of a tenant, like `GET /alertmanager/api/v2/silences` without filters.
pub async fn silences(State(service): State<RuleService>, tenants: Tenants) -> Result<Response> {
    let (tenant, now) = (one(&tenants)?, service.env.clock.now());
    let all = |facts: &grapevine_ruler::facts::Facts| -> Json {
        facts
            .silences(tenant)
            .filter(|(_, silence)| allows_silence(tenant, silence))
            .map(|(id, silence)| as_json(id, silence, now))
            .collect()
    };
    Ok(json_response(&service.ruler.alerts().look(all)))
}

/// `GET /alertmanager/api/v2/silence/ID`
pub async fn silence(
    State(service): State<RuleService>,
    tenants: Tenants,
    Path(id): Path<String>,
) -> Result<Response> {
    let silence = known(&service, one(&tenants)?, &id)?;
    Ok(json_response(&as_json(&id, &silence, service.env.clock.now())))
}

fn known(service: &RuleService, tenant: &str, id: &str) -> Result<Silence> {
    let found = service.ruler.alerts().look(|facts| {
        let mut all = facts.silences(tenant);
        all.find(|(known, _)| *known == id).map(|(_, silence)| silence.clone())
    });
    let found = found.filter(|silence| allows_silence(tenant, silence));
    found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("silence `{id}` not found\n")))
}

/// `POST /alertmanager/api/v2/silences`
pub(crate) async fn set_silence(
    State(service): State<RuleService>,
    tenants: Tenants,
    request: Request,
) -> Result<Response> {
    let tenant = one(&tenants)?;
    let notes = Notes::of(request.extensions());
    let body = read_body(request, BODY_BYTES_MAX).await?;
    let written: SilenceRequest = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad(format!("invalid silence: {error}\n")))?;
    let silence = Silence {
        matchers: written.matchers,
        starts_at: nanos(&written.starts_at)?,
        ends_at: nanos(&written.ends_at)?,
        created_by: written.created_by,
        comment: written.comment,
    };
    let regexes = silence.matchers.iter().filter(|matcher| matcher.is_regex);
    let regex_bytes =
        regexes.map(|matcher| regex_cost::of_string(&matcher.value)).fold(0, usize::saturating_add);
    if regex_bytes > QUERY_REGEX_BYTES_MAX {
        return Err(ApiError::bad("the regular expressions of the silence are too large\n"));
    }
    silence.check().map_err(|error| ApiError::bad(format!("{error}\n")))?;
    notes.set("matchers", || json!(silence.matchers).to_string());
    notes.set("start", || rfc3339(silence.starts_at));
    notes.set("end", || rfc3339(silence.ends_at));
    if !allows_silence(tenant, &silence) {
        return Err(not_contained(tenant, "the silence"));
    }
    let id = match written.id.filter(|id| !id.is_empty()) {
        Some(id) => {
            known(&service, tenant, &id)?;
            id
        }
        None => format!("{:032x}", rand::random::<u128>()),
    };
    notes.set("silence", || id.clone());
    check_quota(&service, tenant, &id, &silence)?;
    store_silence(&service, tenant, &id, silence).await?;
    Ok(json_response(&json!({"silenceID": id})))
}

/// Checks that a silence fits beside the tenant's other silences that have not ended.
fn check_quota(service: &RuleService, tenant: &str, id: &str, silence: &Silence) -> Result<()> {
    let now = service.env.clock.now();
    let (count, bytes) = service.ruler.alerts().look(|facts| {
        let others = facts.silences(tenant).filter(|(other, silence)| *other != id && silence.ends_at > now);
        others.fold((0, 0), |(count, bytes), (_, silence)| (count + 1, bytes + silence_bytes(silence)))
    });
    if count >= SILENCES_MAX {
        return Err(ApiError::bad(format!(
            "the limit of {SILENCES_MAX} silences is reached; expire some first\n"
        )));
    }
    if bytes + silence_bytes(silence) > SILENCE_BYTES_MAX {
        let megabytes = SILENCE_BYTES_MAX >> 20;
        return Err(ApiError::bad(format!("the silences would exceed {megabytes} MB; expire some first\n")));
    }
    Ok(())
}

/// `DELETE /alertmanager/api/v2/silence/ID`: expires the silence immediately.
pub(crate) async fn end_silence(
    State(service): State<RuleService>,
    tenants: Tenants,
    Path(id): Path<String>,
) -> Result<StatusCode> {
    let (tenant, now) = (one(&tenants)?, service.env.clock.now());
    let silence = known(&service, tenant, &id)?;
    let (starts_at, ends_at) = (silence.starts_at.min(now), silence.ends_at.min(now));
    store_silence(&service, tenant, &id, Silence { starts_at, ends_at, ..silence }).await?;
    Ok(StatusCode::OK)
}

async fn store_silence(service: &RuleService, tenant: &str, id: &str, silence: Silence) -> Result<()> {
    let key = Key::Silence { tenant: tenant.into(), id: id.into() };
    service.ruler.note(vec![(key, What::Silence(silence))]).await;
    let saved = service.ruler.alerts().save().await;
    saved.map_err(|error| ApiError::internal(format!("failed to save the silence: {error:#}\n")))
}

/// `POST /alerts/test`: sends a test notification to the named receiver, or to every receiver and Alertmanager.
pub async fn test(State(service): State<RuleService>, UrlParams(params): UrlParams) -> Result<Response> {
    let (receivers, wanted) = (service.ruler.receivers(), params.get("receiver"));
    let mut outcomes = Vec::new();
    for (name, receiver) in
        receivers.list.iter().filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name))
    {
        let message = Message::trial(name, &service.config.rules.external_url, service.env.clock.now());
        let error = service.ruler.send(receiver, &message).await.err().map(|error| error.to_string());
        outcomes.push(json!({"receiver": name, "error": error}));
    }
    for (name, outcome) in service.ruler.test_alertmanagers(wanted).await {
        outcomes.push(json!({"receiver": name, "error": outcome.err().map(|error| error.to_string())}));
    }
    if outcomes.is_empty() {
        let known: Vec<&str> = receivers.list.keys().map(String::as_str).collect();
        let text = match wanted {
            Some(wanted) => {
                format!("unknown receiver `{wanted}`; configured receivers: {}\n", known.join(", "))
            }
            None => "no receivers are configured; set `rules.receivers` or `rules.alertmanager_url`\n".into(),
        };
        return Err(ApiError::new(StatusCode::NOT_FOUND, text));
    }
    Ok(json_response(&json!(outcomes)))
}

/// `POST /prometheus/api/v1/rules/test`: backtests a rule file, and warns about rules that may never fire.
pub(crate) async fn try_rules(
    State(service): State<RuleService>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
    request: Request,
) -> Result<Response> {
    let tenant = one(&tenants)?;
    let notes = Notes::of(request.extensions());
    let body = read_body(request, BODY_BYTES_MAX).await?;
    let read = |text: &str| read::file(text).map(|groups| (groups, read::strangers(text)));
    let read = parse(&service, body, read)
        .await?
        .ok_or_else(|| ApiError::bad("the rule file is not valid UTF-8\n"))?;
    let (groups, complaints) =
        read.map_err(|error| ApiError::bad(format!("invalid rule file: {error}\n")))?;
    notes.set_groups(&groups);
    let tried = tried(&service, tenant, &groups, since(&params)?.unwrap_or(DEFAULT_BACKTEST_PERIOD)).await?;
    Ok(json_response(&json!({"rules": tried, "complaints": complaints})))
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::facts::{Key, What};
    use grapevine_ruler::rfc3339;
    use grapevine_ruler::silence::Silence;
    use serde_json::json;

    use super::SILENCES_MAX;
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn only_a_tenants_own_live_silences_count_toward_its_quota() {
        let now = 1_700_000_000 * SECOND;
        let bed = Testbed::new(now, &[("tenancy", "header")]).await;
        let live = |id: usize| {
            let silence = Silence { ends_at: now + 60 * SECOND, ..Silence::default() };
            (Key::Silence { tenant: "a".into(), id: id.to_string() }, What::Silence(silence))
        };
        bed.node.ruler.alerts().put((0..SILENCES_MAX).map(live).collect());
        let post = async |tenant: &str, id: &str| {
            let matchers = json!([{"name": "alertname", "value": "A", "isRegex": false}]);
            let body = json!({"id": id, "matchers": matchers, "startsAt": rfc3339(now), "endsAt": rfc3339(now + SECOND)});
            let headers = [("X-Scope-OrgID", tenant)];
            bed.call_with("POST", "/alertmanager/api/v2/silences", &headers, Some(body)).await.0.as_u16()
        };
        assert_eq!([post("a", "").await, post("a", "7").await, post("b", "").await], [400, 200, 200]);
        bed.call_with("DELETE", "/alertmanager/api/v2/silence/3", &[("X-Scope-OrgID", "a")], None).await;
        assert_eq!([post("a", "").await, post("a", "").await], [200, 400]);
    }
}
