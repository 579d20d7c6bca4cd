//! Keeps forward jumps of the clock from repeating notifications. It is given the times and does no I/O.

use std::collections::VecDeque;

use grapevine_base::clock::nanos;
use grapevine_ruler::SECOND;
use tokio::time::Instant;

/// The wall clock has jumped if it gains this much on the monotonic clock between two observations, ns.
const JUMP_MIN: i64 = 2 * SECOND;
const JUMPS_MAX: usize = 16;

/// The recent forward jumps of the wall clock.
#[derive(Debug, Default)]
pub(crate) struct Jumps {
    last: Option<(i64, Instant)>,
    /// The wall clock before and after each jump.
    forward: VecDeque<(i64, i64)>,
}

impl Jumps {
    pub(crate) fn observe(&mut self, wall: i64, now: Instant) {
        let Some((last_wall, last)) = self.last.replace((wall, now)) else { return };
        let expected = last_wall.saturating_add(nanos(now - last));
        if wall.saturating_sub(expected) > JUMP_MIN {
            self.forward.push_back((expected, wall));
        } else if expected.saturating_sub(wall) > JUMP_MIN {
            self.forward.iter_mut().for_each(|(_, after)| *after = wall.min(*after));
            self.forward.retain(|(before, after)| before < after);
        }
        self.forward.drain(..self.forward.len().saturating_sub(JUMPS_MAX));
    }

    /// How much of the time since `wall` the clock has skipped, ns.
    pub(crate) fn since(&self, wall: i64) -> i64 {
        let later = self.forward.iter().filter(|(before, _)| *before >= wall);
        later.fold(0, |sum, (before, after)| sum.saturating_add(after.saturating_sub(*before)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grapevine_ruler::SECOND;
    use tokio::time::Instant;

    use super::Jumps;

    #[test]
    fn a_forward_jump_counts_for_earlier_times_until_it_is_corrected() {
        let (mut jumps, start) = (Jumps::default(), Instant::now());
        let mut observe = |wall: i64, uptime: u64| {
            jumps.observe(wall * SECOND, start + Duration::from_secs(uptime));
            [100, 1111].map(|since| jumps.since(since * SECOND) / SECOND)
        };
        assert_eq!([observe(100, 0), observe(110, 10)], [[0, 0]; 2]);
        assert_eq!(observe(1111, 11), [1000, 0]);
        assert_eq!(observe(111, 12), [0, 0]);
    }
}
