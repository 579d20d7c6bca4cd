//! Adds, replaces or deletes one rule, and leaves the rest of its group as it is.
//!
//! A rule is addressed by a hash of its definition, so a request that is based on an outdated version finds nothing.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use grapevine_cluster::Cluster;
use grapevine_logql::quantity::format_prometheus_duration;
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::{Labels, fingerprint};
use serde::{Deserialize, Serialize};

use crate::api::alerting::alerts::one;
use crate::api::alerting::backtest::duration;
use crate::api::alerting::rule_access;
use crate::api::alerting::rules::notify_peers;
use crate::api::codec::body::read_body;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::middleware::audit::Notes;
use crate::api::state::RuleService;
use crate::metadata::rules::kept::Name;

/// Maximum size of a rule in a request body.
const BODY_BYTES_MAX: usize = 256 << 10;
/// A group cannot grow beyond this size, which is also the limit of the ruler API.
const GROUP_BYTES_MAX: usize = 1 << 20;

type Result<T> = std::result::Result<T, ApiError>;

/// A rule with the fields of a rule file.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Definition {
    alert: String,
    record: String,
    expr: String,
    #[serde(rename = "for")]
    hold: Option<String>,
    keep_firing_for: Option<String>,
    labels: Labels,
    annotations: Labels,
}

impl From<Rule> for Definition {
    fn from(Rule { alert, record, expr, hold, keep_firing, labels, annotations }: Rule) -> Self {
        let [hold, keep_firing_for] =
            [hold, keep_firing].map(|ns| (ns != 0).then(|| format_prometheus_duration(ns)));
        Definition { alert, record, expr, hold, keep_firing_for, labels, annotations }
    }
}

impl Definition {
    fn into_rule(self) -> Result<Rule> {
        let Definition { alert, record, expr, hold, keep_firing_for, labels, annotations } = self;
        let nanos = |text: Option<String>| text.as_deref().map_or(Ok(0), duration);
        Ok(Rule {
            alert,
            record,
            expr,
            hold: nanos(hold)?,
            keep_firing: nanos(keep_firing_for)?,
            labels,
            annotations,
        })
    }
}

/// The ID of this version of a rule.
pub(super) fn rule_id(rule: &Rule) -> String {
    format!("{:016x}", fingerprint(rule))
}

/// `POST /alerts/rules`: adds the rule in the body, or replaces the rule `id` with it.
pub(crate) async fn save(
    State(service): State<RuleService>,
    State(cluster): State<Option<Arc<Cluster>>>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
    request: Request,
) -> Result<StatusCode> {
    let notes = Notes::of(request.extensions());
    let name = group_name(&tenants, &params, &notes)?;
    let definition: Definition = serde_json::from_slice(&read_body(request, BODY_BYTES_MAX).await?)
        .map_err(|error| ApiError::bad(format!("invalid rule: {error}\n")))?;
    let mut rule = definition.into_rule()?;
    rule_access::limit_search(&name.tenant, &mut rule);
    note_rule(&notes, &name, &rule);
    change(&service, cluster.as_deref(), &name, |rules| {
        match params.get("id") {
            Some(id) => {
                let at = position(rules, id)?;
                rules[at] = rule;
            }
            None if rules.iter().any(|other| is_duplicate(other, &rule)) => {
                return Err(conflict(
                    "the group already has a rule with this name and these labels; use another name",
                ));
            }
            None => rules.push(rule),
        }
        Ok(())
    })
    .await
}

/// `DELETE /alerts/rules`: deletes the rule `id`, and its group if no rule is left.
pub(crate) async fn remove(
    State(service): State<RuleService>,
    State(cluster): State<Option<Arc<Cluster>>>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
    request: Request,
) -> Result<StatusCode> {
    let notes = Notes::of(request.extensions());
    let (name, id) = (group_name(&tenants, &params, &notes)?, required(&params, "id")?);
    change(&service, cluster.as_deref(), &name, |rules| {
        let at = position(rules, &id)?;
        note_rule(&notes, &name, &rules.remove(at));
        Ok(())
    })
    .await
}

async fn change(
    service: &RuleService,
    cluster: Option<&Cluster>,
    name: &Name,
    edit: impl FnOnce(&mut Vec<Rule>) -> Result<()>,
) -> Result<StatusCode> {
    // The whole group is replicated, so editing an outdated copy would undo the changes that this node has missed.
    if let Some(replication) = &service.replication
        && !replication.sync_rules().await
    {
        let text =
            "the rule was not changed, because this node cannot reach half of the cluster; try again\n";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let is_from_file = service.ruler.file_groups(cluster, &name.tenant).await.contains(name);
    let checked_edit = |group: &mut Group| {
        rule_access::check_stored(service, &name.tenant, &name.namespace, Some(&name.group))?;
        if is_from_file {
            return Err(conflict(&format!(
                "this group is loaded from the file `{}`; edit that file",
                name.namespace
            )));
        }
        let bytes_max = group.bytes().max(GROUP_BYTES_MAX);
        edit(&mut group.rules)?;
        if group.bytes() > bytes_max {
            return Err(ApiError::bad(format!(
                "the group would exceed {GROUP_BYTES_MAX} bytes; use another group\n"
            )));
        }
        rule_access::check_group(service, &name.tenant, group)
    };
    service.rules.edit(name, checked_edit).await?;
    notify_peers(service, std::slice::from_ref(name)).await;
    Ok(StatusCode::NO_CONTENT)
}

fn group_name(tenants: &Tenants, params: &Params, notes: &Notes) -> Result<Name> {
    let (namespace, group) = (required(params, "namespace")?, required(params, "group")?);
    notes.set("namespace", || namespace.clone());
    Ok(Name { tenant: one(tenants)?.to_owned(), namespace, group })
}

fn required(params: &Params, name: &str) -> Result<String> {
    let value = params.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
    value.ok_or_else(|| ApiError::bad(format!("the parameter `{name}` is required\n")))
}

fn note_rule(notes: &Notes, name: &Name, rule: &Rule) {
    notes.set_groups(&[Group { name: name.group.clone(), rules: vec![rule.clone()], ..Group::default() }]);
}

fn position(rules: &[Rule], id: &str) -> Result<usize> {
    let found = rules.iter().position(|rule| rule_id(rule) == id);
    found.ok_or_else(|| conflict("the rule was changed or deleted after you loaded it"))
}

fn is_duplicate(one: &Rule, other: &Rule) -> bool {
    (&one.alert, &one.record, &one.labels) == (&other.alert, &other.record, &other.labels)
}

fn conflict(text: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, format!("{text}\n"))
}
