//! Checks each tenant for problems, and fires the alerts `NewError` and `DailySummary`.
//!
//! The node that notifies a tenant's receivers also checks it. An older release in that role does neither, so no alert ends
//! unsent; the sweep of its successor catches up.

mod check;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use grapevine_base::runtime::scan_queue::Client;
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::tenant::{SINGLE_TENANT, check_name};
use grapevine_ruler::Labels;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::new_errors::{Announced, NAME, Texts, is_muted, service_of};
use grapevine_ruler::notify::is_silenced;
use grapevine_ruler::problems::{DAY, Error, Problem};
use grapevine_ruler::silence::Silence;
use grapevine_ruler::state::{GroupState, Health, RuleState};

use self::check::{Check, Findings, Progress};
use super::Ruler;
use super::built_in::{NEW_ERRORS, named};
use super::identity::key_of;
use super::problems::Survey;

/// The longest interval between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The number of tenants that are checked concurrently.
const TENANTS_AT_ONCE: usize = 4;
/// The number of alerts in a batch that get their lines. The others have only their message.
const ALERTS_WITH_LINES_MAX: usize = 200;

/// When a host of a tenant has joined, ns.
pub(crate) type JoinTimes<'a> = &'a (dyn Fn(&str, &str) -> Option<i64> + Sync);

/// This node's progress with the tenants that it checks.
#[derive(Debug, Default)]
pub(crate) struct ErrorChecks(BTreeMap<String, Progress>);

impl Ruler {
    /// The pause between two calls of [`Self::check_new_errors`].
    pub(crate) fn error_check_interval(&self) -> Duration {
        self.parts.config.evaluation_interval.0.min(INTERVAL_MAX)
    }

    /// Checks the tenants that are assigned to this node. If that is not `is_enabled`, it only ends their alerts.
    pub(crate) async fn check_new_errors(
        &self,
        checks: &mut ErrorChecks,
        ingester: &Ingester,
        joined: JoinTimes<'_>,
        is_enabled: bool,
    ) {
        let mut tenants: BTreeSet<String> = self.tenants_with_group(NEW_ERRORS);
        if is_enabled {
            tenants.extend(self.active_tenants(ingester).await);
        }
        tenants.retain(|tenant| self.parts.config.evaluate && self.is_notifier(tenant));
        checks.0.retain(|tenant, _| is_enabled && tenants.contains(tenant));

        let work: Vec<(Progress, String)> = tenants
            .into_iter()
            .map(|tenant| (checks.0.remove(&tenant).unwrap_or_default(), tenant))
            .collect();
        let check = |(mut progress, tenant): (Progress, String)| {
            Box::pin(Client::Ruler.scope(async move {
                let now: i64 = self.parts.env.clock.now();
                let findings: Option<Findings> = match is_enabled {
                    true => Some(Box::pin(Check::new(self, &tenant, &mut progress, now).run(joined)).await),
                    false => None,
                };

                Box::pin(self.announce_errors(&tenant, findings.as_ref(), now)).await;
                (tenant, progress)
            }))
        };
        checks.0 = stream::iter(work).map(check).buffer_unordered(TENANTS_AT_ONCE).collect().await;
    }

    /// The tenants that have recently sent lines to any node. The node that checks a tenant may have none of its streams.
    async fn active_tenants(&self, ingester: &Ingester) -> Vec<String> {
        if !self.parts.has_tenants {
            return vec![SINGLE_TENANT.to_owned()];
        }

        let now: i64 = self.parts.env.clock.now();
        let key = |tenant: &str| Key::Active { tenant: tenant.to_owned() };
        let local: BTreeSet<Arc<str>> =
            ingester.heads().all().iter().map(|(_, head)| head.tenant.clone()).collect();
        let news: Vec<(Key, What)> = self.parts.alerts.look(|facts| {
            let is_stale = |key: &Key| match facts.get(key).map(|fact| &fact.what) {
                Some(What::Active { seen_at }) => now.abs_diff(*seen_at) > DAY.unsigned_abs(),
                _ => true,
            };
            let keys = local.iter().filter(|tenant| check_name(tenant).is_ok()).map(|tenant| key(tenant));
            keys.filter(is_stale).map(|key| (key, What::Active { seen_at: now })).collect()
        });
        if !news.is_empty() {
            self.note(news).await;
        }

        self.parts.alerts.look(|facts| {
            let active = facts.iter().filter(|(key, _)| matches!(key, Key::Active { .. }));
            active.map(|(key, _)| key.tenant().to_owned()).collect()
        })
    }

