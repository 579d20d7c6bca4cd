//! Decides which rule groups and silences the policy of the current request allows.
//!
//! Rules are evaluated without a user, and their alerts carry labels and lines. A restricted request therefore sees,
//! saves and removes only groups whose queries can read nothing but its own streams.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use grapevine_base::policy::{self, selectors, selects_audit};
use grapevine_logql::ast::{LogExpr, MatchOp, Matcher};
use grapevine_ruler::Labels;
use grapevine_ruler::group::Rule;
use grapevine_ruler::new_errors::service_of;
use grapevine_ruler::recorded::LABEL as RECORDED;
use grapevine_ruler::silence::{Matcher as SilenceMatcher, Silence};

use crate::api::codec::error::ApiError;
use crate::api::state::RuleService;
use crate::api::stream_access::{contains, not_contained};
use crate::metadata::rules::Listed;
use crate::metadata::rules::group::Group;

/// The groups of a tenant that the request may access.
pub(crate) fn groups(service: &RuleService, tenant: &str, namespace: Option<&str>) -> Vec<Listed> {
    let mut groups = service.rules.list(tenant, namespace);
    groups.retain(|listed| check_group(service, tenant, &listed.group).is_ok());
    groups
}

/// Checks that a group reads and records only streams that the request may access.
pub(crate) fn check_group(service: &RuleService, tenant: &str, group: &Group) -> Result<(), ApiError> {
    let policy = policy::of_request();
    if policy.is_unrestricted() {
        return Ok(());
    }
    // The rules of a group may use the series that it records.
    let records: BTreeSet<String> =
        group.rules.iter().map(|rule| rule.record.clone()).filter(|name| !name.is_empty()).collect();
    for rule in &group.rules {
        let name = if rule.alert.is_empty() { &rule.record } else { &rule.alert };
        match service.rules.parse_beside(tenant, &rule.expr, &records) {
            Ok(expr) if policy.contains(tenant, &expr) => {}
            Ok(expr) if selectors(&expr).into_iter().any(selects_audit) => {
                let text =
                    format!("rule `{name}` reads the audit trail, which needs the `audit` permission\n");
                return Err(ApiError::new(StatusCode::FORBIDDEN, text));
            }
            // Saving the group fails with the usual error.
            Err(_) if policy.filter(tenant).is_open() => {}
            Err(error) => return Err(ApiError::bad(format!("invalid query in rule `{name}`: {error}\n"))),
            Ok(_) => return Err(not_contained(tenant, &format!("a selector of rule `{name}`"))),
        }
        let mut labels = group.labels.clone();
        labels.extend(rule.labels.clone());
        labels.insert(RECORDED.to_owned(), rule.record.clone());
        let equal = |(name, value): (String, String)| Matcher { name, op: MatchOp::Equal, value };
        let recorded: Vec<Matcher> = labels.into_iter().map(equal).collect();
        if !rule.record.is_empty() && !contains(tenant, &recorded) {
            return Err(not_contained(tenant, &format!("the `labels` map of recording rule `{name}`")));
        }
    }
    Ok(())
}

/// Checks that the request may replace or remove the stored groups of a namespace, or the one with this name.
pub(crate) fn check_stored(
    service: &RuleService,
    tenant: &str,
    namespace: &str,
    name: Option<&str>,
) -> Result<(), ApiError> {
    let stored = service.rules.list(tenant, Some(namespace));
    let mut affected = stored.iter().filter(|listed| name.is_none_or(|name| listed.group.name == name));
    if affected.all(|listed| check_group(service, tenant, &listed.group).is_ok()) {
        return Ok(());
    }
    let text = format!(
        "this would change a group in namespace `{namespace}` that reads streams you may not access\n"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}

/// Whether the request may access a silence: its matchers are limited to the request's streams. Naming an alert of one's
/// own is not enough, because another team can use the same name later.
pub(crate) fn allows_silence(tenant: &str, silence: &Silence) -> bool {
    let matchers: Vec<Matcher> = silence.matchers.iter().map(as_label_matcher).collect();
    let exact = matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal);
    let labels: Labels = exact.map(|matcher| (matcher.name.clone(), matcher.value.clone())).collect();

    contains(tenant, &matchers)
        || service_of(&labels).is_some_and(|name| policy::of_request().filter(tenant).contains_service(name))
}

/// Limits a rule from a plain search, which selects all streams, to those of the request. Its alerts get their labels, so
/// that the user can silence them.
pub(crate) fn limit_search(tenant: &str, rule: &mut Rule) {
    const ALL_STREAMS: &str = r#"{service_name=~".+"}"#;

    let selector = policy::of_request().filter(tenant).as_selector().filter(|selector| !selector.is_empty());
    let Some(selector) = selector.filter(|_| rule.expr.contains(ALL_STREAMS)) else { return };

    for matcher in selector.iter().filter(|matcher| matcher.op == MatchOp::Equal) {
        rule.labels.entry(matcher.name.clone()).or_insert_with(|| matcher.value.clone());
    }
    rule.expr = rule.expr.replace(ALL_STREAMS, &LogExpr { selector, stages: Vec::new() }.to_string());
}

fn as_label_matcher(matcher: &SilenceMatcher) -> Matcher {
    let op = match (matcher.is_regex, matcher.is_equal) {
        (false, true) => MatchOp::Equal,
        (false, false) => MatchOp::NotEqual,
        (true, true) => MatchOp::Regex,
        (true, false) => MatchOp::NotRegex,
    };
    Matcher { name: matcher.name.clone(), op, value: matcher.value.clone() }
}
