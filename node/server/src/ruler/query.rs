//! Runs a rule's query and applies the result to its alerts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::policy::{self, Policy};
use grapevine_base::runtime::health::{Pending, Work};
use grapevine_base::runtime::scan_queue::Client;
use grapevine_logql::ast::Expr;
use grapevine_logql::range::Steps;
use grapevine_logql::series::QueryValue;
use grapevine_logql::service::former;
use grapevine_querier::response::result::Value;

use grapevine_querier::view::labels::SITE_LABEL;
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_ruler::evaluate::{Alert, Context, Phase, Proof, Sample, evaluate_in};
use grapevine_ruler::evidence::{Evidence, line};
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::monotone::is_monotone;
use grapevine_ruler::state::RuleState;
use grapevine_ruler::{SECOND, cut};
use grapevine_storage::index::TimeRange;

use super::Ruler;
use super::backtest::{NO_RECEIVERS_WARNING, bytes_of_one_alert};
use super::recording::Recorded;
use super::sites::Missing;
use super::stream_checks::log_queries;
use crate::metadata::rules::kept::Name;

/// A rule hangs if one of its queries takes so many times `query_timeout`, and at least so long.
const STUCK_AFTER_TIMEOUTS: u32 = 5;
const STUCK_AFTER_MIN: Duration = Duration::from_secs(5 * 60);
/// The maximum number of alerts whose lines are looked up in one evaluation. The others get theirs in later
/// evaluations.
const EVIDENCE_LOOKUPS_MAX: usize = 20;
/// The maximum size of the text that says what is missing from a result.
const PROBLEM_BYTES_MAX: usize = 4096;
/// The age at which the lines of a firing alert are refreshed, ns.
const EVIDENCE_TTL: i64 = 5 * 60 * SECOND;

/// The interval at which the selectors of a rule without alerts are checked for matching streams, ns.
const STREAM_CHECK_INTERVAL: i64 = 3600 * SECOND;
/// The time range of that check, ns.
const STREAM_CHECK_LOOKBACK: i64 = 86_400 * SECOND;

/// Why an evaluation has no complete result.
#[derive(Debug)]
pub(super) enum EvaluationError {
    /// The query is invalid, failed or exceeded a limit.
    Bad(String),
    /// The result is partial.
    Unsure(String),
}

impl EvaluationError {
    /// The text is stored with the rule's state, so it is shortened if many sites are absent.
    fn unsure(warnings: &[String]) -> Self {
        EvaluationError::Unsure(cut(&warnings.join("; "), PROBLEM_BYTES_MAX))
    }
}

/// Whether an alert with this expression may fire on a partial result.
pub(super) fn fires_on_partial(expr: &Expr) -> bool {
    is_monotone(expr) && !injected::is("waits-for-complete-results")
}

impl Ruler {
    /// The querier for a rule. A backtest has the policy of its request. A stored rule reads all streams of its tenant and
    /// their audit records, because the API has checked its selectors against the policy of the user who saved it.
    pub(super) fn querier(&self, context: &QueryContext) -> Querier {
        self.parts.querier.restricted(policy::current().unwrap_or_else(|| {
            let mut policy = Policy::default();
            for tenant in &context.tenants {
                policy.allow(tenant.clone(), StreamFilter::default());
                if self.parts.distributor.reserves_audit_label() {
                    policy.allow_audit(tenant.clone());
                }
            }
            Arc::new(policy)
        }))
    }

    /// Evaluates a rule and updates its alerts. For a recording rule, returns the samples to record.
    pub(super) async fn evaluate_rule(
        &self,
        name: &Name,
        (group, rule, expr): (&Group, &Rule, &Expr),
        state: &mut RuleState,
        at: i64,
    ) -> Result<Vec<Recorded>, EvaluationError> {
        let asked_at = at.saturating_sub(group.query_offset.unwrap_or(0));
        let query_context = QueryContext::of(&self.parts.limits, &[Arc::from(name.tenant.as_str())]);

        // Recording rules that refer to each other would otherwise stay partial forever.
        let gaps = if rule.alert.is_empty() { Vec::new() } else { self.recorded_gaps(&name.tenant, expr) };
        let (mut samples, warnings, missing) = self.samples(&query_context, expr, asked_at, gaps).await?;

        if let Some(since) = self.absences.update((&name.tenant, &rule.expr), &missing, asked_at) {
            self.note_returned_site(&name.tenant, since.saturating_sub(self.interval(group)), asked_at);
        }
        let is_partial = missing.affects_all(expr);
        if !missing.is_empty() && (rule.alert.is_empty() || !fires_on_partial(expr)) {
            if is_partial {
                return Err(EvaluationError::unsure(&warnings));
            }
            samples.retain(|sample| !missing.has_site_of(&sample.labels));
        }
        if rule.alert.is_empty() {
            return Ok(samples.into_iter().map(|sample| Recorded::new(group, rule, sample)).collect());
        }
        if let [first, _, ..] = &samples[..] {
            let bytes =
                bytes_of_one_alert((group, rule), first.labels.clone(), at).saturating_mul(samples.len());
            // Alerts stay in memory, and are copied when they are saved and replicated.
            let most = self.parts.env.exec.budget().cache_bytes();
            if bytes > most {
                return Err(EvaluationError::Bad(format!(
                    "the {} alerts of the rule would take more than {} KB of memory; shorten its annotations, group by \
                     fewer labels, or raise `memory.budget`",
                    samples.len(),
                    most >> 10
                )));
            }
        }

        let mut context = self.context(is_partial);
        context.partial_for = Some((SITE_LABEL, &missing.sites));
        evaluate_in((group, rule), &mut state.alerts, samples, at, context)
            .map_err(|error| EvaluationError::Bad(error.to_string()))?;
        let lacks_proof = |alert: &&mut Alert| {
            alert.phase == Phase::Firing
                && alert.kept_since == 0
                && alert.late_at == 0
                && alert.proof.to.saturating_add(EVIDENCE_TTL) <= at
        };
        for alert in state.alerts.values_mut().filter(lacks_proof).take(EVIDENCE_LOOKUPS_MAX) {
            if let Some(proof) = self.proof(&query_context, expr, alert, asked_at).await {
                alert.proof = proof;
            }
        }
        state.remove_repeats(expr, at);
        self.log_lint_warnings(name, (group, rule), state, expr, at).await;
        if missing.is_empty() { Ok(Vec::new()) } else { Err(EvaluationError::unsure(&warnings)) }
    }

