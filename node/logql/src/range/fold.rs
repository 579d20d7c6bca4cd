//! Applies the vector aggregation directly above a leaf to the leaf's cells, so that only its results become series.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Accumulator;
use super::accumulator::Entry;
use crate::ast::{Grouping, VectorOp};
use crate::eval_error::EvalError;
use crate::plan::{MetricPlan, Node};
use crate::series::{POINT_BYTES, StepMatrix, StepSeries};
use crate::vector;

/// A `topk` with more winners is evaluated on whole series, because it keeps a large part of them anyway.
const WINNERS_MAX: u64 = 1000;
/// More series are added up in the order of a hash of their labels, because comparing those would be most of the work.
const SORTED_BY_LABELS_MAX: usize = 10_000;
/// The memory of a series while it is put into its group, apart from the text of the group's labels.
const MEMBER_BYTES: usize = 48;
/// The memory of a candidate of a `topk`, including spare capacity.
const CANDIDATE_BYTES: usize = 48;

/// Like [`Accumulator::finish`] for the complete result of a plan's leaf. The result is an input for [`after_leaves`].
///
/// # Errors
/// As [`Accumulator::finish`].
pub fn finish_for(plan: &MetricPlan, leaf: usize, sums: Accumulator) -> Result<StepMatrix, EvalError> {
    match folded(plan, leaf) {
        Some(Node::Aggregate { op, parameter, grouping, .. }) => {
            fold(sums, (*op, *parameter), grouping.as_ref())
        }
        _ => sums.finish(),
    }
}

/// The plan that remains to be evaluated on the results of [`finish_for`].
pub fn after_leaves(plan: &MetricPlan) -> MetricPlan {
    fn remove_folded(node: &mut Node, plan: &MetricPlan) {
        match node {
            // A ranking stays, because it only orders its winners again.
            Node::Aggregate { op, inner, .. } => match **inner {
                Node::Leaf(leaf) if !is_ranking(*op) && folded(plan, leaf).is_some() => {
                    *node = Node::Leaf(leaf)
                }
                _ => remove_folded(inner, plan),
            },
            Node::LabelReplace { inner, .. } | Node::Scalar { vector: inner, .. } => {
                remove_folded(inner, plan)
            }
            Node::Binary { lhs, rhs, .. } => {
                [lhs, rhs].into_iter().for_each(|side| remove_folded(side, plan))
            }
            Node::Leaf(_) | Node::Literal(_) | Node::Vector(_) => {}
        }
    }

    let mut rest: MetricPlan = plan.clone();
    remove_folded(&mut rest.root, plan);
    rest
}

fn is_ranking(op: VectorOp) -> bool {
    matches!(op, VectorOp::TopK | VectorOp::ApproxTopK | VectorOp::BottomK)
}

/// The aggregation that is folded into a leaf. No other node may need that leaf's series.
fn folded(plan: &MetricPlan, leaf: usize) -> Option<&Node> {
    let mut users: Vec<&Node> = Vec::new();
    let mut open: Vec<&Node> = vec![&plan.root];
    while let Some(node) = open.pop() {
        users.extend(node.inner().filter(|inner| **inner == Node::Leaf(leaf)).map(|_| node));
        open.extend(node.inner());
    }

    let [user @ Node::Aggregate { op, parameter, .. }] = users[..] else { return None };
    let drops_series: bool = !matches!(op, VectorOp::Sort | VectorOp::SortDesc) && *parameter <= WINNERS_MAX;
    (drops_series && plan.leaves[leaf].absent_labels().is_none()).then_some(user)
}