    async fn announce_errors(&self, tenant: &str, findings: Option<&Findings>, now: i64) {
        if self.next_error_state(tenant, findings, now).is_none() {
            return;
        }

        // Another node may have announced the errors already. If this one cannot tell, a later check tries again.
        if !self.sync_with_peers().await || !self.is_notifier(tenant) {
            return;
        }
        let Some((mut rule, batch)) = self.next_error_state(tenant, findings, now) else { return };

        let mut survey = Survey::new(self, tenant, 0);
        for (position, (mut alert, problem)) in batch.into_iter().enumerate() {
            if position < ALERTS_WITH_LINES_MAX {
                Box::pin(survey.attach_lines(&mut alert, &problem)).await;
            }
            rule.alerts.insert(alert.labels.clone(), alert);
        }

        let state =
            GroupState { evaluated_at: now, by: self.me(), rules: vec![rule], ..GroupState::default() };
        self.note(vec![(key_of(&named(tenant, NEW_ERRORS)), What::Group(state))]).await;
    }

    /// The state to write and the alerts to add to it, or `None` if nothing changes. Without findings, the checks are off.
    fn next_error_state(
        &self,
        tenant: &str,
        findings: Option<&Findings>,
        now: i64,
    ) -> Option<(RuleState, Vec<(Alert, Problem)>)> {
        let (old, config) = (self.error_state(tenant), &self.parts.config);
        let mut new: RuleState = old.clone();
        let mut announced = Announced::of(&old);
        announced.expire(now);
        if injected::is("forgets-last-summary") {
            announced.enable_summaries(false, now);
        }
        announced.enable_summaries(findings.is_some() && config.summary_time().is_some(), now);

        let off = Findings {
            outages: announced.failed_units().into_keys().map(|service| (service, Vec::new())).collect(),
            ..Findings::default()
        };
        let Findings { errors, outages, summary, failure } = findings.unwrap_or(&off);
        for (service, outages) in outages {
            // A success during a silence is sent when that ends.
            let is_own =
                |alert: &&Alert| alert.phase == Phase::Firing && service_of(&alert.labels) == Some(service);
            if outages.is_empty()
                || !old.alerts.values().filter(is_own).any(|alert| self.silencing(tenant)(alert, now))
            {
                announced.follow_units(service, outages, &mut new, now);
            }
        }

        let is_muted = self.muting(tenant, now);
        let texts =
            Texts { tenant: self.parts.has_tenants.then_some(tenant), external_url: &config.external_url };
        let errors =
            errors.iter().filter(|error| (error.reason.is_some() || error.is_new) && !is_muted(error));
        let batch: Vec<(Alert, Problem)> = announced.announce(errors.cloned().collect(), &texts, now);
        announced.end_alerts(&mut new, now);

        if let Some((summary, (_, is_overdue))) = summary.as_ref().zip(self.due_summary(&announced, now)) {
            let alert: Option<Alert> =
                (is_overdue || summary.has_news()).then(|| Texts::summary(summary, &config.zone(), now));

            announced.note_summary(summary.range.1, alert.is_some());
            new.alerts.extend(alert.map(|alert| (alert.labels.clone(), alert)));
        }

        announced.store(&mut new);
        new.note(
            if failure.is_some() { Health::Bad } else { Health::Good },
            failure.clone().unwrap_or_default(),
            now,
        );
        (new != old || failure.is_some()).then_some((new, batch))
    }

    fn due_summary(&self, announced: &Announced, now: i64) -> Option<((i64, i64), bool)> {
        announced.due_summary((self.parts.config.summary_time()?, &self.parts.config.zone()), now)
    }

    /// Tells whether a silence of a tenant covers an error.
    pub(super) fn muting(&self, tenant: &str, now: i64) -> impl Fn(&Error) -> bool + use<> {
        let is_silenced = self.silencing(tenant);

        move |error: &Error| is_muted(error, &is_silenced, now)
    }

    /// Tells whether a silence of a tenant covers an alert at a time (ns).
    fn silencing(&self, tenant: &str) -> impl Fn(&Alert, i64) -> bool + use<> {
        let (silences, external): (Vec<Silence>, Labels) =
            (self.silences(tenant), self.external_labels(tenant));

        move |alert: &Alert, at: i64| is_silenced(&Vec::from_iter(&silences), alert, &external, at)
    }

    pub(super) fn error_state(&self, tenant: &str) -> RuleState {
        let key: Key = key_of(&named(tenant, NEW_ERRORS));
        let stored: Option<RuleState> =
            self.parts.alerts.look(|facts| facts.group(&key)?.rules.first().cloned());

        stored.unwrap_or_else(|| RuleState {
            name: NAME.to_owned(),
            health: Health::Good,
            ..RuleState::default()
        })
    }

    fn silences(&self, tenant: &str) -> Vec<Silence> {
        self.parts.alerts.look(|facts| facts.silences(tenant).map(|(_, silence)| silence.clone()).collect())
    }
}
