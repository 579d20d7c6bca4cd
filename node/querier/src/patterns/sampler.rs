//! Chooses the lines that a pattern query mines.

/// The approximate number of lines that one query mines. They take about one second on one core.
const LINES_MAX: u64 = 500_000;
/// The number of matching lines of a filtered query that are mined before sampling begins.
const EXACT_LINES: u64 = 100_000;

/// Samples every n-th line with a weight of n.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sampler {
    one_in: u64,
    exact_lines: u64,
}

impl Sampler {
    /// Creates a sampler for this many stored entries. A filter may leave only a few of them, which must all be mined.
    pub(super) fn new(entries: u64, is_filtered: bool) -> Self {
        let exact_lines = if is_filtered { EXACT_LINES } else { 0 };
        Sampler { one_in: entries.div_ceil(LINES_MAX).max(1), exact_lines }
    }

    /// The weight of the matching line with this number, or `None` if it is skipped.
    pub(super) fn weight(&self, number: u64) -> Option<u64> {
        match number.checked_sub(self.exact_lines) {
            Some(number) => number.is_multiple_of(self.one_in).then_some(self.one_in),
            None => Some(1),
        }
    }

    /// The largest weight among this many matching lines.
    pub(super) fn weight_max(&self, lines: u64) -> u64 {
        if lines > self.exact_lines { self.one_in } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::{EXACT_LINES, LINES_MAX, Sampler};

    #[test]
    fn few_matches_among_many_entries_are_counted_exactly() {
        let summary = |is_filtered, lines| {
            let sampler = Sampler::new(100 * LINES_MAX, is_filtered);
            let weights = Vec::from_iter((0..lines).filter_map(|n| sampler.weight(n)));
            (weights.len() as u64, weights.iter().sum::<u64>(), sampler.weight_max(lines))
        };
        assert_eq!(summary(true, 524), (524, 524, 1));
        assert_eq!(summary(true, EXACT_LINES + 500), (EXACT_LINES + 5, EXACT_LINES + 500, 100));
        assert_eq!(summary(false, 500), (5, 500, 100));
    }
}
