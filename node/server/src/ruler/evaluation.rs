//! Evaluates a rule group and replicates its new state.
//!
//! Recording rules, and rules that use recorded series, run in order, as in Prometheus. All other rules run
//! concurrently, and their results are published while a slow rule is still running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use grapevine_base::clock::nanos;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::RuleGroupLabel;
use grapevine_logql::ast::Expr;
use grapevine_ruler::facts::{Fact, What};
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::recorded::LABEL;
use grapevine_ruler::state::{GroupState, Health, RuleState};
use grapevine_ruler::{Labels, SECOND};
use tokio::pin;
use tokio::time::{Instant, timeout};

use super::Ruler;
use super::identity::{identified, key_of, with_states};
use super::query::EvaluationError;
use super::stream_checks::log_queries;
use crate::metadata::rules::kept::{Kept, Name};

/// The number of rules of a group that are evaluated concurrently.
const RULES_AT_ONCE: usize = 4;
/// The interval at which the results of finished rules are published while others are still running.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// After the clock was set back, evaluations are repeated for the size of the jump, and at least for this long, ns.
const SKIPPED_MIN: i64 = 3600 * SECOND;

/// An evaluation of a group that is in progress.
struct Round<'a> {
    name: &'a Name,
    group: &'a Group,
    at: i64,
    rules: Vec<(u64, &'a Rule)>,
    /// The parsed expression of each rule, or its parse error.
    exprs: Vec<Result<Expr, String>>,
    /// In the order of the rules.
    states: Mutex<Vec<RuleState>>,
    /// The recorded series, by the rule's identity.
    recorded: Mutex<BTreeMap<u64, BTreeSet<Labels>>>,
    /// How many rules are done.
    done: AtomicUsize,
}

impl Ruler {
    /// How often a group is evaluated, ns.
    pub fn interval(&self, group: &Group) -> i64 {
        if group.interval > 0 { group.interval } else { self.parts.config.evaluation_interval.nanos() }
    }

