//! Looks at alerts again for the moments that missed lines, once these have come.

use std::sync::Arc;
use std::time::Duration;

use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::late::{KNOWN_FOR, Late, missed};
use grapevine_ruler::rehearse::rehearse;
use grapevine_ruler::state::{GroupState, Health, RuleState};
use tokio::time::{Instant, sleep};

use super::Ruler;
use super::evaluation::nanos;
use super::identity::identified;
use crate::querier::Asker;
use crate::rules::kept::{Kept, Name};

/// How often members tell each other of late lines: those of a second often come together.
const TELL_EVERY: Duration = Duration::from_secs(2);
/// Streams of which a member tells; of more it says that any may have late lines.
const LATE_MAX: usize = 10_000;
/// Alerts of one rule whose lines are looked for.
const PROOFS_MAX: usize = 20;

impl Ruler {
    /// Tells all members which streams got lines late, until it is dropped.
    pub(super) async fn tell_of_late_lines(&self) {
        loop {
            self.pass_on_late_lines().await;
            sleep(TELL_EVERY).await;
        }
    }

    pub(super) async fn pass_on_late_lines(&self) {
        let now = self.parts.env.clock.now();
        let known = self.parts.rules.known();
        let living = known.iter().filter(|(_, kept)| kept.group.is_some());
        self.late.watch(living.map(|(name, _)| name.tenant.clone()).collect());
        let member = self.parts.alerts.me();
        let news = self.late.take(now).into_iter().map(|(tenant, found)| {
            let mut late: Vec<Late> = self.parts.alerts.look(|facts| {
                let own = facts.late(&tenant).filter(|(by, _)| *by == member).flat_map(|(_, late)| late);
                own.filter(|late| now.saturating_sub(late.came_at) <= KNOWN_FOR).cloned().collect()
            });
            late.extend(found);
            if late.len() > LATE_MAX {
                let from = late.iter().map(|late| late.from).min().unwrap_or(now);
                let to = late.iter().map(|late| late.to).max().unwrap_or(now);
                late = vec![Late { labels: None, from, to, came_at: now }];
            }
            (Key::Late { tenant, member }, What::Late(late))
        });
        let news: Vec<_> = news.collect();
        if !news.is_empty() {
            self.note(news).await;
        }
    }

    /// Looks at a group's alerts again, if lines came late that they ask for; says whether anything is different. What cannot
    /// be told now is tried again the next time. Moments at which nobody evaluated, or nobody could tell, are made up for as well.
    pub(super) async fn catch_up(&self, name: &Name, kept: &Kept, state: &mut GroupState, at: i64) -> bool {
        let Some(group) =
            kept.group.as_ref().filter(|_| !state.is_unsure() && state.caught_up.has_rested(at))
        else {
            return false;
        };
        let (mut late, mut until) = (Vec::new(), state.caught_up.until.clone());
        self.parts.alerts.look(|facts| {
            for (member, lines) in facts.late(&name.tenant) {
                // What came before there was the group is of no interest to it.
                let seen = until.get(&member).copied().unwrap_or(kept.at);
                late.extend(lines.iter().filter(|lines| lines.came_at > seen).cloned());
                let last = lines.iter().map(|lines| lines.came_at).max();
                until.insert(member, seen.max(last.unwrap_or(seen)));
            }
        });
        let back = self.parts.config.late_lines.nanos();
        let is_sure = state.rules.iter().all(|rule| rule.health != Health::Unsure);
        let unseen = state.caught_up.missed_since().filter(|_| back > 0 && is_sure);
        if let Some(since) = unseen {
            let (from, to) = (since.saturating_add(1), at.min(since.saturating_add(back)));
            late.push(Late { labels: None, from, to, came_at: at });
        }
        if late.is_empty() {
            return false;
        }
        let (mut can_tell, began) = (true, Instant::now());
        for (identity, rule) in identified(group).filter(|(_, rule)| !rule.alert.is_empty()) {
            let Some(state) = state.rules.iter_mut().find(|state| state.identity == identity) else {
                continue;
            };
            let Err(problem) = self.catch_up_rule(name, (group, rule), state, &late, at).await else {
                continue;
            };
            can_tell = false;
            tracing::warn!(
                rule = rule.alert,
                problem,
                "lines came late, and whether they alert cannot be told yet"
            );
        }
        if can_tell {
            state.caught_up.until = until;
        }
        if unseen.is_some() {
            state.caught_up.make_up(can_tell);
        }
        (state.caught_up.at, state.caught_up.took) = (at, nanos(began.elapsed()));
        true
    }

    async fn catch_up_rule(
        &self,
        name: &Name,
        (group, rule): (&Group, &Rule),
        state: &mut RuleState,
        late: &[Late],
        at: i64,
    ) -> Result<(), String> {
        if state.health == Health::Unsure {
            return Err(state.problem.clone());
        }
        // One that is no query says so whenever it is evaluated.
        let Ok(expr) = self.parts.rules.parse(&name.tenant, &rule.expr) else { return Ok(()) };
        let (interval, at) = (self.interval(group), at.saturating_sub(group.query_offset.unwrap_or(0)));
        let Some((from, to)) = missed(&expr, rule.hold, late, at, interval) else { return Ok(()) };
        let asker = Asker::of(&self.parts.limits, &[Arc::from(name.tenant.as_str())]);
        let (series, is_incomplete) = self.past(&asker, &expr, (from, to, interval)).await?;
        if is_incomplete {
            return Err("something is missing".into());
        }
        let url = &self.parts.config.external_url;
        let past =
            rehearse((group, rule), series, (from, to, interval), url).map_err(|error| error.to_string())?;
        state.catch_up(rule.hold, past, to, (at, interval));
        let lacks_proof = |alert: &&mut Alert| alert.late_at == at && alert.proof.query.is_empty();
        for alert in state.alerts.values_mut().filter(lacks_proof).take(PROOFS_MAX) {
            if let Some(proof) = self.proof(&asker, &expr, alert, alert.fired_at).await {
                alert.proof = proof;
            }
        }
        Ok(())
    }
}
