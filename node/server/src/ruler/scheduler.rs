//! Starts the evaluation of each group when it is due. Groups are independent, but the number of concurrent evaluations
//! is limited, in total and for each tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::runtime::exec::lock;
use grapevine_ruler::state::GroupState;
use grapevine_ruler::{fingerprint, schedule};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::identity::with_states;
use super::{PEERS_WAIT_MAX, Ruler, TICK};
use crate::metadata::rules::kept::{Kept, Name};

/// The maximum number of groups that are evaluated concurrently.
const GROUPS_AT_ONCE: usize = 16;
/// The same limit for one tenant.
const GROUPS_OF_TENANT: usize = 8;

/// The evaluation slots of each tenant.
#[derive(Default)]
struct TenantSlots(BTreeMap<String, Arc<Semaphore>>);

impl TenantSlots {
    fn of(&mut self, tenant: &str) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(GROUPS_OF_TENANT));
        self.0.entry(tenant.to_owned()).or_insert_with(new).clone()
    }
}

/// A group that is to be evaluated now.
pub(super) struct Due {
    pub(super) name: Name,
    /// The evaluation time, ns.
    at: i64,
    /// The number of earlier evaluations that no node is known to have run.
    missed: u64,
    /// Whether another node may have a newer state of the group.
    is_taken_over: bool,
}

impl Ruler {
    pub(super) async fn begin_rounds(self: Arc<Self>) {
        let (all, mut places) = (Arc::new(Semaphore::new(GROUPS_AT_ONCE)), TenantSlots::default());
        // Dropping this future drops the set, which cancels the evaluations.
        let (mut evaluations, mut held_since) = (JoinSet::new(), None);
        loop {
            while evaluations.try_join_next().is_some() {}
            // The time also counts while no group is due.
            self.time_in_minority();
            self.end_rules().await;
            let mut due = self.due();
            let mut is_held = false;
            if due.iter().any(|round| round.is_taken_over) {
                is_held = !self.sync_with_peers().await;
                due = self.due();
            }
            held_since = is_held.then(|| held_since.unwrap_or_else(Instant::now));
            // An evaluation that starts from an outdated state would restart `for` timers and fire resolved alerts again.
            if held_since.is_some_and(|since| since.elapsed() < PEERS_WAIT_MAX) {
                due.retain(|round| !round.is_taken_over);
            }
            for Due { name, at, missed, .. } in due {
                self.parts.metrics.rule_rounds_missed.get_or_create(&name.label()).inc_by(missed);
                lock(&self.evaluating).insert(name.clone());
                let (ruler, all, of_tenant) = (self.clone(), all.clone(), places.of(&name.tenant));
                evaluations.spawn(async move {
                    // The semaphores are never closed.
                    let _places = (of_tenant.acquire().await, all.acquire().await);
                    ruler.evaluate_group(&name, at).await;
                    lock(&ruler.evaluating).remove(&name);
                });
            }
            sleep(TICK).await;
        }
    }

    /// The groups that are assigned to this node and are due.
    pub(super) fn due(&self) -> Vec<Due> {
        let (now, groups, me) = (self.parts.env.clock.now(), self.parts.rules.known(), self.me());
        let its_time = |(name, kept, state): (&'_ Name, &'_ Kept, Option<&GroupState>)| {
            let group = kept.group.as_ref().filter(|group| !group.rules.is_empty())?;
            let (last, interval) = (state.map_or(0, |state| state.evaluated_at), self.interval(group));
            let at = if last == 0 { now } else { schedule::due(fingerprint(name), interval, last, now)? };
            let at = Some(at).filter(|at| *at > last || !injected::is("stalls-after-set-back"))?;
            let missed = schedule::missed(interval, last, at);
            let is_taken_over = missed > 0 || state.is_none_or(|state| state.by != me || state.is_partial());
            Some(Due { name: name.clone(), at, missed, is_taken_over })
        };
        let mut due: Vec<Due> =
            self.parts.alerts.look(|facts| with_states(&groups, facts).filter_map(its_time).collect());
        due.retain(|due| !lock(&self.evaluating).contains(&due.name) && self.is_responsible_for(&due.name));
        due
    }
}
