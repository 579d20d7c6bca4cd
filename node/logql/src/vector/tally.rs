//! `sum`, `avg`, `min`, `max`, `count`, `stddev`, `stdvar`: one number for all series of a group.

use super::Points;
use crate::ast::VectorOp;

/// The aggregation state of one group at one step.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    count: u32,
    /// The sum, the extreme, or the sum of squared deviations.
    value: f64,
    mean: f64,
}

/// The points of a group.
pub(super) fn combine(op: VectorOp, members: impl Iterator<Item = Points>, steps: u32) -> Points {
    let mut tallies = vec![Tally::default(); steps as usize];
    members.flatten().for_each(|(step, value)| tallies[step as usize].add(op, value));

    let used = tallies.iter().zip(0u32..).filter(|(tally, _)| tally.count > 0);
    used.map(|(tally, step)| (step, tally.result(op))).collect()
}

impl Tally {
    fn add(&mut self, op: VectorOp, value: f64) {
        self.count += 1;
        let first = self.count == 1;
        match op {
            VectorOp::Sum => self.value += value,
            VectorOp::Min if first || value < self.value || self.value.is_nan() => self.value = value,
            VectorOp::Max if first || value > self.value || self.value.is_nan() => self.value = value,
            VectorOp::Avg | VectorOp::Stddev | VectorOp::Stdvar if first => {
                // As in Loki, a single value has zero deviation, even if it is NaN or infinite.
                self.mean = value;
            }
            // An infinite mean cannot be updated incrementally. Only NaN and the opposite infinity change it.
            VectorOp::Avg if self.mean.is_infinite() && !value.is_nan() && value != -self.mean => {}
            VectorOp::Avg | VectorOp::Stddev | VectorOp::Stdvar => {
                let delta = value - self.mean;
                self.mean += delta / f64::from(self.count);
                self.value += delta * (value - self.mean);
            }
            _ => {}
        }
    }

    fn result(&self, op: VectorOp) -> f64 {
        match op {
            VectorOp::Avg => self.mean,
            VectorOp::Count => f64::from(self.count),
            VectorOp::Stdvar => self.value / f64::from(self.count),
            VectorOp::Stddev => (self.value / f64::from(self.count)).sqrt(),
            _ => self.value,
        }
    }
}
