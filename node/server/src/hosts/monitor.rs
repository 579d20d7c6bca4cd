//! The periodic check of all hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::{HostProblemLabel, HostStateLabel, Metrics};
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_pipeline::host_protocol::REPORT_INTERVAL;
use grapevine_ruler::Labels;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::absent_nodes::unreachable;
use super::findings::{self, Finding, Urgency};
use super::json::HostState;
use super::list::{Hosts, LIST_IS_FULL};
use super::table::printable;

/// The time between two checks.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// After how many seconds the sightings are saved: always, and if the hosts or their problems have changed.
const SAVE_SECONDS: u64 = 10 * 60;
const SAVE_CHANGES_SECONDS: u64 = 30;
/// For how many seconds a node in a minority assumes that the hosts report to the other nodes.
const MINORITY_SECONDS: u64 = 10 * 60;
/// If at least this many agents are all silent, the cause is probably at the node.
const COMMON_CAUSE_AGENTS: usize = 5;

/// The state between two checks. All durations are in seconds, and leave out the time in which the process was suspended.
#[derive(Debug)]
pub(crate) struct Monitor {
    hosts: Arc<Hosts>,
    metrics: Arc<Metrics>,
    uptime: u64,
    in_minority: u64,
    saved_at: Option<u64>,
    /// When all agents were last overdue.
    all_overdue_at: Option<u64>,
    /// The listening time at which they were. Before it, the node's own link may have been down.
    heard_since: i64,
    /// The uptime at which the agents have had the time to report after a restart.
    settled_at: u64,
    published: BTreeSet<HostProblemLabel>,
    has_unsaved_problems: bool,
    /// A slow disk or peer must not delay the checks.
    saving: JoinSet<()>,
    sending: JoinSet<usize>,
    updating: JoinSet<()>,
}

impl Monitor {
    pub(crate) fn new(hosts: Arc<Hosts>, metrics: Arc<Metrics>) -> Self {
        let has_restarted = hosts.is_starting.load(Ordering::Relaxed);

        Monitor {
            hosts,
            metrics,
            uptime: 0,
            in_minority: 0,
            saved_at: None,
            all_overdue_at: None,
            heard_since: i64::MIN,
            settled_at: if has_restarted { 2 * REPORT_INTERVAL.as_secs() } else { 0 },
            published: BTreeSet::new(),
            has_unsaved_problems: false,
            saving: JoinSet::new(),
            sending: JoinSet::new(),
            updating: JoinSet::new(),
        }
    }

    /// Lets time pass, and publishes the problems. Returns them, unless the sightings may be outdated.
    pub(crate) fn check(&mut self, passed: Duration) -> Option<Vec<Finding>> {
        let is_listening = self.advance(passed.as_secs());
        let found = self.examine();

        let has_alerts = lock(&self.hosts.defaults).alerts;
        findings::publish(
            &self.metrics.problems,
            &findings::OF_HOSTS,
            if has_alerts { found.as_slice() } else { &[] },
        );
        self.hosts.names.publish(&self.metrics.problems);
        self.hosts.invalid_senders.expire(Instant::now(), &self.metrics.problems);
        self.publish_problem_metrics(&found);
        self.remove_abandoned();
        self.update_registry();
        self.send_and_save();
        is_listening.then_some(found)
    }

    /// Waits for the changes to the registry that the last check has started.
    #[cfg(test)]
    pub(crate) async fn finish_updates(&mut self) {
        while self.updating.join_next().await.is_some() {}
    }

    /// Returns whether the time counts as listening time.
    fn advance(&mut self, seconds: u64) -> bool {
        let is_minority =
            self.hosts.replication.as_ref().is_some_and(|replication| replication.is_minority());
        self.in_minority = if is_minority { self.in_minority + seconds } else { 0 };
        self.uptime += seconds;
        if self.uptime > REPORT_INTERVAL.as_secs() {
            self.hosts.is_starting.store(false, Ordering::Relaxed);
        }

        let is_starting = self.hosts.is_starting.load(Ordering::Relaxed);
        let is_listening = !is_starting && !(1..MINORITY_SECONDS).contains(&self.in_minority);
        let replication = self.hosts.replication.as_deref().filter(|_| !injected::is("ignores-absent-nodes"));
        let absent = replication.map(unreachable).unwrap_or_default();
        self.hosts.with_table(|table, records, _| {
            table.listening += if is_listening { seconds as i64 } else { 0 };
            table.absent_nodes.update(absent, self.uptime, table.listening, is_starting);
            table.apply(records);
        });
        is_listening
    }

    fn examine(&mut self) -> Vec<Finding> {
        let states = [HostState::Silent, HostState::Degraded, HostState::Healthy, HostState::Revoked];
        let mut counts: BTreeMap<HostState, i64> = states.map(|state| (state, 0)).into();
        let mut found: Vec<Finding> = Vec::new();
        let mut unseen_agents: Vec<u64> = Vec::new();

        self.hosts.for_each(None, |host| {
            let own = host.findings();
            *counts.entry(host.state(&own)).or_default() += 1;
            found.extend(own);
            if host.seen.is_agent() && !host.is_revoked() && !host.seen.health.is_stopping {
                unseen_agents.push(host.unseen_seconds());
            }
        });
        for (state, count) in counts {
            self.metrics.hosts.get_or_create(&HostStateLabel { state: state.name() }).set(count);
        }

        self.replace_common_silence(&mut found, &unseen_agents);
        found.extend(self.hosts.unknown_findings());
        found.extend(lock(&self.hosts.table).overflows.keys().map(|tenant| Finding {
            kind: &findings::LIST_FULL,
            urgency: Urgency::Warning,
            tenant: if tenant.is_empty() { SINGLE_TENANT } else { tenant }.to_owned(),
            name: String::new(),
            labels: Labels::new(),
            parts: Vec::new(),
            description: LIST_IS_FULL.to_owned(),
            fix: "grapevine host list # for hosts that are gone: grapevine host retire NAME".to_owned(),
        }));
        found
    }

