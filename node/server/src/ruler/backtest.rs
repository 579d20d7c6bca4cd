//! Backtests and lints a rule: finds when it would have fired, and why it may never fire.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_logql::ast::Expr;
use grapevine_logql::range::{STEPS_MAX, Steps};
use grapevine_logql::series::{QueryValue, Series};
use grapevine_querier::QueryContext;
use grapevine_querier::response::result::Value;
use grapevine_ruler::Labels;
use grapevine_ruler::evaluate::{Alert, Alerts, Sample, evaluate};
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::lint::lint;
use grapevine_ruler::promql::mend;
use grapevine_ruler::recorded::{LABEL, spelt_out};
use grapevine_ruler::rehearse::{Rehearsal, TOLD_MAX, rehearse};
use grapevine_storage::index::TimeRange;

use super::Ruler;
use super::sites::Missing;
use super::stream_checks::log_queries;

/// The maximum number of alerts whose lines are shown.
const EVIDENCE_MAX: usize = 10;
/// Evaluations in the test of one rule: twelve days at an interval of one second, or two years at one minute.
const EVALUATIONS_MAX: i64 = 1 << 20;

/// The warning for every alerting rule on a node that has no receivers.
pub(super) const NO_RECEIVERS_WARNING: &str = "no receiver is configured, so no notification is sent; set \
    `rules.receivers` or `rules.alertmanager_url`";

/// Query results have millisecond timestamps.
const MILLISECOND: i64 = 1_000_000;

/// The result of backtesting a rule.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trial {
    /// The evaluation error; empty if there was none.
    pub problem: String,
    /// Lint warnings: why it cannot fire or is unlikely to, and the fix.
    pub warnings: Vec<String>,
    /// When it would have fired.
    pub rehearsal: Rehearsal,
    /// Whether any query returned a partial result.
    pub is_incomplete: bool,
}

impl Ruler {
    /// The lint warnings for a rule, based on the rule itself and on this node's configuration.
    pub fn lint(&self, tenant: &str, group: &Group, rule: &Rule) -> Vec<String> {
        let expr = self.parts.rules.parse(tenant, &rule.expr);
        expr.map(|expr| self.lint_warnings((group, rule), &expr)).unwrap_or_default()
    }

    fn lint_warnings(&self, (group, rule): (&Group, &Rule), expr: &Expr) -> Vec<String> {
        let mut found = lint(group, rule, expr, self.interval(group));
        if !rule.alert.is_empty() && !self.has_listeners() {
            found.push(NO_RECEIVERS_WARNING.into());
        }
        found
    }

