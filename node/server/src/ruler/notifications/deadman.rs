//! Calls the dead man's switch while rules are being evaluated and the node is not stuck.

use std::sync::Arc;

use grapevine_base::clock::nanos;
use grapevine_base::runtime::exec::lock;
use grapevine_ruler::SECOND;
use grapevine_ruler::state::Health;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::outbox::{Failure, Post, SendError};
use super::receivers::Address;
use super::retry::DeadmanState;
use crate::ruler::Ruler;
use crate::ruler::identity::with_states;

/// Its name among the destinations.
pub(crate) const DEADMAN: &str = "the dead man's switch";
/// A group is stalled if it was not evaluated for three intervals and this long, ns.
const GRACE: i64 = 30 * SECOND;

impl Ruler {
    pub(crate) fn call_deadman(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        let receivers = self.receivers();
        let Some(deadman) = &receivers.deadman else { return };
        let (mut state, now) = (lock(&self.deadman), Instant::now());
        let is_due = state.called_at.is_none_or(|at| now - at >= deadman.every.0);
        if !self.is_evaluating(&mut state, now)
            || !is_due
            || self.is_stuck()
            || !self.is_chosen_for(&"deadman", |node| node.has_receivers)
        {
            return;
        }
        state.called_at = Some(now);
        let (ruler, address) = (self.clone(), deadman.url.clone());
        tasks.spawn(async move {
            match ruler.ping(&address).await {
                Ok(()) => lock(&ruler.sending).on_success(DEADMAN, 0),
                Err(failure) => {
                    tracing::warn!(error = %failure.error, "failed to call the dead man's switch");
                    lock(&ruler.sending).on_failure(DEADMAN, &failure, Instant::now());
                }
            }
        });
    }

    async fn ping(&self, address: &Address) -> Result<(), Failure> {
        let url =
            address.read().map_err(|error| SendError { is_final: true, reason: format!("{error:#}") })?;
        let headers = vec![("content-length", "0".to_owned())];
        let post =
            Post { url: url.clone(), headers, authorization_file: Default::default(), body: Vec::new() };
        match self.outbox().deliver(post).await {
            // Some services, such as Uptime Kuma 1, accept only GET.
            Err(Failure { status: Some(404 | 405 | 501), .. }) => self.outbox().get(url).await,
            sent => sent,
        }
    }

    /// Whether every group is evaluated on time, on whichever node, and not all rules fail.
    fn is_evaluating(&self, state: &mut DeadmanState, now: Instant) -> bool {
        let groups = self.parts.rules.known();
        state.progress.retain(|name, _| groups.get(name).is_some_and(|kept| kept.group.is_some()));
        let (mut is_on_time, mut has_rules, mut has_working_rule) = (true, false, false);
        self.parts.alerts.look(|facts| {
            for (name, kept, known) in with_states(&groups, facts) {
                let Some(group) = kept.group.as_ref().filter(|group| !group.rules.is_empty()) else {
                    continue;
                };
                let limit = self.interval(group).saturating_mul(3).saturating_add(GRACE);
                let evaluated_at = known.map_or(0, |known| known.evaluated_at);
                if !state.progress.contains_key(name) {
                    let age = self.parts.env.clock.now().abs_diff(evaluated_at);
                    let is_recent = known.is_none() || age <= limit.unsigned_abs();
                    state.progress.insert(name.clone(), (evaluated_at, is_recent.then_some(now)));
                }
                let Some(progress) = state.progress.get_mut(name) else { continue };
                if progress.0 != evaluated_at {
                    *progress = (evaluated_at, Some(now));
                }
                is_on_time &= progress.1.is_some_and(|changed| nanos(now - changed) <= limit);
                has_rules = true;
                has_working_rule |=
                    known.is_none_or(|known| known.rules.iter().any(|rule| rule.health != Health::Bad));
            }
        });
        is_on_time && (has_working_rule || !has_rules)
    }
}
