//! Repeats the evaluations that missed late lines, once those lines have arrived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::clock::nanos;
use grapevine_ingest::ingester::Ingester;
use grapevine_logql::ast::Expr;
use grapevine_querier::QueryContext;
use grapevine_querier::view::labels::SITE_LABEL;
use grapevine_ruler::evaluate::{ALERTS_MAX, Alert};
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::late::{KNOWN_FOR, Late, SETTLE, evaluations_since, has_short_window, missed};
use grapevine_ruler::rehearse::rehearse_in;
use grapevine_ruler::state::{GroupState, Health, RuleState};
use tokio::time::{Instant, sleep};

use super::Ruler;
use super::identity::identified;
use super::query::fires_on_partial;
use super::sites::is_per_site;
use crate::metadata::rules::kept::{Kept, Name};

/// The interval at which late lines are announced to other nodes. It batches lines that arrive close together.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of streams that a node announces. Beyond it, the node announces that any stream may have late
/// lines.
const LATE_MAX: usize = 10_000;
/// The maximum number of alerts of one rule whose lines are looked up.
const EVIDENCE_MAX: usize = 20;

impl Ruler {
    /// Announces to all nodes which streams received late lines, until the future is dropped.
    pub(super) async fn announce_late_lines(&self) {
        loop {
            self.publish_late_lines().await;
            sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    pub(super) async fn publish_late_lines(&self) {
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
            // Groups remember the last notice that they have seen, so the times must rise even if the clock is set back.
            let last = late.iter().map(|late| late.came_at).max().unwrap_or(i64::MIN);
            let now = now.max(last.saturating_add(1));
            late.extend(found.into_iter().map(|late| Late { came_at: now, ..late }));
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

    /// Treats the lines that a site ingested during its absence as late.
    pub(super) fn note_returned_site(&self, tenant: &str, since: i64, until: i64) {
        let since = since.max(until.saturating_sub(self.parts.config.late_lines.nanos()));
        if since < until {
            self.late.note(tenant, [(None, (since, until))].into());
        }
    }

    /// Treats the entries that the write-ahead log has restored as late. The node may have crashed before it noted them.
    pub(crate) fn note_replayed(&self, ingester: &Ingester) {
        let mut newest_group = BTreeMap::<&str, i64>::new();
        let groups = self.parts.rules.known();
        for (name, kept) in groups.iter().filter(|(_, kept)| kept.group.is_some()) {
            let newest = newest_group.entry(&name.tenant).or_insert(kept.at);
            *newest = kept.at.max(*newest);
        }
        let (now, back) = (self.parts.env.clock.now(), self.parts.config.late_lines.nanos());
        for (_, head) in ingester.heads().all().into_iter().filter(|_| back > 0) {
            let (Some(since), Some((first, last))) = (newest_group.get(&*head.tenant), head.time_range())
            else {
                continue;
            };
            // Entries from before a rule existed must not fire it.
            let span = (first.max(*since).max(now.saturating_sub(back)), last.min(now));
            if span.0 <= span.1 {
                self.late.note(&head.tenant, [(None, span)].into());
            }
        }
    }

    /// Repeats past evaluations of a group: those that late lines affect, those that were skipped or had a partial result,
    /// and the most recent ones of rules with a short window. Returns whether `state` has changed. What fails is repeated
    /// after the next evaluation.
    pub(super) async fn catch_up(&self, name: &Name, kept: &Kept, state: &mut GroupState, at: i64) -> bool {
        let back = self.parts.config.late_lines.nanos();
        let Some(group) = kept.group.as_ref().filter(|_| state.caught_up.has_rested(at)) else {
            return false;
        };
        // The clock may have been set back since the group was saved.
        let created = if kept.at <= at { kept.at } else { i64::MIN };
        let (mut late, mut until) = (Vec::new(), state.caught_up.until.clone());
        self.parts.alerts.look(|facts| {
            for (member, lines) in facts.late(&name.tenant) {
                // Lines that arrived before the group existed do not concern it.
                let seen = until.get(&member).copied().unwrap_or(created);
                late.extend(lines.iter().filter(|lines| lines.came_at > seen).cloned());
                let last = lines.iter().map(|lines| lines.came_at).max();
                until.insert(member, seen.max(last.unwrap_or(seen)));
            }
        });
        let (interval, offset) = (self.interval(group), group.query_offset.unwrap_or(0));
        let is_sure = !state.is_partial();
        let unseen = state.caught_up.missed_since.filter(|_| back > 0);
        if let Some(since) = unseen {
            let from = since.saturating_sub(SETTLE).max(created).saturating_add(1);
            // While results are partial, the skipped evaluations are repeated only once, for the rules that can use them.
            if is_sure || state.caught_up.at <= since {
                late.push(Late { labels: None, from, to: at.min(since.saturating_add(back)), came_at: at });
            }
        }
        let rested = interval.saturating_add(state.caught_up.took.saturating_mul(10));
        let unsettled = at.saturating_sub(rested).saturating_sub(SETTLE).max(at.saturating_sub(back));

        let (mut has_repeated, mut is_complete, began) = (!late.is_empty(), true, Instant::now());
        for (identity, rule) in identified(group).filter(|(_, rule)| !rule.alert.is_empty()) {
            let state = state.rules.iter_mut().find(|state| state.identity == identity);
            // An invalid expression is reported by each evaluation.
            let (Some(state), Ok(expr)) = (state, self.parts.rules.parse(&name.tenant, &rule.expr)) else {
                continue;
            };
            if state.health == Health::Unsure && !fires_on_partial(&expr) && !is_per_site(&expr) {
                is_complete = false;
                continue;
            }
            let asked_at = at.saturating_sub(offset);
            let is_short = state.health != Health::Bad && has_short_window(&expr, interval, offset);
            let since = unsettled.saturating_sub(rule.hold).max(created).saturating_sub(offset);
            let recent = evaluations_since(since, asked_at, interval)
                .filter(|_| is_short && back > 0 && !injected::is("misses-delayed-lines"));
            for range in missed(&expr, rule.hold, &late, asked_at, interval).into_iter().chain(recent) {
                has_repeated = true;
                match self.repeat(name, (group, rule, &expr), state, range, asked_at).await {
                    Ok(is_partial) => is_complete &= !is_partial,
                    Err(problem) => {
                        is_complete = false;
                        tracing::warn!(
                            rule = rule.alert,
                            problem,
                            "failed to evaluate a rule for late lines; retrying"
                        );
                    }
                }
            }
        }
        if !has_repeated {
            return false;
        }
        if is_complete {
            state.caught_up.until = until;
        }
        if unseen.is_some() && is_sure {
            state.caught_up.make_up(is_complete);
        }
        (state.caught_up.at, state.caught_up.took) = (at, nanos(began.elapsed()));
        true
    }

    /// Repeats the evaluations of a rule from `from` to `to`. Returns whether that must be retried, because the result
    /// was partial.
    async fn repeat(
        &self,
        name: &Name,
        (group, rule, expr): (&Group, &Rule, &Expr),
        state: &mut RuleState,
        (from, to): (i64, i64),
        at: i64,
    ) -> Result<bool, String> {
        let interval = self.interval(group);
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(name.tenant.as_str())]);
        let (mut series, missing) = self.past_series(&context, expr, (from, to, interval)).await?;
        if !fires_on_partial(expr) {
            if missing.affects_all(expr) {
                return Ok(true);
            }
            series.retain(|series| !missing.sites.contains(series.labels.get(SITE_LABEL)));
        }
        let past_series =
            rehearse_in((group, rule), series, (from, to, interval), self.context(false), 3 * ALERTS_MAX);
        state.catch_up(rule.hold, past_series.map_err(|error| error.to_string())?, to, (at, interval));
        // After the clock was set back, the lines show whether an alert that fires now is a repetition.
        let is_replaying = state.is_replaying(at);
        let lacks_proof = |alert: &&mut Alert| {
            (alert.late_at == at || is_replaying && alert.fired_at == at) && alert.proof.query.is_empty()
        };
        for alert in state.alerts.values_mut().filter(lacks_proof).take(EVIDENCE_MAX) {
            if let Some(proof) = self.proof(&context, expr, alert, alert.fired_at).await {
                alert.proof = proof;
            }
        }
        state.remove_repeats(expr, at);
        // The evaluations that missed a site are repeated when it returns.
        Ok(missing.has_other)
    }
}
