//! The comparison in the types of release 0.4.0, which cannot grow.

use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;

use super::{Kind, Period, Row, Verdict};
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

/// A part of a [`super::Report`].
#[derive(Clone, Debug, Default)]
pub struct Comparison {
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
    /// The other changes of its source.
    pub related: Vec<Change>,
}

fn change(Row { kind, name, value, count, baseline_count, first, query, assessment, .. }: Row) -> Change {
    let verdict = assessment.map_or(Verdict::Rare, |assessment| assessment.verdict);
    Change { kind, name, value, verdict, count, baseline_count, first, query, related: Vec::new() }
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
        let report = self.compare(context, query.log, query.selected, query.baseline, query.lookback).await?;
        let headline = |mut group: Vec<Row>| {
            let related = group.drain(1..).map(change).collect();
            Change { related, ..change(group.remove(0)) }
        };

        Ok(Comparison {
            changes: report.groups.into_iter().map(headline).collect(),
            count: report.count,
            baseline_count: report.baseline_count,
            history: Vec::from_iter(report.history),
            is_truncated: report.is_truncated,
            warnings: report.warnings,
        })
    }
}