    /// Backtests a rule from `from` to `to` (ns). `recorded` maps the names of series that it may use, besides those of
    /// the tenant's stored rules, to their expressions.
    pub(crate) async fn try_rule(
        &self,
        tenant: &str,
        (group, rule): (&Group, &Rule),
        recorded: &BTreeMap<String, String>,
        (from, to): (i64, i64),
    ) -> Trial {
        let names = recorded.keys().cloned().collect();
        let expr = match self.parts.rules.parse_beside(tenant, &spelt_out(&rule.expr, recorded), &names) {
            Ok(expr) => expr,
            Err(error) => {
                let fix = mend(&rule.expr).map(|fix| format!("; {fix}")).unwrap_or_default();
                return Trial { problem: format!("{error}{fix}"), ..Trial::default() };
            }
        };
        let mut trial = Trial { warnings: self.lint_warnings((group, rule), &expr), ..Trial::default() };
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(tenant)]);
        for log in log_queries(&expr) {
            // A recorded series may not exist until its rule has run.
            if log.selector.iter().any(|matcher| matcher.name == LABEL) {
                continue;
            }
            let missing = self.missing(&context, log, TimeRange { first: from, last: to }).await;
            trial.warnings.extend(missing.filter(|missing| !trial.warnings.contains(missing)));
        }
        if rule.alert.is_empty() {
            return trial;
        }
        let step = self.interval(group);
        let evaluations = to.saturating_sub(from) / step;
        if evaluations > EVALUATIONS_MAX {
            let problem = format!(
                "the test would evaluate the rule {evaluations} times, and the limit is {EVALUATIONS_MAX}; shorten `since`"
            );
            return Trial { problem, ..trial };
        }
        // Align the last evaluation with the end of the range, so that the most recent lines count.
        let to = to.saturating_add(MILLISECOND - 1) / MILLISECOND * MILLISECOND;
        let from = to.saturating_sub(to.saturating_sub(from) / step * step);
        let series = match self.past_series(&context, &expr, (from, to, step)).await {
            Ok((series, missing)) => {
                trial.is_incomplete = !missing.is_empty();
                series
            }
            Err(problem) => return Trial { problem, ..trial },
        };
        trial
            .warnings
            .extend(Box::pin(self.unused_grouping(&context, &expr, &series, (from, to, step))).await);
        match self.replay((group, rule), series, (from, to, step)).await {
            Ok(rehearsal) => trial.rehearsal = rehearsal,
            Err(problem) => return Trial { problem, ..trial },
        }
        let last: &mut [Alert] = &mut trial.rehearsal.alerts;
        let skipped = last.len().saturating_sub(EVIDENCE_MAX);
        for alert in &mut last[skipped..] {
            if let Some(proof) = self.proof(&context, &expr, alert, alert.fired_at).await {
                alert.proof = proof;
            }
        }
        trial
    }

    /// Runs past samples through the alert state machine, off the runtime.
    async fn replay(
        &self,
        (group, rule): (&Group, &Rule),
        series: Vec<Series>,
        times: (i64, i64, i64),
    ) -> Result<Rehearsal, String> {
        let largest = series.iter().map(|series| &series.labels).max_by_key(|labels| labels.bytes());
        let each = largest.map_or(0, |labels| {
            bytes_of_one_alert((group, rule), labels.pairs().iter().cloned().collect(), times.1)
        });
        let _alerts = budget::reserve(each.saturating_mul(2 * series.len() + TOLD_MAX))
            .map_err(|error| error.to_string())?;
        let (name, labels) = (group.name.clone(), group.labels.clone());
        let group = Group { name, labels, rules: Vec::new(), ..*group };
        let (rule, url) = (rule.clone(), self.parts.config.external_url.clone());
        let replay = move || rehearse((&group, &rule), series, times, &url);
        self.parts.env.exec.run(Lane::Scan, replay).await.map_err(|error| error.to_string())
    }

    /// The series of an expression at each step of a time range, and what is missing from them.
    ///
    /// # Errors
    /// The query failed.
    pub(super) async fn past_series(
        &self,
        context: &QueryContext,
        expr: &Expr,
        (from, to, step): (i64, i64, i64),
    ) -> Result<(Vec<Series>, Missing), String> {
        let (mut series, mut missing, mut start) = (Vec::new(), Missing::default(), from);
        while start <= to {
            let end = to.min(start.saturating_add(step.saturating_mul(i64::from(STEPS_MAX) - 1)));
            let steps = Steps::range(start, end, step).map_err(|error| error.to_string())?;
            let querier = self.querier(context);
            let answer = querier.numbers(context, expr, &steps).await.map_err(|error| error.to_string())?;
            missing.add(&answer.warnings);
            if let Value::Numbers(QueryValue::Matrix(matrix)) = answer.value {
                series.extend(matrix);
            }
            start = end.saturating_add(step);
        }
        Ok((series, missing))
    }
}

/// The approximate memory of an alert.
pub(crate) fn alert_bytes(alert: &Alert) -> usize {
    let pairs = [&alert.labels, &alert.labels, &alert.annotations, &alert.series].into_iter().flatten();
    let lines = alert.proof.lines.iter().map(|line| line.text.len());
    1024 + pairs.map(|(name, value)| name.len() + value.len() + 64).chain(lines).sum::<usize>()
}

/// The approximate memory of the alert that a rule makes of a series. Each alert has its own copy of the annotations.
pub(super) fn bytes_of_one_alert(rule: (&Group, &Rule), labels: Labels, at: i64) -> usize {
    let mut alerts = Alerts::new();
    // One sample cannot exceed a limit or collide with another.
    let _ = evaluate(rule, &mut alerts, vec![Sample { labels, value: 1.0 }], at, "");
    alerts.values().map(alert_bytes).sum()
}
