//! "What changed": compares the lines of a query in a selected period with those in a baseline.
//!
//! 1. A survey of each period counts all messages and values in limited memory. It only nominates candidates.
//! 2. A second pass counts the candidates in both periods, with the filters of the queries that the result contains. What the
//!    survey has dropped or grouped badly can thus hide a change, but cannot make a count or the word "new" wrong.
//! 3. While anything stands out, the same pass reads periods before the baseline, to recognize periodic jobs and bursts.
//! 4. A new message with few lines is looked up in a much longer period, which the skip indexes make affordable.
//!
//! Only this file, `history` and `subquery` do I/O.

mod candidates;
mod counter;
mod counts;
mod families;
mod history;
mod ranking;
mod report;
mod significance;
pub(crate) mod subquery;
mod survey;
mod tally;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use grapevine_base::planted;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::Lane;
use grapevine_gossip::membership::State;
use grapevine_logql::ast::LogExpr;
use grapevine_macros::compile_once;
use tokio::time::Instant;

use self::candidates::Candidate;
use self::counts::Subject;
pub use self::counts::{Kind, Period};
use self::ranking::Evidence;
pub use self::ranking::Verdict;
pub use self::report::Change;
use self::subquery::{ChangeSubquery, Pass, PassResult, SURVEY_BYTES_MAX};
use crate::formats::older_releases::OlderRelease;
use crate::response::error::QueryError;
use crate::subquery::Subquery;
use crate::{Querier, QueryContext};

const HOUR: i64 = 3_600_000_000_000;
const DAY: i64 = 24 * HOUR;

/// A request for a comparison.
#[derive(Clone, Debug)]
pub struct ChangeQuery {
    pub log: LogExpr,
    pub selected: Period,
    pub baseline: Period,
    /// Those of [`history_periods`] that the query may read.
    pub history: Vec<Period>,
    /// The first of [`lookback_periods`] that the query may read.
    pub lookback: Option<Period>,
}

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The most significant first.
    pub changes: Vec<Change>,
    pub count: u64,
    pub baseline_count: u64,
    /// The periods before the baseline that were read.
    pub history: Vec<Period>,
    /// Whether there were too many messages, label values or changes to consider all.
    pub is_truncated: bool,
    /// If there are any, the counts are lower bounds, and nothing is known to be new or gone.
    pub warnings: Vec<String>,
}

/// The periods that show what is ordinary: the three before the baseline, and the latest ones before it that have the same
/// hourly and daily jobs as the selected period.
pub fn history_periods(selected: Period, baseline: Period) -> Vec<Period> {
    let offset = selected.start.saturating_sub(baseline.start);
    let before = |periods: i64| offset.saturating_add(selected.length().saturating_mul(periods));
    let aligned = |unit: i64| before(1).saturating_add(unit - 1) / unit * unit;

    let offsets = BTreeSet::from([before(1), before(2), before(3), aligned(HOUR), aligned(DAY)]);
    offsets.into_iter().map(|offset| selected.earlier_by(offset)).filter(|period| period.start >= 0).collect()
}

/// The periods in which a new message with few lines may be looked up, the longest first.
pub fn lookback_periods(baseline: Period) -> [Period; 2] {
    [72, 12].map(|periods| {
        let start = baseline.earlier_by(baseline.length().saturating_mul(periods)).start.max(0);
        Period { start, end: baseline.start }
    })
}

impl Querier {
    /// Runs a comparison. All its passes together have one query timeout.
    #[doc(hidden)]
    #[compile_once]
    pub async fn changes(
        &self,
        context: &QueryContext,
        query: ChangeQuery,
    ) -> Result<Comparison, QueryError> {
        let deadline = Instant::now() + context.timeout;
        let mut run = Run { querier: self, context, query, deadline, result: Comparison::default() };

        let candidates = run.survey().await?;
        if run.result.count > 0 {
            run.check_baseline().await?;
        }
        if candidates.iter().any(Candidate::may_have_changed) {
            run.verify(candidates).await?;
        }

        run.name_older_nodes();
        Ok(run.result)
    }
}

