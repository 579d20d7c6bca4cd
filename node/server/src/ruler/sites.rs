//! Evaluates rules on a hub while some sites are absent.
//!
//! In a fleet, some site is nearly always offline. If each series of a rule depends on one site only, the result is still
//! complete for the others, so their alerts fire and resolve as usual.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_logql::ast::{Expr, Grouping, RangeOp, SampleExpr, VectorOp};
use grapevine_querier::response::warnings::Warning;
use grapevine_querier::view::labels::SITE_LABEL;
use grapevine_querier::view::site_label::SiteLabel;
use grapevine_ruler::{Labels, SECOND};

/// How long the absences of a rule that is no longer evaluated are kept, ns.
const ABSENCE_TTL: i64 = 86_400 * SECOND;

/// What is missing from the result of a rule.
#[derive(Debug, Default)]
pub(super) struct Missing {
    /// The sites that are absent, or have sent a partial result.
    pub(super) sites: BTreeSet<String>,
    /// Whether anything else is missing.
    pub(super) has_other: bool,
}

impl Missing {
    /// Adds the warnings of a result.
    pub(super) fn add(&mut self, warnings: &[Warning]) {
        for warning in warnings.iter().filter(|warning| !warning.is_advisory()) {
            self.has_other |= warning.site().is_none();
            self.sites.extend(warning.site().map(str::to_owned));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sites.is_empty() && !self.has_other
    }

    /// Whether any series of an expression may be wrong, and not only those of the missing sites.
    pub(super) fn affects_all(&self, expr: &Expr) -> bool {
        self.has_other || !self.sites.is_empty() && !is_per_site(expr)
    }

    /// Whether a series belongs to a missing site.
    pub(super) fn has_site_of(&self, labels: &Labels) -> bool {
        labels.get(SITE_LABEL).is_some_and(|site| self.sites.contains(site))
    }
}

/// Whether each series of an expression depends only on the site that its label names.
pub(super) fn is_per_site(expr: &Expr) -> bool {
    matches!(expr, Expr::Sample(sample) if keeps_sites_apart(sample))
}

fn keeps_sites_apart(sample: &SampleExpr) -> bool {
    let names_site = |labels: &[String]| labels.iter().any(|label| label == SITE_LABEL);
    let keeps_site = |grouping: &Grouping| names_site(&grouping.labels) != grouping.without;
    match sample {
        SampleExpr::Literal(_) => true,
        SampleExpr::VectorLiteral(_) => false,
        SampleExpr::Range(range) => {
            range.op != RangeOp::AbsentOverTime
                && range.grouping.as_ref().is_none_or(keeps_site)
                && range.range.unwrap.as_ref().is_none_or(|unwrap| unwrap.label != SITE_LABEL)
                && SiteLabel::after(&range.range.log.stages) == SiteLabel::Kept
        }
        SampleExpr::Vector(vector) => {
            let only_sorts = matches!(vector.op, VectorOp::Sort | VectorOp::SortDesc);
            (only_sorts || vector.grouping.as_ref().is_some_and(keeps_site))
                && keeps_sites_apart(&vector.inner)
        }
        SampleExpr::Binary(binary) => {
            binary.matching.as_ref().is_none_or(|matching| names_site(&matching.labels) == matching.on)
                && keeps_sites_apart(&binary.lhs)
                && keeps_sites_apart(&binary.rhs)
        }
        SampleExpr::LabelReplace(replace) => replace.dst != SITE_LABEL && keeps_sites_apart(&replace.inner),
    }
}

/// The sites that rules have missed, by tenant and expression.
#[derive(Debug, Default)]
pub(super) struct Absences(Mutex<BTreeMap<(String, String), Absence>>);

#[derive(Debug, Default)]
struct Absence {
    evaluated_at: i64,
    /// The first evaluation without each site.
    since: BTreeMap<String, i64>,
}

impl Absences {
    /// Records an evaluation. If sites have returned, returns the time of the first evaluation that missed one of them.
    pub(super) fn update(&self, (tenant, expr): (&str, &str), missing: &Missing, at: i64) -> Option<i64> {
        let (mut all, key) = (lock(&self.0), (tenant.to_owned(), expr.to_owned()));
        all.retain(|_, absence| at.saturating_sub(absence.evaluated_at) < ABSENCE_TTL);
        let mut before = all.remove(&key).unwrap_or_default().since;
        let since: BTreeMap<String, i64> =
            missing.sites.iter().map(|site| (site.clone(), before.remove(site).unwrap_or(at))).collect();
        if !since.is_empty() {
            all.insert(key, Absence { evaluated_at: at, since });
        }
        before.into_values().min()
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;

    use super::is_per_site;

    #[test]
    fn an_expression_is_per_site_only_if_no_step_mixes_sites() {
        for (query, expected) in [
            ("R < 1", true),
            ("sum by (site) (R) / on (site) sum without (app) (R)", true),
            ("sort(topk by (site) (1, R))", true),
            ("sum(R)", false),
            ("sum without (site) (R)", false),
            ("topk(1, R)", false),
            ("R unless ignoring (site) R", false),
            ("R or vector(0)", false),
            (r#"label_replace(R, "site", "x", "", "")"#, false),
            (r#"rate({a="b"} | drop site [1m])"#, false),
            (r#"absent_over_time({a="b"}[1m])"#, false),
        ] {
            assert_eq!(
                is_per_site(&parse(&query.replace('R', r#"rate({a="b"}[1m])"#)).unwrap()),
                expected,
                "{query}"
            );
        }
    }
}
