//! Finds the recorded series whose latest samples are missing, because their rules had partial results.
//!
//! A query of such a series has no warning, so an alert on it would resolve during an outage.

use std::collections::BTreeSet;

use grapevine_logql::ast::{Expr, MatchOp};
use grapevine_ruler::group::Rule;
use grapevine_ruler::recorded::LABEL;
use grapevine_ruler::state::Health;

use super::Ruler;
use super::identity::{identified, key_of};
use super::stream_checks::log_queries;

impl Ruler {
    /// A warning for each such series that an expression reads, directly or through other recording rules.
    pub(super) fn recorded_gaps(&self, tenant: &str, expr: &Expr) -> Vec<String> {
        let mut pending = series_names(expr);
        if pending.is_empty() {
            return Vec::new();
        }

        let has_partial_results = self
            .parts
            .alerts
            .look(|facts| facts.groups().any(|([of, ..], state)| of == tenant && state.is_partial()));
        let rules = if has_partial_results { self.recording_rules(tenant) } else { Vec::new() };
        let mut seen = BTreeSet::new();
        let mut warnings = Vec::new();

        while let Some(series) = pending.pop() {
            if !seen.insert(series.clone()) {
                continue;
            }

            for (rule, is_partial) in rules.iter().filter(|(rule, _)| rule.record == series) {
                warnings.extend(
                    is_partial.then(|| format!("the rule that records `{series}` has partial results")),
                );
                pending.extend(self.parts.rules.parse(tenant, &rule.expr).iter().flat_map(series_names));
            }
        }
        warnings
    }

    /// The recording rules of a tenant, each with whether its last result was partial.
    fn recording_rules(&self, tenant: &str) -> Vec<(Rule, bool)> {
        let mut rules = Vec::new();

        for (name, kept) in self.parts.rules.known().iter().filter(|(name, _)| name.tenant == tenant) {
            for (identity, rule) in
                kept.group.iter().flat_map(identified).filter(|(_, rule)| !rule.record.is_empty())
            {
                let health =
                    self.parts.alerts.look(|facts| Some(facts.group(&key_of(name))?.rule(identity)?.health));
                rules.push((rule.clone(), health == Some(Health::Unsure)));
            }
        }
        rules
    }
}

/// The recorded series that an expression selects by their exact names.
fn series_names(expr: &Expr) -> Vec<String> {
    let matchers = log_queries(expr).into_iter().flat_map(|log| &log.selector);

    matchers
        .filter(|matcher| matcher.name == LABEL && matcher.op == MatchOp::Equal)
        .map(|matcher| matcher.value.clone())
        .collect()
}