    /// Makes room in the tenants that need it. All nodes choose the same names, those that stopped first.
    fn remove_abandoned(&self) {
        let crowded: Vec<(String, usize)> = self.hosts.with_table(|table, _, _| {
            let excess = table.rows.keys().map(|tenant| (tenant, table.excess(tenant)));
            excess
                .filter(|(_, excess)| *excess > 0)
                .map(|(tenant, excess)| (tenant.clone(), excess))
                .collect()
        });

        for (tenant, excess) in crowded {
            let mut abandoned: BTreeSet<(i64, String)> = BTreeSet::new();
            self.hosts.for_each(Some(&tenant), |host| {
                abandoned.extend(host.is_abandoned().then(|| (host.seen.order(), host.name.to_owned())));
            });

            let mut table = lock(&self.hosts.table);
            abandoned.iter().take(excess).for_each(|(_, name)| table.remove(&tenant, name));
        }
    }

    /// Stores the settings of invitations, and retires hosts. No host is retired while a node is absent, which may hear from it.
    fn update_registry(&mut self) {
        while self.updating.try_join_next().is_some() {}
        if !self.updating.is_empty() || self.hosts.profiles.store.known().is_empty() {
            return;
        }

        let heard_since = self.heard_since;
        let mut has_invitations = false;
        let mut must_retire = false;
        self.hosts.for_each(None, |host| {
            has_invitations |= host.has_new_invitation();
            must_retire |= host.is_due_to_retire(heard_since);
        });
        must_retire &= self.uptime >= self.settled_at && lock(&self.hosts.table).absent_nodes.is_empty();
        if !has_invitations && !must_retire {
            return;
        }

        let hosts = self.hosts.clone();
        self.updating.spawn(async move {
            let mut result = hosts.apply_invitations().await;
            if must_retire && result.is_ok() {
                result = hosts.expire(heard_since).await;
            }
            if let Err(error) = result {
                tracing::warn!(%error, "failed to update the registry of hosts; retrying");
            }
        });
    }

    /// Raises one alert instead of one for each host if all agents have stopped together.
    fn replace_common_silence(&mut self, found: &mut Vec<Finding>, unseen_agents: &[u64]) {
        let interval = REPORT_INTERVAL.as_secs();
        let shortest = unseen_agents.iter().copied().min().unwrap_or(0);
        let together = unseen_agents.iter().filter(|unseen| **unseen <= shortest + 2 * interval).count();
        let are_all_overdue = shortest > 3 * interval / 2 && together >= COMMON_CAUSE_AGENTS;
        if are_all_overdue {
            self.all_overdue_at = Some(self.uptime);
            self.heard_since = lock(&self.hosts.table).listening;
        }
        // The agents return one after another.
        if self.all_overdue_at.is_none_or(|at| self.uptime - at > 2 * interval) {
            return;
        }

        let mut tenants: BTreeSet<String> = BTreeSet::new();
        for finding in
            found.iter_mut().filter(|one| *one.kind == findings::SILENT && one.urgency == Urgency::Alert)
        {
            finding.urgency = Urgency::Warning;
            tenants.insert(finding.tenant.clone());
        }

        found.extend(tenants.into_iter().filter(|_| are_all_overdue).map(|tenant| Finding {
            kind: &findings::ALL_SILENT,
            urgency: Urgency::Alert,
            tenant,
            name: String::new(),
            labels: Labels::new(),
            parts: Vec::new(),
            description: "all agents are silent; check the node's network, proxy and certificate".to_owned(),
            fix: "journalctl -u grapevine-agent # on any host".to_owned(),
        }));
    }

    fn publish_problem_metrics(&mut self, found: &[Finding]) {
        let label = |finding: &Finding| HostProblemLabel {
            // The encoder does not escape label values.
            host: printable(&finding.name).replace('\\', "\\\\").replace('"', "\\\""),
            kind: finding.kind.name(),
            tenant: finding.tenant.clone(),
        };
        let open = found.iter().filter(|finding| finding.urgency > Urgency::Note && !finding.name.is_empty());
        let open: BTreeSet<HostProblemLabel> = open.map(label).collect();

        for label in self.published.difference(&open) {
            self.metrics.host_problems.remove(label);
        }
        for label in open.difference(&self.published) {
            self.metrics.host_problems.get_or_create(label).set(1);
        }

        self.has_unsaved_problems |= open != self.published;
        self.published = open;
    }

    fn send_and_save(&mut self) {
        while self.sending.try_join_next().is_some() || self.saving.try_join_next().is_some() {}

        if let Some(replication) = self.hosts.replication.clone().filter(|_| self.sending.is_empty()) {
            let updates = self.hosts.take_updates();
            self.sending.spawn(async move { replication.broadcast::<Hosts>(updates).await });
        }

        let has_changed = self.has_unsaved_problems || lock(&self.hosts.table).has_unsaved_changes;
        let delay = if has_changed { SAVE_CHANGES_SECONDS } else { SAVE_SECONDS };
        let is_due =
            self.saved_at.map_or(has_changed || self.uptime >= delay, |at| self.uptime - at >= delay);
        if is_due && self.saving.is_empty() {
            let hosts = self.hosts.clone();
            self.saving.spawn(async move { hosts.save().await });
            self.saved_at = Some(self.uptime);
            self.has_unsaved_problems = false;
        }
    }
}