    /// Evaluates a group for the time `at` (ns).
    pub(super) async fn evaluate_group(&self, name: &Name, at: i64) {
        let known = self.parts.rules.known();
        let Some((kept, group)) = known.get(name).and_then(|kept| Some((kept, kept.group.as_ref()?))) else {
            return;
        };
        let began = Instant::now();
        let by = self.me();
        let key = key_of(name);
        let (before, based_on) =
            self.parts.alerts.look(|facts| (facts.group(&key).cloned(), facts.get(&key).map(version)));
        let is_known = |state: &GroupState| !injected::is("begins-alerts-anew") || state.by == by;
        let mut before = before.filter(is_known).unwrap_or_default();
        if before.evaluated_at > at {
            tracing::info!(
                group = name.label().rule_group,
                "the clock was set back; evaluating at the new time"
            );
            let jump = before.evaluated_at.saturating_sub(at);
            before.set_back(at);
            // If the clock was wrong before, the evaluations for the true time were skipped.
            if kept.at <= at {
                let skipped = jump.max(SKIPPED_MIN).min(self.parts.config.late_lines.nanos());
                before.note_missed(at.saturating_sub(skipped), self.interval(group));
            }
        }
        let rules: Vec<(u64, &Rule)> = identified(group).collect();
        let present = rules.iter().map(|(identity, _)| *identity).collect();
        let gone = before.without(&present, at);
        let state_of = |(identity, rule): &(u64, &Rule)| RuleState {
            identity: *identity,
            name: if rule.alert.is_empty() { rule.record.clone() } else { rule.alert.clone() },
            ..before.rule(*identity).cloned().unwrap_or_default()
        };
        let states = Mutex::new(rules.iter().map(state_of).collect());
        let (recorded, done) = (Mutex::default(), AtomicUsize::new(0));
        let parse = |(_, rule): &(u64, &Rule)| {
            self.parts.rules.parse(&name.tenant, &rule.expr).map_err(|error| error.to_string())
        };
        let exprs = rules.iter().map(parse).collect();
        let round = Round { name, group, at, rules, exprs, states, recorded, done };
        let state = |evaluated_at, took| GroupState {
            evaluated_at,
            took,
            by: by.clone(),
            written_at: kept.at,
            caught_up: before.caught_up.clone(),
            rules: lock(&round.states).iter().chain(&gone).cloned().collect(),
        };

        let lanes = lanes(&round).into_iter();
        let lanes: Vec<BoxFuture<'_, ()>> =
            lanes.map(|lane| Box::pin(self.evaluate_lane(&round, lane)) as BoxFuture<'_, ()>).collect();
        let all = stream::iter(lanes).buffer_unordered(RULES_AT_ONCE).for_each(|()| std::future::ready(()));
        pin!(all);
        let mut told = 0;
        while timeout(PUBLISH_INTERVAL, &mut all).await.is_err() {
            let done = round.done.load(Ordering::Acquire);
            if done > told {
                // Keep the old evaluation time, so that a node that takes over repeats this evaluation.
                let so_far = state(before.evaluated_at, before.took);
                self.note_unless_superseded(name, so_far, based_on).await;
                told = done;
            }
        }

        let took = nanos(began.elapsed());
        self.count(&name.label(), group, at, took);
        let mut state = state(at, took);
        state.note_missed(before.evaluated_at, self.interval(group));
        self.record_alerts(name, &before, &state, at).await;
        let recorded = std::mem::take(&mut *lock(&round.recorded));
        self.end_series(name, &present, recorded, at).await;
        if state.is_partial() && state.outcome() != before.outcome() {
            // The unreachable node may have stored a result while the queries waited for it.
            self.sync_with_peers().await;
        }
        if self.note_unless_superseded(name, state.clone(), based_on).await
            && self.catch_up(name, kept, &mut state, at).await
        {
            self.note_unless_superseded(name, state, based_on).await;
        }
    }

    /// Stores the result of an evaluation that started from the version `based_on`. Returns false instead if another node has
    /// stored a result meanwhile, since its changes would be undone. The next evaluation then continues from that result.
    async fn note_unless_superseded(
        &self,
        name: &Name,
        state: GroupState,
        based_on: Option<(i64, u64)>,
    ) -> bool {
        let is_foreign = |fact: &Fact| fact.by != self.parts.alerts.me() && Some(version(fact)) != based_on;
        let is_superseded = self.parts.alerts.look(|facts| facts.get(&key_of(name)).is_some_and(is_foreign));
        if !is_superseded {
            self.note(vec![(key_of(name), What::Group(state))]).await;
        }
        !is_superseded
    }

    async fn evaluate_lane(&self, round: &Round<'_>, lane: Vec<usize>) {
        for nth in lane {
            let mut state = lock(&round.states)[nth].clone();
            self.evaluate_one(round, nth, &mut state).await;
            lock(&round.states)[nth] = state;
            round.done.fetch_add(1, Ordering::Release);
        }
    }

    async fn evaluate_one(&self, round: &Round<'_>, nth: usize, state: &mut RuleState) {
        let Round { name, group, at, .. } = *round;
        let (identity, rule) = round.rules[nth];
        let (began, label) = (Instant::now(), name.label());
        let outcome = match &round.exprs[nth] {
            Ok(expr) => self.evaluate_rule(name, (group, rule, expr), state, at).await,
            Err(problem) => Err(EvaluationError::Bad(problem.clone())),
        };
        let (health, problem) = match outcome {
            Ok(samples) => {
                let series = samples.iter().map(super::recording::Recorded::series).collect();
                if !rule.record.is_empty() {
                    lock(&round.recorded).insert(identity, series);
                }
                // Store the samples now, because the next rule may query them.
                self.record(name, samples, at).await;
                (Health::Good, String::new())
            }
            Err(EvaluationError::Bad(problem)) => (Health::Bad, problem),
            Err(EvaluationError::Unsure(problem)) => (Health::Unsure, format!("partial result: {problem}")),
        };
        self.parts.metrics.rule_evaluations.get_or_create(&label).inc();
        if health != Health::Good {
            self.parts.metrics.rule_failures.get_or_create(&label).inc();
            if problem != state.problem {
                tracing::warn!(
                    rule = state.name,
                    group = label.rule_group,
                    problem,
                    "rule evaluation failed or returned partial results"
                );
            }
        }
        state.note(health, problem, at);
        state.remember(at);
        (state.evaluated_at, state.took) = (at, nanos(began.elapsed()));
    }

    fn count(&self, label: &RuleGroupLabel, group: &Group, at: i64, took: i64) {
        let metrics = &self.parts.metrics;
        metrics.rule_rounds.get_or_create(label).inc();
        metrics.rule_last_at.get_or_create(label).set(at as f64 / SECOND as f64);
        metrics.rule_last_took.get_or_create(label).set(took as f64 / SECOND as f64);
        metrics.rule_interval.get_or_create(label).set(self.interval(group) as f64 / SECOND as f64);
    }

    /// Resolves the alerts and ends the series of rules that were removed, because their group was deleted or updated.
    /// It does not wait for the group's next evaluation.
    pub(super) async fn end_rules(&self) {
        let (now, groups) = (self.parts.env.clock.now(), self.parts.rules.known());
        let changed: Vec<(&Name, &Kept, GroupState)> = self.parts.alerts.look(|facts| {
            let changed = with_states(&groups, facts).filter_map(|(name, kept, state)| {
                let state = state.filter(|state| state.written_at != kept.at)?;
                Some((name, kept, state.clone()))
            });
            changed.collect()
        });
        for (name, kept, before) in changed {
            if lock(&self.evaluating).contains(name) || !self.is_responsible_for(name) {
                continue;
            }
            let present: BTreeSet<u64> =
                kept.group.iter().flat_map(identified).map(|(identity, _)| identity).collect();
            let mut rules: Vec<RuleState> =
                before.rules.iter().filter(|rule| present.contains(&rule.identity)).cloned().collect();
            rules.extend(before.without(&present, now));
            let state = GroupState { written_at: kept.at, rules, ..before.clone() };
            self.record_alerts(name, &before, &state, now).await;
            self.end_series(name, &present, BTreeMap::new(), now).await;
            self.note(vec![(key_of(name), What::Group(state))]).await;
        }
    }
}

fn version(fact: &Fact) -> (i64, u64) {
    (fact.at, fact.by)
}

/// Splits the rules, given by index, into lanes. The rules of one lane are evaluated in order.
fn lanes(round: &Round<'_>) -> Vec<Vec<usize>> {
    let asks_recorded = |expr: &Expr| {
        log_queries(expr).iter().any(|log| log.selector.iter().any(|matcher| matcher.name == LABEL))
    };
    let is_bound = |nth: &usize| {
        !round.rules[*nth].1.record.is_empty() || round.exprs[*nth].as_ref().is_ok_and(asks_recorded)
    };
    let (bound, free): (Vec<usize>, Vec<usize>) = (0..round.rules.len()).partition(is_bound);
    let free = free.into_iter().map(|nth| vec![nth]);
    Some(bound).filter(|bound| !bound.is_empty()).into_iter().chain(free).collect()
}
