//! The alerts about hosts and sites, which need no rule.
//!
//! Their state is that of a rule group that has no definition, so they are replicated, silenced, queued and delivered like
//! any others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_base::runtime::exec::lock;
use grapevine_ruler::evaluate::{Alert, Phase, RESOLVED_FOR, Sample, evaluate};
use grapevine_ruler::facts::What;
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::state::{DOCTOR_GROUP, GroupState, Health, RuleState};
use grapevine_ruler::{Labels, SECOND, fingerprint};

use super::Ruler;
use super::identity::key_of;
use crate::hosts::findings::{Finding, Urgency};
use crate::metadata::rules::kept::{Groups, Kept, Name};

/// The name of the group. Its namespace is empty, which that of a stored group never is.
const GROUP: &str = "built-in";
/// The name of the group for new errors. Older releases would resolve the alerts that they do not know in [`GROUP`].
pub(super) const NEW_ERRORS: &str = "new-errors";
/// How long an alert outlasts its problem, ns. The nodes do not see a change at the same moment.
const KEEP_FIRING: i64 = 15 * SECOND;
/// How often the texts of unchanged alerts are updated, ns.
const REFRESH: i64 = 5 * 60 * SECOND;
/// Maximum number of a tenant's alerts with one name. One more alert counts the others.
const ALERTS_MAX: usize = 500;
/// The label that tells the alerts for the parts of a finding from each other, and from the finding's own alert.
const PART_LABEL: &str = "problem";
/// Maximum number of such alerts for one finding. Those that were resolved in the last 15 minutes count too, which limits the
/// notifications about a host whose problems keep changing.
const PARTS_MAX: usize = 5;

/// The last result of [`Ruler::notified_groups`], and what it was made of.
#[derive(Debug, Default)]
pub(super) struct NotifiedGroups {
    stored: Arc<Groups>,
    built_in: Vec<Name>,
    all: Arc<Groups>,
}

/// The name of a tenant's built-in group.
pub(super) fn group_name(tenant: &str) -> Name {
    named(tenant, GROUP)
}

pub(super) fn named(tenant: &str, group: &str) -> Name {
    Name { tenant: tenant.to_owned(), namespace: String::new(), group: group.to_owned() }
}

pub(super) fn doctor_group(tenant: &str) -> Name {
    named(tenant, DOCTOR_GROUP)
}

impl Ruler {
    /// The stored groups and the built-in ones.
    pub(super) fn notified_groups(&self) -> Arc<Groups> {
        let stored = self.parts.rules.known();
        let built_in: Vec<Name> = self.parts.alerts.look(|facts| {
            let own = facts.groups().filter(|([_, namespace, _], _)| namespace.is_empty());
            let names = own.map(|(name, _)| name.map(str::to_owned));
            names.map(|[tenant, namespace, group]| Name { tenant, namespace, group }).collect()
        });
        if built_in.is_empty() {
            return stored;
        }

        let mut last = lock(&self.notified_groups);
        if !Arc::ptr_eq(&last.stored, &stored) || last.built_in != built_in {
            let mut all = (*stored).clone();
            all.extend(built_in.iter().map(|name| (name.clone(), Kept { at: 0, group: None })));
            *last = NotifiedGroups { stored, built_in, all: Arc::new(all) };
        }
        last.all.clone()
    }

    pub(crate) fn tenants_with_built_in_state(&self) -> BTreeSet<String> {
        self.tenants_with_group(GROUP)
    }

    /// The tenants that have a state for the built-in group of this name.
    pub(super) fn tenants_with_group(&self, name: &str) -> BTreeSet<String> {
        self.parts.alerts.look(|facts| {
            let own =
                facts.groups().filter(|([_, namespace, group], _)| namespace.is_empty() && *group == name);
            own.map(|([tenant, ..], _)| tenant.to_owned()).collect()
        })
    }

    fn built_in_state(&self, tenant: &str) -> GroupState {
        self.parts.alerts.look(|facts| facts.group(&key_of(&group_name(tenant))).cloned()).unwrap_or_default()
    }

    /// Fires and resolves the alerts of the tenants that are assigned to this node.
    pub(crate) async fn update_built_in_alerts(&self, findings: &[Finding]) {
        let known = self.tenants_with_built_in_state();
        let mut tenants: BTreeMap<&str, Vec<&Finding>> =
            known.iter().map(|name| (name.as_str(), Vec::new())).collect();
        for finding in findings.iter().filter(|one| one.urgency > Urgency::Note && !one.kind.alert.is_empty())
        {
            tenants.entry(&finding.tenant).or_default().push(finding);
        }
        tenants
            .retain(|tenant, _| self.parts.config.evaluate && self.is_responsible_for(&group_name(tenant)));

        let changes = || {
            let now = self.parts.env.clock.now();
            let changed = tenants.iter().filter_map(|(tenant, findings)| {
                let state =
                    GroupState { by: self.me(), ..next_state(&self.built_in_state(tenant), findings, now)? };
                Some((key_of(&group_name(tenant)), What::Group(state)))
            });
            changed.collect::<Vec<_>>()
        };

        // Another node may have fired the alerts already.
        if !changes().is_empty() {
            self.sync_with_peers().await;
            self.note(changes()).await;
        }
    }
}

