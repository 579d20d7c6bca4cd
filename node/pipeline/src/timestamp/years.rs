//! Counts the years that a file covers if its timestamps have no year.
//!
//! Each date is first placed in the twelve months before the file's modification time. In a longer file, these times jump
//! back by most of a year at each anniversary.

use super::timeline::DAY_NS;

/// Smaller steps between two lines are ordinary disorder.
const JUMP_MIN_NS: u64 = 7 * DAY_NS.unsigned_abs();
const HALF_YEAR_NS: i64 = 180 * DAY_NS;

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    anniversaries: u8,
    is_unordered: bool,
}

#[derive(Clone, Copy, Debug)]
struct Jump {
    from: i64,
    to: i64,
    count_before: Count,
}

#[derive(Debug, Default)]
pub(super) struct Years {
    previous: Option<i64>,
    count: Count,
    jump: Option<Jump>,
}

impl Years {
    /// Takes the time of the next line, and returns the number of anniversaries before it.
    pub(super) fn add(&mut self, time: i64) -> u8 {
        let previous = self.previous.replace(time).unwrap_or(time);
        if previous.abs_diff(time) < JUMP_MIN_NS {
            return self.count.anniversaries;
        }

        let is_near = |one: i64, other: i64| one.abs_diff(other) < DAY_NS.unsigned_abs();
        match self.jump.take() {
            // A clock was wrong for a while, as it is after a boot.
            Some(jump) if is_near(jump.to, previous) && is_near(jump.from, time) => {
                self.count = jump.count_before
            }
            _ => {
                self.jump = Some(Jump { from: previous, to: time, count_before: self.count });
                if previous - time > HALF_YEAR_NS {
                    self.count.anniversaries = self.count.anniversaries.saturating_add(1);
                } else if time < previous {
                    self.count.is_unordered = true;
                }
            }
        }
        self.count.anniversaries
    }

    /// The number of anniversaries so far, or `None` before the first date. Unordered lines prove none.
    pub(super) fn total(&self) -> Option<u8> {
        self.previous.map(|_| if self.count.is_unordered { 0 } else { self.count.anniversaries })
    }
}
