//! Decides how many bytes eviction must free on a disk above `disk.retention_percent`. This state machine does no I/O.
//!
//! - It frees no more than the logs have grown since the disk was last below the limit.
//! - It rounds that up to a whole day only if the disk then is below the limit.
//! - It frees nothing unless the old days are large enough to bring the disk below the limit.
//! - It frees nothing while the space of the last evicted day has not come back.

use serde::{Deserialize, Serialize};

use crate::packs::room::percent_of;

/// The state of the disk that holds the packs, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Measurement {
    pub(super) percent: u8,
    pub(super) total: u64,
    /// Without the files that only wait for their deletion.
    pub(super) used: u64,
    /// The packs in this node's index.
    pub(super) packs: u64,
    /// The WAL, if it is on that disk.
    pub(super) wal: u64,
    /// The day that would be evicted next, or 0 if this node knows only a part of it.
    pub(super) next_day: u64,
}

impl Measurement {
    pub(super) fn excess(&self) -> u64 {
        self.used.saturating_sub(percent_of(self.total, self.percent))
    }
}

/// Why a disk stays above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    SpaceNotReturned,
    TooFewOldLogs,
    OtherFiles,
}

/// What eviction remembers. A restart keeps it, so that a file which appears meanwhile costs no day either.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Planner {
    percent: u8,
    /// The bytes of packs when the disk was last below that limit.
    packs_below_limit: Option<u64>,
    /// The most that all other files can take once the last evicted day has given its space back.
    others_max: Option<u64>,
}

impl Planner {
    /// The bytes to free. `evictable` is the size of the days before today, and `wal_below_limit` is the size of the WAL when the
    /// disk was last below the limit.
    pub(super) fn plan(
        &mut self,
        disk: Measurement,
        evictable: u64,
        wal_below_limit: u64,
    ) -> Result<u64, Obstacle> {
        // A new limit is the operator's order, whatever fills the disk.
        if self.percent != disk.percent {
            *self = Planner { percent: disk.percent, ..Planner::default() };
        }

        let excess = disk.excess();
        if excess == 0 {
            self.packs_below_limit = Some(disk.packs);
            self.others_max = None;
            return Ok(0);
        }

        if self.others_max.is_some_and(|most| disk.used.saturating_sub(disk.packs) > most) {
            return Err(Obstacle::SpaceNotReturned);
        }
        self.others_max = None;

        if evictable < excess {
            return Err(Obstacle::TooFewOldLogs);
        }

        let Some(before) = self.packs_below_limit else { return Ok(excess) };
        match (disk.packs + disk.wal).saturating_sub(before + wal_below_limit) {
            // The index grows too. The next flush settles so small an excess.
            0 if excess < percent_of(disk.total, 1_u8) => Ok(0),
            0 => Err(Obstacle::OtherFiles),
            growth if growth < disk.next_day && disk.next_day < excess => Err(Obstacle::OtherFiles),
            growth => Ok(growth.min(excess)),
        }
    }

    /// Records that a day with `indexed` bytes was evicted, and that files of `deleted` bytes were deleted for it.
    pub(super) fn on_evicted(&mut self, before: Measurement, indexed: u64, deleted: u64) {
        assert!(indexed <= before.packs, "the day was among the measured packs");

        // Half is enough, because other files grow meanwhile.
        let used_max = before.used.saturating_sub(deleted / 2);
        self.others_max = Some(used_max.saturating_sub(before.packs - indexed)).filter(|_| deleted > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::{Measurement, Obstacle, Planner};

    fn disk(others: u64, packs: u64) -> Measurement {
        Measurement { percent: 80, total: 1000, used: others + packs, packs, wal: 0, next_day: 40 }
    }

    /// A planner that has seen 400 bytes of other files and 390 of packs.
    fn below_limit() -> Planner {
        let mut planner = Planner::default();
        assert_eq!(planner.plan(disk(400, 390), 350, 0), Ok(0));
        planner
    }

    #[test]
    fn only_the_growth_of_the_logs_is_evicted() {
        for (others, packs, expected) in [
            (400, 420, Ok(20)),
            (500, 390, Err(Obstacle::OtherFiles)),
            (500, 395, Err(Obstacle::OtherFiles)),
            (500, 435, Ok(45)),
            (430, 395, Ok(5)),
            (415, 390, Ok(0)),
            (400, 751, Err(Obstacle::TooFewOldLogs)),
        ] {
            assert_eq!(below_limit().plan(disk(others, packs), 350, 0), expected, "{others} {packs}");
        }

        assert_eq!(below_limit().plan(Measurement { wal: 50, ..disk(440, 390) }, 350, 10), Ok(30));
    }

    #[test]
    fn a_lower_limit_is_reached_whatever_fills_the_disk() {
        assert_eq!(below_limit().plan(Measurement { percent: 60, ..disk(400, 390) }, 350, 0), Ok(190));
    }

    #[test]
    fn eviction_waits_until_the_space_of_a_day_has_come_back() {
        let mut planner = below_limit();
        planner.on_evicted(disk(400, 500), 40, 40);

        assert_eq!(planner.plan(disk(440, 460), 310, 0), Err(Obstacle::SpaceNotReturned));
        assert_eq!(planner.plan(disk(440, 490), 310, 0), Err(Obstacle::SpaceNotReturned));
        assert_eq!(planner.plan(disk(405, 490), 310, 0), Ok(95));
    }
}