    pub(super) fn context(&self, is_partial: bool) -> Context<'_> {
        let config = &self.parts.config;
        let mut context = Context::new(&config.external_url, &config.external_labels);
        context.is_partial = is_partial;
        context
    }

    /// Logs why a rule may never fire: on its first evaluation, and periodically while it has no alerts.
    async fn log_lint_warnings(
        &self,
        name: &Name,
        (group, rule): (&Group, &Rule),
        state: &mut RuleState,
        expr: &Expr,
        at: i64,
    ) {
        let mut found =
            if state.evaluated_at == 0 { self.lint(&name.tenant, group, rule) } else { Vec::new() };
        // The warning about missing receivers is logged once, not for each rule.
        found.retain(|warning| {
            warning != NO_RECEIVERS_WARNING || !self.complained.swap(true, Ordering::Relaxed)
        });
        if !state.alerts.is_empty() {
            state.missing.clear();
        } else if state.missing_at.saturating_add(STREAM_CHECK_INTERVAL) <= at {
            let context = QueryContext::of(&self.parts.limits, &[Arc::from(name.tenant.as_str())]);
            let range = TimeRange { first: at.saturating_sub(STREAM_CHECK_LOOKBACK), last: at };
            let mut missing = Vec::new();
            for log in log_queries(expr) {
                missing.extend(self.missing(&context, log, range).await);
            }
            let missing = missing.join("; ");
            if missing != state.missing && !missing.is_empty() {
                found.push(missing.clone());
            }
            (state.missing, state.missing_at) = (missing, at);
        }
        for warning in found {
            let group = format!("{};{}", name.namespace, name.group);
            tracing::warn!(rule = rule.alert, group, warning, "an alerting rule may never fire or notify");
        }
    }

    /// The result of an expression at a time, and its warnings after the given ones.
    async fn samples(
        &self,
        context: &QueryContext,
        expr: &Expr,
        at: i64,
        mut warnings: Vec<String>,
    ) -> Result<(Vec<Sample>, Vec<String>, Missing), EvaluationError> {
        let (querier, mut expr) = (self.querier(context), expr.clone());
        former::include_in_query(&mut expr);

        let _pending: Pending = self.watch_query(context);
        let answer = Client::Ruler.scope(querier.numbers(context, &expr, &Steps::instant(at))).await;
        let answer = answer.map_err(|error| EvaluationError::Bad(error.to_string()))?;

        let samples = match answer.value {
            Value::Numbers(QueryValue::Vector(vector)) => {
                let labels = |sample: &grapevine_logql::series::Sample| {
                    sample.labels.pairs().iter().cloned().collect()
                };
                vector
                    .into_iter()
                    .map(|sample| Sample { labels: labels(&sample), value: sample.value })
                    .collect()
            }
            Value::Numbers(QueryValue::Scalar { value, .. }) => {
                vec![Sample { labels: Default::default(), value }]
            }
            Value::Numbers(QueryValue::Matrix(_)) | Value::Lines(_) => Vec::new(),
        };
        let mut missing = Missing { has_other: !warnings.is_empty(), ..Missing::default() };
        missing.add(&answer.warnings);
        warnings.extend(answer.warnings.iter().map(ToString::to_string));
        Ok((samples, warnings, missing))
    }

    /// A query that outlasts its timeout by far waits for something that hangs, and so does its rule.
    fn watch_query(&self, context: &QueryContext) -> Pending {
        let limit: Duration = context.timeout.saturating_mul(STUCK_AFTER_TIMEOUTS).max(STUCK_AFTER_MIN);

        self.parts.env.exec.health().begin(Work::Rule(limit))
    }

    /// The most recent lines of an alert. Returns `None` if they are unavailable; the alert is then sent without them.
    pub(super) async fn proof(
        &self,
        context: &QueryContext,
        expr: &Expr,
        alert: &Alert,
        at: i64,
    ) -> Option<Proof> {
        let limit = self.parts.config.lines;
        let mut evidence = Evidence::of(expr, &alert.series, at).filter(|_| limit > 0)?;
        let (query, from, to) = (evidence.query(), evidence.start, evidence.end);
        former::include_in_selector(&mut evidence.log.selector);

        let asked = LogQuery { log: evidence.log, start: from, end: to, limit, forward: false, interval: 0 };
        let _pending: Pending = self.watch_query(context);
        let lines = match self.querier(context).lines(context, asked).await.map(|answer| answer.value) {
            Ok(Value::Lines(lines)) => {
                lines.iter().rev().map(|found| line(found.timestamp, &found.line)).collect()
            }
            _ => return None,
        };
        Some(Proof { query, from, to, lines })
    }
}
