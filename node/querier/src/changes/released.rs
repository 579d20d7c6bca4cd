//! The comparison in the types of release 0.4.0, which cannot grow.

use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;

use super::{Kind, Period, Report, Row, Surroundings, Verdict};
use crate::response::error::QueryError;
use crate::{Querier, QueryContext};

/// The arguments of [`Querier::compare`].
#[derive(Clone, Debug)]
pub struct ChangeQuery {
    pub log: LogExpr,
    pub selected: Period,
    pub baseline: Period,
    /// It is ignored, because `lookback` covers it.
    pub history: Vec<Period>,
    pub lookback: Option<Period>,
}

/// A part of a [`Report`].
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The significant ones come first.
    pub changes: Vec<Change>,
    pub count: u64,
    pub baseline_count: u64,
    pub history: Vec<Period>,
    pub is_truncated: bool,
    pub warnings: Vec<String>,
}

/// A part of a [`Row`].
#[derive(Clone, Debug)]
pub struct Change {
    pub kind: Kind,
    pub name: String,
    pub value: String,
    pub verdict: Verdict,
    pub count: u64,
    pub baseline_count: u64,
    pub first: Option<i64>,
    pub query: String,
    /// It is empty, because each change has its own row.
    pub related: Vec<Change>,
}

fn change(Row { kind, name, value, count, baseline_count, first, query, assessment, .. }: Row) -> Change {
    let verdict = assessment.map_or(Verdict::Rare, |assessment| assessment.verdict);
    Change { kind, name, value, verdict, count, baseline_count, first, query, related: Vec::new() }
}

/// The history of a report in periods of the baseline's length, the latest first.
pub fn history_periods(report: &Report) -> Vec<Period> {
    let (Some(baseline), Some(history)) = (report.baseline, report.history) else { return Vec::new() };
    let length: i64 = baseline.length().max(1);

    (1..=history.length() / length).map(|periods| baseline.earlier_by(periods * length)).collect()
}

impl Querier {
    /// Like [`Self::compare`].
    #[doc(hidden)]
    #[compile_once]
    pub async fn changes(
        &self,
        context: &QueryContext,
        query: ChangeQuery,
    ) -> Result<Comparison, QueryError> {
        let surroundings = Surroundings { lookback: query.lookback, ..Surroundings::default() };
        let report = self.compare(context, query.log, query.selected, query.baseline, surroundings).await?;
        let history: Vec<Period> = history_periods(&report);
        let mut changes = Vec::from_iter(report.groups.into_iter().flatten().map(change));
        changes.sort_by_key(|change| change.verdict != Verdict::Significant);

        Ok(Comparison {
            changes,
            count: report.count,
            baseline_count: report.baseline_count,
            history,
            is_truncated: report.is_truncated,
            warnings: report.warnings,
        })
    }
}