fn fold(
    mut sums: Accumulator,
    aggregation: (VectorOp, u64),
    grouping: Option<&Grouping>,
) -> Result<StepMatrix, EvalError> {
    sums.check_failure()?;
    let Accumulator { kind, windows, series, memory, limits, .. } = &mut sums;
    let (op, steps) = (aggregation.0, windows.spans().len());

    let keys: usize =
        series.iter().filter(|_| grouping.is_some()).map(|entry| entry.labels.joined_bytes()).sum();
    let candidates: usize = series.len().min(2 * aggregation.1 as usize + 1);
    memory.grow(keys + series.len() * MEMBER_BYTES + candidates * steps * CANDIDATE_BYTES)?;

    // The series stay in place, because freeing them in another order takes much longer.
    let mut members = Vec::from_iter(series.iter_mut().map(|Entry { labels, cells, .. }| (&*labels, cells)));

    // The last digits of a sum must not depend on where the series came from.
    match members.len() {
        _ if op == VectorOp::Count || is_ranking(op) => {}
        ..=SORTED_BY_LABELS_MAX => members.sort_unstable_by_key(|(labels, _)| *labels),
        _ => members.sort_by_cached_key(|(labels, _)| {
            let texts = labels.iter().flat_map(<[&str; 2]>::from);
            texts.fold(0, |hash: u64, text| xxh3_64_with_seed(text.as_bytes(), hash))
        }),
    }

    let mut matrix = StepMatrix::default();
    let mut points: usize = 0;
    for (labels, members) in vector::group(grouping, members) {
        let members = members.into_iter().map(|(labels, cells)| (labels, cells.points(*kind, windows)));

        for series in vector::of_group(aggregation, labels, members, steps as u32) {
            memory.grow(series.points.capacity() * POINT_BYTES + 2 * size_of::<StepSeries>())?;
            points += series.points.len();
            matrix.series.push(series);
        }
        if points > limits.points_max {
            return Err(EvalError::TooManyPoints { limit: limits.points_max });
        }
    }
    Ok(matrix)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};
    use proptest::sample::select;

    use super::{Accumulator, MetricPlan, after_leaves, finish_for};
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

        let few = finish_for(&plan, 0, sums.clone()).unwrap();
        let built = few.series.len();
        let [found, expected] = [(after_leaves(&plan), few), (plan, sums.finish().unwrap())]
            .map(|(plan, all)| evaluate(&plan, vec![all], steps, &EvalLimits::DEFAULT));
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

    #[test]
    fn an_outer_aggregation_builds_only_its_own_series_unless_another_node_needs_the_inner_ones() {
        let lines = Vec::from_iter((0..=200).map(|n| (n % 50, 1)));
        let steps = Steps::range(1, 3, 1).unwrap();

        for (query, built) in [
            ("count(X)", 1),
            ("avg(X) * 2", 1),
            ("sum(bottomk(2, X))", 2),
            ("sort(X)", 50),
            ("X / on () group_left max(X)", 50),
            ("count(X) + avg(X)", 50),
        ] {
            let query = query.replace('X', r#"sum by (user) (count_over_time({a="b"} [1s]))"#);
            assert_eq!(check(&query, &steps, &lines), built, "{query}");
        }
    }

    #[test]
    fn a_sum_of_very_many_series_does_not_depend_on_their_order() {
        let Ok(Expr::Sample(sample)) = parse(r#"sum(max_over_time({a="b"} | unwrap n [1s]) by (user))"#)
        else {
            panic!()
        };
        let plan = MetricPlan::new(&sample, PlanOptions { discover_levels: false }).unwrap();
        let sum = |users: &mut dyn Iterator<Item = u32>| {
            let windows = plan.leaves[0].windows(&Steps::instant(5));
            let mut sums = Accumulator::new(&plan.leaves[0], windows, EvalLimits::DEFAULT);
            for user in users {
                let series = sums.series([("user", user.to_string().as_str())].into_iter()).unwrap();
                sums.add(series, 1, 1.0 / f64::from(user)).unwrap();
            }
            finish_for(&plan, 0, sums).unwrap()
        };

        assert_eq!(sum(&mut (1..12_000)), sum(&mut (1..12_000).rev()));
    }

    proptest! {
        #[test]
        fn the_result_is_that_of_all_series(
            outer in select(vec!["topk(1,", "topk(3,", "topk(30,", "bottomk(2,", "topk by (user) (1,", "count(",
                "sum(", "min(", "max without (user) (", "stdvar by (user) (", "avg by (user) ("]),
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
