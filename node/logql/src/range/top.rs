//! Selects the winners of a `topk` from the counts of a leaf, so that only they become series.

use super::Accumulator;
use super::accumulator::Entry;
use super::cells::Cells;
use crate::ast::VectorOp;
use crate::eval_error::EvalError;
use crate::plan::{MetricPlan, Node};
use crate::series::StepMatrix;

/// Like [`Accumulator::finish`] for the complete result of a plan's leaf, without series that cannot be in the plan's result.
///
/// # Errors
/// As [`Accumulator::finish`].
pub fn finish_for(plan: &MetricPlan, mut sums: Accumulator) -> Result<StepMatrix, EvalError> {
    let is_one_count = sums.counts_lines() && sums.windows.spans().len() == 1;
    let winners = winners_of(plan).filter(|winners| is_one_count && *winners < sums.series.len());

    if let Some(winners) = winners {
        let mut ranked = Vec::from_iter(sums.series.iter().map(lines).zip(0_usize..));
        let labels = |index: usize| &sums.series[index].labels;
        // The evaluation also breaks ties by labels.
        ranked.select_nth_unstable_by(winners, |one, other| {
            other.0.cmp(&one.0).then_with(|| labels(one.1).cmp(labels(other.1)))
        });

        sums.series = ranked[..winners].iter().map(|(_, index)| sums.series[*index].clone()).collect();
    }
    sums.finish()
}

/// The `k` of a plan that is only a `topk` of its leaf.
fn winners_of(plan: &MetricPlan) -> Option<usize> {
    match &plan.root {
        Node::Aggregate { op: VectorOp::TopK | VectorOp::ApproxTopK, parameter, grouping: None, inner }
            if matches!(**inner, Node::Leaf(0)) && plan.leaves[0].absent_labels().is_none() =>
        {
            usize::try_from(*parameter).ok()
        }
        _ => None,
    }
}

fn lines(series: &Entry) -> u64 {
    let Cells::Count(pages) = &series.cells else { panic!("the leaf must count lines") };

    pages.used().fold(0, |sum, (_, count)| sum.saturating_add(count.0))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};
    use proptest::sample::select;

    use super::{Accumulator, MetricPlan, finish_for};
    use crate::ast::Expr;
    use crate::eval_limits::EvalLimits;
    use crate::evaluate::evaluate;
    use crate::parse::parse;
    use crate::plan::PlanOptions;
    use crate::range::Steps;

    /// Checks the result, and returns the number of series that were built. Each line is a user and a timestamp.
    fn check(query: &str, steps: &Steps, lines: &[(u8, i64)]) -> usize {
        let Ok(Expr::Sample(sample)) = parse(query) else { panic!("{query}") };
        let plan = MetricPlan::new(&sample, PlanOptions { discover_levels: false }).unwrap();
        let mut sums = Accumulator::new(&plan.leaves[0], plan.leaves[0].windows(steps), EvalLimits::DEFAULT);
        for (user, timestamp) in lines {
            let series = sums.series([("user", user.to_string().as_str())].into_iter()).unwrap();
            sums.add(series, *timestamp, 1.0).unwrap();
        }

        let few = finish_for(&plan, sums.clone()).unwrap();
        let built = few.series.len();
        let [found, expected] =
            [few, sums.finish().unwrap()].map(|all| evaluate(&plan, vec![all], steps, &EvalLimits::DEFAULT));
        assert_eq!(found, expected, "{query}");
        built
    }

    #[test]
    fn a_top_3_builds_three_series() {
        let lines = Vec::from_iter((0..=200).map(|n| (n % 50, 1)));

        assert_eq!(
            check(r#"topk(3, sum by (user) (count_over_time({a="b"} [1s])))"#, &Steps::instant(5), &lines),
            3
        );
    }

    proptest! {
        #[test]
        fn the_result_is_that_of_all_series(
            outer in select(vec!["topk(1,", "topk(3,", "topk(30,", "bottomk(2,", "topk by (user) (1,", "count("]),
            function in select(vec!["count_over_time", "rate", "bytes_over_time"]),
            steps in 1..3_i64,
            lines in prop::collection::vec((0..12_u8, -1..3_i64), 0..40),
        ) {
            let query = format!(r#"{outer} sum by (user) ({function}({{a="b"}} [1s])))"#);
            let lines = Vec::from_iter(lines.into_iter().map(|(user, second)| (user, second * 1_000_000_000)));

            check(&query, &Steps::range(1_000_000_000, steps * 1_000_000_000, 1_000_000_000).unwrap(), &lines);
        }
    }
}
