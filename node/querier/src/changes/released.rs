//! The comparison in the types of releases 0.4.0 and 0.5.0, which cannot grow.

use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;

use super::counts::BUCKETS;
use super::{Kind, Period, Surroundings, Verdict, history_periods};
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

/// A [`super::Report`] in which the related rows follow their message.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub groups: Vec<Vec<Row>>,
    pub count: u64,
    pub baseline_count: u64,
    pub baseline: Option<Period>,
    pub history: Option<Period>,
    pub is_truncated: bool,
    pub warnings: Vec<String>,
}

/// A part of a [`super::Row`].
#[derive(Clone, Debug)]
pub struct Row {
    pub kind: Kind,
    pub name: String,
    pub value: String,
    pub site: String,
    pub service: String,
    pub hosts: Vec<String>,
    pub host_count: usize,
    pub levels: Vec<&'static str>,
    pub count: u64,
    pub baseline_count: u64,
    pub chart: [u32; BUCKETS],
    pub baseline_chart: [u32; BUCKETS],
    pub first: Option<i64>,
    pub last: i64,
    pub sample: Option<String>,
    pub query: String,
    pub terms: String,
    pub assessment: Option<Assessment>,
}

/// A part of a [`super::Assessment`].
#[derive(Clone, Debug)]
pub struct Assessment {
    pub title: String,
    pub verdict: Verdict,
    pub is_notable: bool,
    pub is_error: bool,
    pub since: i64,
    pub also_at: Vec<i64>,
    pub pause: Option<Period>,
}

impl Row {
    pub fn is_significant(&self) -> bool {
        self.assessment.as_ref().is_some_and(|assessment| assessment.verdict == Verdict::Significant)
    }
}

fn report(current: super::Report) -> Report {
    let super::Report { groups, count, baseline_count, baseline, history, is_truncated, warnings } = current;
    let groups = groups.into_iter().map(|group| group.into_iter().flat_map(rows).collect()).collect();

    Report { groups, count, baseline_count, baseline, history, is_truncated, warnings }
}

/// A row, followed by its related rows.
fn rows(mut current: super::Row) -> Vec<Row> {
    let related: Vec<super::Row> =
        current.assessment.as_mut().map(|one| std::mem::take(&mut one.related)).unwrap_or_default();

    let row = Row {
        kind: current.kind,
        name: current.name,
        value: current.value,
        site: current.site,
        service: current.service,
        hosts: current.hosts,
        host_count: current.host_count,
        levels: current.levels,
        count: current.count,
        baseline_count: current.baseline_count,
        chart: current.chart,
        baseline_chart: current.baseline_chart,
        first: current.first,
        last: current.last,
        sample: current.sample,
        query: current.query,
        terms: current.terms,
        assessment: current.assessment.map(assessment),
    };
    [row].into_iter().chain(related.into_iter().flat_map(rows)).collect()
}

fn assessment(current: super::Assessment) -> Assessment {
    let super::Assessment { title, verdict, is_notable, is_error, since, also_at, pause, .. } = current;

    Assessment { title, verdict, is_notable, is_error, since, also_at, pause }
}

impl Querier {
    /// Like [`super::compare`], without reading earlier days or lines outside the query.
    #[compile_once]
    pub async fn compare(
        &self,
        context: &QueryContext,
        log: LogExpr,
        selected: Period,
        baseline: Period,
        lookback: Option<Period>,
    ) -> Result<Report, QueryError> {
        let surroundings = Surroundings { lookback, ..Surroundings::default() };

        super::compare(self, context, log, selected, baseline, surroundings).await.map(report)
    }

    /// Like [`super::messages`].
    #[compile_once]
    pub async fn messages(
        &self,
        context: &QueryContext,
        log: LogExpr,
        selected: Period,
        baseline: Option<Period>,
    ) -> Result<Report, QueryError> {
        super::messages(self, context, log, selected, baseline).await.map(report)
    }

    /// Like [`Self::compare`].
    #[compile_once]
    pub async fn changes(
        &self,
        context: &QueryContext,
        query: ChangeQuery,
    ) -> Result<Comparison, QueryError> {
        let surroundings = Surroundings { lookback: query.lookback, ..Surroundings::default() };
        let current =
            super::compare(self, context, query.log, query.selected, query.baseline, surroundings).await?;
        let history: Vec<Period> = history_periods(&current);

        let report: Report = report(current);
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

#[cfg(test)]
mod tests {
    use super::{BUCKETS, Kind, Verdict, report};
    use crate::changes::{Assessment, Report, Row};

    fn row(value: &str, related: Vec<Row>) -> Row {
        let assessment = Assessment {
            title: value.to_owned(),
            verdict: Verdict::Significant,
            is_notable: true,
            is_error: false,
            since: 0,
            also_at: Vec::new(),
            pause: None,
            is_lead: false,
            related,
        };

        Row {
            kind: Kind::Message,
            name: String::new(),
            value: value.to_owned(),
            site: String::new(),
            service: "shop".to_owned(),
            hosts: Vec::new(),
            host_count: 0,
            levels: Vec::new(),
            count: 1,
            baseline_count: 0,
            chart: [0; BUCKETS],
            baseline_chart: [0; BUCKETS],
            first: Some(0),
            last: 0,
            sample: None,
            summary: None,
            query: String::new(),
            terms: String::new(),
            assessment: Some(assessment),
        }
    }

    #[test]
    fn a_related_value_has_its_own_row_in_the_released_report() {
        let group = vec![row("timeout", vec![row("504", Vec::new())]), row("retrying", Vec::new())];
        let released = report(Report { groups: vec![group], ..Report::default() });

        let values = Vec::from_iter(released.groups[0].iter().map(|row| row.value.as_str()));
        assert_eq!(values, ["timeout", "504", "retrying"]);
        assert!(released.groups[0].iter().all(super::Row::is_significant));
    }
}