/// A running comparison.
struct Run<'a> {
    querier: &'a Querier,
    context: &'a QueryContext,
    query: ChangeQuery,
    deadline: Instant,
    result: Comparison,
}

impl Run<'_> {
    /// The context of the next step, with the remaining time.
    fn context(&self) -> QueryContext {
        QueryContext {
            timeout: self.deadline.saturating_duration_since(Instant::now()),
            ..self.context.clone()
        }
    }

    fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        for warning in warnings {
            if !self.result.warnings.contains(&warning) && !planted::is("hides-comparison-warnings") {
                self.result.warnings.push(warning);
            }
        }
    }

    async fn read(
        &self,
        period: Period,
        subjects: &[Subject],
    ) -> Result<(PassResult, Vec<String>), QueryError> {
        let ChangeQuery { log, baseline, .. } = &self.query;
        let (querier, context) = self.querier.route(&self.context(), [&log.selector[..]])?;

        let survey_bytes = SURVEY_BYTES_MAX.min(querier.env.exec.budget().query_bytes_max() / 32);
        let reads_fields = subjects.is_empty() || subjects.iter().any(Subject::reads_field);
        let subquery = ChangeSubquery {
            log: if reads_fields { counter::with_fields(log) } else { log.clone() },
            pass: Pass { period, subjects: subjects.to_vec(), survey_bytes, baseline_start: baseline.start },
        };

        let result = Box::pin(querier.look_up(&context, subquery.range(), &subquery)).await?;
        Ok((result.found, result.warnings))
    }

    /// Reads the selected period and the baseline.
    async fn read_both(&mut self, subjects: &[Subject]) -> Result<[PassResult; 2], QueryError> {
        let (selected, warnings) = self.read(self.query.selected, subjects).await?;
        self.warn(warnings);

        let (baseline, warnings) = self.read(self.query.baseline, subjects).await?;
        self.warn(warnings);
        Ok([selected, baseline])
    }

    async fn survey(&mut self) -> Result<Vec<Candidate>, QueryError> {
        let mut both = self.read_both(&[]).await?;
        let is_truncated = both.iter().any(|one| one.tables.survey.is_truncated);
        let _working = budget::reserve(both.iter().map(|one| 4 * one.tables.survey.bytes()).sum())?;

        let choose = move || candidates::choose(&both[0].tables.survey.take(), &both[1].tables.survey.take());
        let (candidates, omitted) = self.querier.env.exec.run(Lane::Scan, choose).await;

        self.result.is_truncated = is_truncated || omitted > 0;
        self.result.count = candidates[0].estimate.selected.total();
        self.result.baseline_count = candidates[0].estimate.baseline.total();
        Ok(candidates)
    }

    async fn verify(&mut self, candidates: Vec<Candidate>) -> Result<(), QueryError> {
        let subjects: Vec<Subject> = candidates.iter().map(|candidate| candidate.subject.clone()).collect();
        let [selected, baseline] = self.read_both(&subjects).await?.map(|one| one.tables.tally);

        // Lines may have arrived since the survey.
        self.result.count = selected.counts[0].total();
        self.result.baseline_count = baseline.counts[0].total();

        // The history only refines the verdicts, so it must not make the comparison time out.
        self.deadline -= self.context().timeout / 2;
        let mut evidence = Evidence::new(candidates, selected, baseline);
        match self.add_history(&mut evidence, &subjects).await {
            Ok(()) | Err(QueryError::TimedOut) => {}
            Err(error) => return Err(error),
        }

        self.result.changes = report::changes(&evidence, &self.query.log);
        Ok(())
    }

    /// A node without the subquery is reported as unreachable, which would mislead the operator.
    fn name_older_nodes(&mut self) {
        let Some(cluster) = self.querier.neighbours.get().filter(|_| !self.result.warnings.is_empty()) else {
            return;
        };
        let view = cluster.view();
        let members = view.peers().values().filter(|peer| peer.profile.state != State::Left);
        let older = members
            .filter(|peer| OlderRelease::of_node(&view, &peer.id) == Some(OlderRelease::WithoutFormats));

        self.warn(older.map(|peer| {
            format!("node `{}` runs a release that cannot take part in a comparison; upgrade it", peer.id)
        }));
    }
}
