//! What a comparison counts, and how the counts of a period are kept.

use bincode::{Decode, Encode};

/// The number of intervals of a period. Their counts show how bursty the lines are.
pub(super) const BUCKETS: usize = 12;

/// A time range in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Period {
    pub start: i64,
    /// Exclusive.
    pub end: i64,
}

impl Period {
    pub fn length(self) -> i64 {
        self.end.saturating_sub(self.start)
    }

    pub fn earlier_by(self, offset: i64) -> Period {
        Period { start: self.start.saturating_sub(offset), end: self.end.saturating_sub(offset) }
    }

    pub(super) fn bucket(self, timestamp: i64) -> usize {
        let position = timestamp.saturating_sub(self.start) as f64 / self.length() as f64;
        ((position * BUCKETS as f64) as usize).min(BUCKETS - 1)
    }
}

/// A property of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Kind {
    Message,
    Label,
    Field,
    /// All lines of the query.
    Total,
}

/// The lines that have one message, or one value of a label or a field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct Subject {
    pub(super) kind: Kind,
    /// The label or the field. It is empty for a message that is the whole line.
    pub(super) name: String,
    /// The value, or the template of a message.
    pub(super) value: String,
}

/// The lines of a subject in one period.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub(super) struct Counts {
    pub(super) buckets: [u64; BUCKETS],
    /// Whether any has the level `error` or a higher one.
    pub(super) has_errors: bool,
}

impl Counts {
    pub(super) fn total(&self) -> u64 {
        self.buckets.into_iter().fold(0, u64::saturating_add)
    }

    /// The number of intervals that have lines.
    pub(super) fn bursts(&self) -> u64 {
        self.buckets.iter().filter(|lines| **lines > 0).count() as u64
    }

    pub(super) fn add(&mut self, other: &Counts) {
        for (own, other) in self.buckets.iter_mut().zip(other.buckets) {
            *own = own.saturating_add(other);
        }
        self.has_errors |= other.has_errors;
    }
}

/// The lines of a subject in both periods.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CountPair {
    pub(super) selected: Counts,
    pub(super) baseline: Counts,
}

impl CountPair {
    pub(super) fn add(&mut self, other: &CountPair) {
        self.selected.add(&other.selected);
        self.baseline.add(&other.baseline);
    }

    /// The numbers of lines in the selected period and in the baseline.
    pub(super) fn totals(&self) -> (f64, f64) {
        (self.selected.total() as f64, self.baseline.total() as f64)
    }

    pub(super) fn is_rise(&self) -> bool {
        self.selected.total() > self.baseline.total()
    }

    /// The factor of the change. It is finite for an empty baseline too.
    pub(super) fn ratio(&self) -> f64 {
        let (selected, baseline) = self.totals();
        (selected + 1.0) / (baseline + 1.0)
    }
}
