//! Calculates from the kernel's numbers how many days a node may evict, and whether it must get below its limit.

use super::volume::{TOLERANCE, Volume};

/// The bytes in use on a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Everything except for the foreign files.
    pub own: i64,
    pub foreign: i64,
}

impl Usage {
    pub fn of(volume: &Volume) -> Self {
        let foreign = volume.foreign_bytes();

        Usage { own: volume.used() - foreign, foreign }
    }

    pub fn total(self) -> i64 {
        self.own + self.foreign
    }
}

/// The state of a disk before an eviction.
#[derive(Debug)]
pub struct EvictionInput {
    pub limit: i64,
    pub usage: Usage,
    /// The usage when the disk was last below the limit.
    pub baseline: Usage,
    /// Whether a push was accepted since then.
    pub has_new_lines: bool,
    /// The bytes of each day before today, oldest first.
    pub days: Vec<i64>,
}

impl EvictionInput {
    /// The largest number of days that a correct node evicts.
    pub fn days_max(&self) -> usize {
        let is_unreachable = self.excess() > self.days.iter().sum::<i64>() + TOLERANCE;
        let is_only_foreign =
            !self.has_new_lines && self.usage.own + self.baseline.foreign < self.limit - TOLERANCE;
        let required = self.excess().min(self.usage.own - self.baseline.own);
        if is_unreachable || is_only_foreign || required < -TOLERANCE {
            return 0;
        }

        let is_enough = |count: &usize| self.days[..*count].iter().sum::<i64>() >= required;
        let fewest = (0..self.days.len()).find(is_enough).unwrap_or(self.days.len());

        // One more day allows for index files and for the rounding to blocks.
        fewest + 1
    }

    /// Whether the logs caused the excess, and the old days make up for it with a day to spare.
    pub fn must_reach_limit(&self) -> bool {
        self.usage.foreign <= self.baseline.foreign && self.excess() < self.days.iter().skip(1).sum()
    }

    fn excess(&self) -> i64 {
        self.usage.total() - self.limit
    }
}
