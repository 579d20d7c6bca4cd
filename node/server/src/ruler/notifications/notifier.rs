//! The notification loop: it turns changes of alerts into queued notifications, and starts their delivery.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_ruler::Labels;
use grapevine_ruler::evaluate::{Alert, Phase};
use grapevine_ruler::facts::{Facts, Key, Queue, What};
use grapevine_ruler::new_errors::{NAME, SUMMARY, is_sent_once, is_summary};
use grapevine_ruler::notify::{groups, is_silenced};
use grapevine_ruler::queue::{Planner, QueueId, add_open_groups};
use grapevine_ruler::state::GroupState;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::destination::Destination;
use crate::metadata::rules::kept::{Groups, Name};
use crate::ruler::built_in::{NEW_ERRORS, doctor_group, group_name};
use crate::ruler::identity::{key_of, with_states};
use crate::ruler::{PEERS_WAIT_MAX, Ruler, TICK};

/// How long the loop waits for further changes after an alert has changed.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// The queues that are not empty, by destination and tenant.
type Queues<'f> = BTreeMap<(&'f str, &'f str), Vec<(QueueId<'f>, &'f Queue)>>;

impl Ruler {
    pub(crate) async fn run_notifier(self: Arc<Self>) {
        // Deliveries end when this future is dropped.
        let (mut tasks, mut last, mut held_since) = (JoinSet::new(), 0, None);
        loop {
            self.sync_after_suspend(&mut last).await;
            while tasks.try_join_next().is_some() {}
            let (ruler, claims) = (self.clone(), self.claims());
            if !claims.is_empty() {
                tasks.spawn(async move { ruler.note(claims).await });
            }
            let is_overdue = held_since.is_some_and(|since: Instant| since.elapsed() >= PEERS_WAIT_MAX);
            let is_held = self.notify_receivers(&mut tasks, is_overdue).await;
            held_since = is_held.then(|| held_since.unwrap_or_else(Instant::now));
            self.notify_alertmanagers(&mut tasks);
            self.call_deadman(&mut tasks);
            self.report_delivery_problems();
            tokio::select! {
                () = sleep(TICK) => {}
                () = self.parts.alerts.changed() => sleep(BATCH_DELAY).await,
            }
        }
    }

    /// Queues what is due and starts deliveries. Returns whether something waits for the lease, which is not needed if it
    /// `is_overdue`.
    pub(crate) async fn notify_receivers(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        is_overdue: bool,
    ) -> bool {
        let (receivers, asked_at) = (self.receivers(), self.parts.env.clock.now());
        let destinations = receivers.destinations();
        lock(&self.jumps).observe(asked_at, Instant::now());
        let plan = |facts: &Facts| self.plan(&destinations, facts, asked_at);
        let (planned, planned_on) = self.parts.alerts.look(|facts| {
            let planned = plan(facts);
            let digest = (!planned.is_empty()).then(|| facts.digest());
            (planned, digest)
        });
        if planned.is_empty() && self.waiting(&destinations).is_empty() {
            return false;
        }
        // Another node may have sent the notifications already.
        let is_heard = self.sync_with_peers().await;
        let mut is_held = false;
        let mut may_act = |tenant: &str| {
            let may_act =
                (is_overdue || is_heard && self.has_lease(tenant, asked_at)) && self.is_notifier(tenant);
            is_held |= !may_act;
            may_act
        };
        let mut news = self.change_queues(|| {
            let is_outdated = |facts: &Facts| planned_on.is_some_and(|digest| digest != facts.digest());
            let planned =
                self.parts.alerts.look(|facts| if is_outdated(facts) { plan(facts) } else { planned });
            planned.into_iter().filter(|(key, _)| may_act(key.tenant())).collect()
        });
        if !news.is_empty() {
            news.extend(self.change_queues(|| self.overflow()));
            let ruler = self.clone();
            tasks.spawn(async move { ruler.publish(news).await });
        }
        for (destination, tenant) in self.waiting(&destinations) {
            if may_act(&tenant) && lock(&self.sending).reserve(&destination, Instant::now()) {
                tasks.spawn(self.clone().deliver(destination, tenant, is_overdue));
            }
        }
        is_held
    }

