//! The result of the second pass: the exact counts of some subjects, and of the lines that each two of them share.

use bincode::{Decode, Encode};

use super::counts::Counts;

/// The counts of one period, in the order of the subjects.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Tally {
    pub(super) counts: Vec<Counts>,
    /// The timestamp of each subject's first line, or `i64::MAX`.
    pub(super) first: Vec<i64>,
    /// A square matrix, row by row.
    shared: Vec<u64>,
}

impl Tally {
    pub(super) fn new(subjects: usize) -> Self {
        Tally {
            counts: vec![Counts::default(); subjects],
            first: vec![i64::MAX; subjects],
            shared: vec![0; subjects * subjects],
        }
    }

    /// Counts a line for the subjects with these positions.
    pub(super) fn add_line(&mut self, subjects: &[usize], timestamp: i64, bucket: usize) {
        for &one in subjects {
            self.counts[one].buckets[bucket] += 1;
            self.first[one] = self.first[one].min(timestamp);
            subjects.iter().for_each(|other| self.shared[one * self.counts.len() + other] += 1);
        }
    }

    /// The number of lines that belong to both subjects.
    pub(super) fn shared(&self, one: usize, other: usize) -> u64 {
        self.shared[one * self.counts.len() + other]
    }

    pub(super) fn merge(&mut self, other: &Tally) {
        self.counts.iter_mut().zip(&other.counts).for_each(|(own, other)| own.add(other));
        self.first.iter_mut().zip(&other.first).for_each(|(own, other)| *own = *other.min(own));
        self.shared.iter_mut().zip(&other.shared).for_each(|(own, other)| *own = own.saturating_add(*other));
    }
}
