//! What a comparison counts, and how the counts of a period are kept.

use std::ops::Range;

use bincode::{Decode, Encode};

use super::buckets::Buckets;

/// The number of intervals of a period. Their counts show when lines occur, and how bursty they are.
pub(super) const BUCKETS: usize = 24;
/// The maximum number of periods in the history, each of which is one interval. With ten minutes each, they exceed a day.
pub(super) const HISTORY_PERIODS_MAX: usize = 156;
/// The levels, in the order of their bits in [`Counts::levels`].
pub(super) const LEVELS: [&str; 7] = ["trace", "debug", "info", "warn", "error", "critical", "fatal"];
pub(super) const WARN_BIT: u8 = 1 << 3;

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

    /// The interval of a timestamp, if the period is divided into so many.
    pub(super) fn bucket(self, timestamp: i64, buckets: usize) -> usize {
        let offset = timestamp.saturating_sub(self.start).max(0) as u128;
        (offset * buckets as u128 / self.length().max(1) as u128).min(buckets as u128 - 1) as usize
    }

    /// The first timestamp of an interval.
    pub(super) fn bucket_start(self, bucket: usize, buckets: usize) -> i64 {
        let offset = (self.length().max(0) as u128 * bucket.min(buckets) as u128).div_ceil(buckets as u128);
        self.start.saturating_add(offset as i64)
    }
}

/// The periods of a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeline {
    pub(super) selected: Period,
    pub(super) baseline: Period,
    /// The number of periods directly before the baseline that were read.
    pub(super) history_periods: usize,
    /// How many of them lie before the first line. They say nothing about what is usual.
    pub(super) empty_periods: usize,
}

impl Timeline {
    pub(super) fn history(self) -> Period {
        let length = self.baseline.length().saturating_mul(self.history_periods as i64);
        Period { start: self.baseline.start.saturating_sub(length), end: self.baseline.start }
    }

    pub(super) fn known_periods(self) -> Range<usize> {
        self.empty_periods..self.history_periods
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

/// Some lines of one period.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Counts {
    pub(super) lines: u64,
    /// The lines with the level `error` or a higher one.
    pub(super) errors: u64,
    /// One bit for each of [`LEVELS`] that occurs.
    pub(super) levels: u8,
    /// The timestamps of the first and the last line, if there are lines.
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) buckets: Buckets,
}

impl Counts {
    pub(super) fn bucket(&self, bucket: usize) -> u32 {
        self.buckets.get(bucket)
    }

    pub(super) fn chart(&self) -> [u32; BUCKETS] {
        let mut chart = [0; BUCKETS];

        self.buckets
            .iter()
            .take_while(|(bucket, _)| *bucket < BUCKETS)
            .for_each(|(bucket, lines)| chart[bucket] = lines);
        chart
    }

    pub(super) fn add(&mut self, other: &Counts) {
        if other.lines == 0 {
            return;
        }

        self.first = if self.lines == 0 { other.first } else { self.first.min(other.first) };
        self.last = if self.lines == 0 { other.last } else { self.last.max(other.last) };
        self.lines = self.lines.saturating_add(other.lines);
        self.errors = self.errors.saturating_add(other.errors);
        self.levels |= other.levels;
        self.buckets.add(&other.buckets);
    }
}

/// The same kind of lines in all periods.
#[derive(Clone, Debug, Default)]
pub(super) struct Series {
    pub(super) selected: Counts,
    pub(super) baseline: Counts,
    pub(super) history: Counts,
}

impl Series {
    pub(super) fn sum<'a>(parts: impl IntoIterator<Item = &'a Series>) -> Series {
        let mut sum = Series::default();
        parts.into_iter().for_each(|part| sum.add(part));
        sum
    }

    pub(super) fn add(&mut self, other: &Series) {
        self.selected.add(&other.selected);
        self.baseline.add(&other.baseline);
        self.history.add(&other.history);
    }

    /// The numbers of lines in the selected period and in the baseline.
    pub(super) fn totals(&self) -> (f64, f64) {
        (self.selected.lines as f64, self.baseline.lines as f64)
    }

    /// Whether the selected period or the baseline has lines.
    pub(super) fn is_present(&self) -> bool {
        self.selected.lines > 0 || self.baseline.lines > 0
    }

    pub(super) fn is_rise(&self) -> bool {
        self.selected.lines > self.baseline.lines
    }

    pub(super) fn is_new(&self) -> bool {
        self.selected.lines > 0 && self.baseline.lines == 0
    }

    pub(super) fn is_gone(&self) -> bool {
        self.selected.lines == 0 && self.baseline.lines > 0
    }

    /// Whether the lines are spread over the baseline.
    pub(super) fn was_steady(&self) -> bool {
        self.baseline.buckets.iter().count() >= BUCKETS / 3
    }

    /// The earlier periods that have lines. The baseline has the highest number.
    pub(super) fn earlier_periods(&self) -> impl Iterator<Item = usize> {
        let history = self.history.buckets.iter().map(|(period, _)| period);
        history.chain((self.baseline.lines > 0).then_some(HISTORY_PERIODS_MAX))
    }

    /// The highest count of an earlier period.
    pub(super) fn peak(&self) -> u64 {
        self.history.buckets.iter().map(|(_, lines)| u64::from(lines)).fold(self.baseline.lines, u64::max)
    }
}