/// The state of a tenant's group with these findings, if it has to be written.
fn next_state(old: &GroupState, findings: &[&Finding], now: i64) -> Option<GroupState> {
    let names =
        old.rules.iter().map(|rule| rule.name.as_str()).chain(findings.iter().map(|one| one.kind.alert));
    let mut new = GroupState { evaluated_at: now, ..GroupState::default() };

    for name in names.collect::<BTreeSet<&str>>() {
        let identity = fingerprint(&name);
        let alerts = old.rule(identity).map(|rule| rule.alerts.clone()).unwrap_or_default();
        let mut rule = RuleState {
            identity,
            name: name.to_owned(),
            health: Health::Good,
            alerts,
            ..RuleState::default()
        };

        update_alerts(&mut rule, findings.iter().copied().filter(|one| one.kind.alert == name), now);
        new.rules.extend(Some(rule).filter(|rule| !rule.alerts.is_empty()));
    }

    let timers = |state: &GroupState| state.alerts().map(|alert| alert.kept_since).collect::<Vec<i64>>();
    let is_stale = !new.rules.is_empty() && now.abs_diff(old.evaluated_at) >= REFRESH.unsigned_abs();
    (is_stale || new.outcome() != old.outcome() || timers(&new) != timers(old)).then_some(new)
}

fn annotations(summary: &str, fix: &str) -> Labels {
    Labels::from([("summary".to_owned(), summary.to_owned()), ("fix".to_owned(), fix.to_owned())])
}

/// The alerts of one name that fire or were resolved recently, by the labels that a finding shares with its parts.
struct RecentAlerts<'a>(BTreeMap<Labels, Vec<&'a Alert>>);

impl<'a> RecentAlerts<'a> {
    fn of(state: &'a RuleState, now: i64) -> Self {
        let is_recent = |alert: &&Alert| {
            alert.phase == Phase::Firing || now.abs_diff(alert.resolved_at) <= RESOLVED_FOR.unsigned_abs()
        };
        let mut recent = BTreeMap::<_, Vec<_>>::new();

        for alert in state.alerts.values().filter(is_recent) {
            recent.entry(Self::key(&alert.series)).or_default().push(alert);
        }
        RecentAlerts(recent)
    }

    fn key(series: &Labels) -> Labels {
        series.clone().into_iter().filter(|(name, _)| name != PART_LABEL).collect()
    }

    /// Adds an alert for each part that the firing alert of a finding does not name, and returns the summary of that alert.
    ///
    /// The summary records what was announced, so it stays as it is while a new part has to wait.
    fn add_parts(
        &self,
        finding: &'a Finding,
        series: &Labels,
        active: &mut BTreeMap<Labels, Labels>,
        room: &mut usize,
    ) -> &'a str {
        let recent = self.0.get(&Self::key(series)).map_or(&[][..], Vec::as_slice);
        let firing = |series: &Labels| {
            recent.iter().copied().find(|alert| alert.series == *series && alert.phase == Phase::Firing)
        };
        let Some(announced) = firing(series).and_then(|alert| alert.annotations.get("summary")) else {
            return &finding.description;
        };

        let mut count = recent.len() - 1;
        let mut summary = &finding.description;
        for part in finding.parts.iter().filter(|_| !injected::is("hides-second-problems")) {
            let mut own = series.clone();
            own.insert(PART_LABEL.to_owned(), part.subject.clone());

            if firing(&own).is_none() {
                if part.is_in(announced) {
                    continue;
                }
                // A part that comes and goes is announced again only after its last alert has expired.
                let has_flapped = recent.iter().any(|alert| alert.series == own);
                if finding.urgency < Urgency::Alert || has_flapped || count >= PARTS_MAX || *room == 0 {
                    summary = announced;
                    continue;
                }
                count += 1;
                *room -= 1;
            }
            active.insert(own, annotations(&part.description, &finding.fix));
        }
        summary
    }
}

fn update_alerts<'a>(state: &mut RuleState, findings: impl Iterator<Item = &'a Finding>, now: i64) {
    let firing = state.alerts.values().filter(|alert| alert.phase == Phase::Firing);
    let firing: BTreeSet<&Labels> = firing.map(|alert| &alert.series).collect();
    let recent = RecentAlerts::of(state, now);

    let mut active: BTreeMap<Labels, Labels> = BTreeMap::new();
    let mut room = ALERTS_MAX.saturating_sub(firing.len());
    let mut omitted: usize = 0;
    for finding in findings {
        let source =
            (!finding.name.is_empty()).then(|| (finding.kind.label().to_owned(), finding.name.clone()));
        let series = Labels::from_iter(finding.labels.clone().into_iter().chain(source));
        match finding.urgency {
            _ if firing.contains(&series) => {}
            Urgency::Alert if room > 0 => room -= 1,
            urgency => {
                omitted += usize::from(urgency == Urgency::Alert);
                continue;
            }
        }

        let summary = recent.add_parts(finding, &series, &mut active, &mut room);
        active.insert(series, annotations(summary, &finding.fix));
    }
    if omitted > 0 {
        active.insert(
            Labels::new(),
            annotations(&format!("{omitted} more have this problem"), "grapevine host list"),
        );
    }

    // The clock may have been set back.
    state.alerts.values_mut().for_each(|alert| alert.kept_since = alert.kept_since.min(now));

    let labels = Labels::from([("severity".to_owned(), "warning".to_owned())]);
    let rule = Rule { alert: state.name.clone(), keep_firing: KEEP_FIRING, labels, ..Rule::default() };
    let samples = active.keys().map(|labels| Sample { labels: labels.clone(), value: 1.0 }).collect();
    if let Err(error) = evaluate((&Group::default(), &rule), &mut state.alerts, samples, now, "") {
        tracing::warn!(%error, alert = rule.alert, "failed to update a built-in alert");
    }

    // The texts come from hosts, so they are never expanded as templates.
    for alert in state.alerts.values_mut() {
        if let Some(annotations) = active.remove(&alert.series) {
            alert.annotations = annotations;
        }
    }
}