    /// The changes to the queues of the tenants that this node notifies. It changes nothing itself.
    fn plan(&self, destinations: &[Destination<'_>], facts: &Facts, now: i64) -> Vec<(Key, What)> {
        if destinations.is_empty() {
            return Vec::new();
        }
        let rules = self.notified_groups();
        let (mut tenants, mut queues) = (BTreeMap::<&str, Vec<Cow<'_, Alert>>>::new(), Queues::new());
        let mut new_errors: BTreeMap<&str, Vec<Cow<'_, Alert>>> = BTreeMap::new();
        for (name, mut alerts) in reportable(&rules, facts, now) {
            if name.namespace.is_empty() && name.group == NEW_ERRORS {
                new_errors.insert(&name.tenant, alerts.extract_if(.., |alert| is_sent_once(alert)).collect());
            }
            tenants.entry(&name.tenant).or_default().extend(alerts);
        }
        for (id, queue) in facts.queues() {
            tenants.entry(id.tenant).or_default();
            queues.entry((id.destination, id.tenant)).or_default().push((id, queue));
        }
        let mut changes = Vec::new();
        for (tenant, alerts) in tenants.into_iter().filter(|(tenant, _)| self.is_notifier(tenant)) {
            for destination in destinations.iter().filter(|destination| destination.wants(tenant)) {
                let queues = queues.get(&(destination.name.as_str(), tenant)).map_or(&[][..], Vec::as_slice);
                let errors = new_errors.get(tenant).map_or(&[][..], Vec::as_slice);
                changes.extend(self.plan_for((destination, tenant), (&alerts, errors), queues, facts, now));
            }
        }
        changes
    }

    fn plan_for(
        &self,
        (destination, tenant): (&Destination<'_>, &str),
        (alerts, new_errors): (&[Cow<'_, Alert>], &[Cow<'_, Alert>]),
        queues: &[(QueueId<'_>, &Queue)],
        facts: &Facts,
        now: i64,
    ) -> Vec<(Key, What)> {
        let (wish, external) = (&destination.receiver.wish, self.external_labels(tenant));
        let silences: Vec<_> = facts.silences(tenant).map(|(_, silence)| silence).collect();
        let error_groups = [NAME, SUMMARY].into_iter().flat_map(|name| {
            let own = new_errors
                .iter()
                .map(|alert| &**alert)
                .filter(move |alert| is_summary(alert) == (name == SUMMARY));
            groups(wish, own, &external).into_iter().map(move |(group, alerts)| (name, group, alerts))
        });
        let mut groups = groups(wish, alerts.iter().map(|alert| &**alert), &external);
        let is_silenced = &|alert: &Alert, time: i64| is_silenced(&silences, alert, &external, time);
        let phases = LazyCell::new(|| {
            let states = facts.groups().filter(|([owner, ..], _)| *owner == tenant);
            let all = states.flat_map(|(_, state)| state.alerts()).chain(alerts.iter().map(|alert| &**alert));
            all.map(|alert| (&alert.labels, alert.phase)).collect::<BTreeMap<&Labels, Phase>>()
        });
        let phase_of = &|labels: &Labels| phases.get(labels).copied();
        let built_in = LazyCell::new(|| {
            let states = [group_name(tenant), doctor_group(tenant)].map(|name| facts.group(&key_of(&name)));
            let alerts = states.into_iter().flatten().flat_map(GroupState::alerts);
            alerts.map(|alert| &alert.labels).collect::<BTreeSet<&Labels>>()
        });
        // A queue can outlast the state of an alert. Only its annotations then show where it came from.
        let is_built_in = &|alert: &Alert| {
            built_in.contains(&alert.labels)
                || phase_of(&alert.labels).is_none() && alert.annotations.keys().eq(["fix", "summary"])
        };
        add_open_groups(&mut groups, queues.iter().copied());
        let numbers = queues.iter().flat_map(|(_, queue)| &queue.notifications).map(|queued| queued.number);
        let last_number = numbers.max().unwrap_or(0);
        let mut planner =
            Planner { wish, alerts_max: destination.alerts_max(), now, last_number, is_silenced, phase_of };
        // This covers a jump while the node was not running.
        let unconfirmed = now.saturating_sub(self.parts.env.clock.confirmed());
        let mut changes = Vec::new();
        for (group, alerts) in &groups {
            let id = QueueId { tenant, destination: &destination.name, group };
            // Release 0.1.1 keeps one record for all mailboxes of a receiver.
            let of_receiver = QueueId { destination: destination.receiver_name, ..id };
            let told = id.told(facts).or_else(|| of_receiver.told(facts)).cloned().unwrap_or_default();
            let jumped = lock(&self.jumps).since(told.at).max(unconfirmed);
            let jumped = if injected::is("repeats-after-jumps") { 0 } else { jumped };
            let planned = planner.plan((id, id.queue(facts)), alerts, &told, jumped, is_built_in);
            changes.extend(planned.into_iter().flatten());
        }

        for (name, mut group, alerts) in error_groups {
            // The extra label gives them a queue that no other alerts share, even those of a rule with the same name.
            group.insert(0, ("alertname".to_owned(), name.to_owned()));
            let id = QueueId { tenant, destination: &destination.name, group: &group };
            let told = id.told(facts).cloned().unwrap_or_default();
            changes.extend(planner.plan_once((id, id.queue(facts)), &alerts, &told).into_iter().flatten());
        }
        changes
    }

    /// The destinations that are ready and have notifications queued, each with the tenant of the oldest one.
    fn waiting(&self, destinations: &[Destination<'_>]) -> Vec<(String, String)> {
        self.parts.alerts.look(|facts| {
            let mut oldest = BTreeMap::<&str, (u64, &str)>::new();
            for (id, queue) in self.own_queues(facts) {
                if let Some(first) = queue.notifications.first() {
                    let known = oldest.entry(id.destination).or_insert((first.number, id.tenant));
                    *known = (first.number, id.tenant).min(*known);
                }
            }
            let (sending, now) = (lock(&self.sending), Instant::now());
            let ready = destinations.iter().filter(|destination| sending.is_ready(&destination.name, now));
            ready
                .filter_map(|to| Some((to.name.clone(), oldest.get(to.name.as_str())?.1.to_owned())))
                .collect()
        })
    }
}

/// The firing and the recently resolved alerts of each group that has any. Deleted groups are included, since their alerts
/// are resolved.
pub(crate) fn reportable<'g, 'f>(
    groups: &'g Groups,
    facts: &'f Facts,
    now: i64,
) -> impl Iterator<Item = (&'g Name, Vec<Cow<'f, Alert>>)> {
    let all = with_states(groups, facts).filter_map(move |(name, kept, state)| {
        let (state, is_evaluated) =
            (state?, kept.group.as_ref().is_some_and(|group| !group.rules.is_empty()));
        // The clock of the node that evaluates the group may differ from this node's.
        let at = if is_evaluated { state.evaluated_at } else { now };
        Some((name, state.told((&name.namespace, &name.group), at)))
    });
    all.filter(|(_, alerts)| !alerts.is_empty())
}
