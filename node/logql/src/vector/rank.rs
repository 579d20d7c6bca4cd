//! `topk`, `bottomk`, `sort`, `sort_desc`: whole series elements chosen or ordered by value.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Points;
use crate::series::{SeriesLabels, StepSeries};

/// Which values come first. NaN comes last either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// A value, the labels of its series, and the position of that in its group.
type Element<'l> = (f64, &'l SeriesLabels, usize);

impl Order {
    /// Ties are broken by label order.
    fn compare(self, a: &Element<'_>, b: &Element<'_>) -> Ordering {
        let numbers =
            a.0.partial_cmp(&b.0)
                .map(|order| if self == Order::Descending { order.reverse() } else { order });

        numbers.unwrap_or_else(|| a.0.is_nan().cmp(&b.0.is_nan())).then_with(|| (a.1, a.2).cmp(&(b.1, b.2)))
    }
}

/// The candidates of one step.
#[derive(Clone, Default)]
struct Best<'l> {
    elements: Vec<Element<'l>>,
    /// The best element that was dropped. No worse one can win.
    bound: Option<Element<'l>>,
}

/// The first `k` elements of a group at each step, as series in the order of their first appearance. It holds at most twice
/// as many.
pub(super) fn best<'l>(
    members: impl Iterator<Item = (&'l SeriesLabels, Points)>,
    order: Order,
    k: usize,
    steps: u32,
) -> Vec<StepSeries> {
    let mut by_step: Vec<Best<'l>> = vec![Best::default(); steps as usize];
    for (member, (labels, points)) in members.enumerate() {
        for (step, value) in points {
            let (element, Best { elements, bound }) = ((value, labels, member), &mut by_step[step as usize]);
            if bound.is_none_or(|bound| order.compare(&element, &bound).is_lt()) {
                elements.push(element);
            }

            if elements.len() > k.saturating_mul(2) {
                *bound = Some(*elements.select_nth_unstable_by(k, |a, b| order.compare(a, b)).1);
                elements.truncate(k);
            }
        }
    }

    let mut chosen: Vec<StepSeries> = Vec::new();
    let mut places: BTreeMap<usize, usize> = BTreeMap::new();
    for (Best { mut elements, .. }, step) in by_step.into_iter().zip(0_u32..) {
        elements.sort_unstable_by(|a, b| order.compare(a, b));

        for (value, labels, member) in elements.into_iter().take(k) {
            let place: usize = *places.entry(member).or_insert_with(|| {
                chosen.push(StepSeries { labels: labels.clone(), points: Vec::new() });
                chosen.len() - 1
            });
            chosen[place].points.push((step, value));
        }
    }
    chosen
}
