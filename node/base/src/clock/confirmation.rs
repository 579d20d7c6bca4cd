//! Decides how far the wall clock can be believed. It is given the time and does no I/O.
//!
//! The *confirmed time* advances with uptime. The difference between the wall clock and the confirmed time is the *gap*;
//! it comes from downtime or from a jump of the clock, and the node cannot tell which. A gap is accepted once the clock
//! has stayed that way for a while: the larger the gap, the more a mistake would delete, and the longer the wait.

use serde::{Deserialize, Serialize};

/// A gap is accepted after an uptime of its size divided by this, unless the configured delay is shorter.
const GAP_PER_WAIT: i64 = 10;
/// A gap of at most a minute is accepted without asking other nodes, and clocks this close always agree.
pub const NEGLIGIBLE: i64 = 60_000_000_000;

/// The times of another node, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub struct PeerTime {
    /// Its wall clock.
    pub wall: i64,
    /// Its confirmed time, if it has one.
    pub confirmed: Option<i64>,
}

/// What the other nodes of the cluster report. The default stands for a single node.
#[derive(Clone, Debug, Default)]
pub struct Witnesses {
    /// The number of other nodes, including those that are down.
    pub others: usize,
    /// The responses of those that were asked and responded.
    pub times: Vec<PeerTime>,
}

/// The confirmed time and the gap that is waiting to be accepted. All values are nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    confirmed: i64,
    /// Uptime since the confirmed time was first set.
    age: i64,
    /// The gap at the last observation.
    gap: i64,
    /// Uptime for which the gap has been steady.
    steady_for: i64,
}

impl Confirmation {
    /// Starts from a time for which there is evidence.
    pub(crate) fn starting_at(confirmed: i64) -> Self {
        Confirmation { confirmed, age: 0, gap: 0, steady_for: 0 }
    }

    /// The confirmed time. It is ahead of the wall clock if that was set back.
    pub fn confirmed(&self) -> i64 {
        self.confirmed
    }

    /// The state after `uptime` more nanoseconds.
    pub(crate) fn after(self, uptime: i64) -> Self {
        Confirmation {
            confirmed: self.confirmed.saturating_add(uptime),
            age: self.age.saturating_add(uptime),
            steady_for: self.steady_for.saturating_add(uptime),
            ..self
        }
    }

    /// How far the wall clock is ahead of the confirmed time; negative if it is behind.
    pub fn gap(&self, wall: i64) -> i64 {
        wall.saturating_sub(self.confirmed)
    }

    /// Whether the times of other nodes can change the outcome of [`Self::observe`].
    pub fn needs_witnesses(&self, wall: i64) -> bool {
        self.gap(wall) > NEGLIGIBLE
    }

    /// The uptime that is left until the last observed gap can be accepted.
    pub fn wait_left(&self, delay_max: i64) -> i64 {
        (self.gap.saturating_abs() / GAP_PER_WAIT).min(delay_max).saturating_sub(self.steady_for).max(0)
    }

    /// Accepts the wall clock.
    pub fn accept(&mut self, wall: i64) {
        (self.confirmed, self.gap, self.steady_for) = (wall, 0, 0);
    }

    /// Compares the wall clock with the confirmed time, and accepts as much of the gap as is confirmed.
    pub fn observe(&mut self, wall: i64, witnesses: &Witnesses, delay_max: i64) {
        // A time has been reached if both this node's clock and another node's confirmed time have passed it.
        let vouched = witnesses.times.iter().filter_map(|peer| peer.confirmed).max();
        self.confirmed = self.confirmed.max(vouched.map_or(i64::MIN, |vouched| vouched.min(wall)));

        let gap = self.gap(wall);
        // Nightly downtime adds a little to a large gap, which must not restart the wait. Another jump does.
        let has_grown = gap.saturating_abs() - self.gap.saturating_abs() > tolerance(self.gap);
        if has_grown || gap.signum() != self.gap.signum() && gap.saturating_abs() > NEGLIGIBLE {
            self.steady_for = 0;
        }
        self.gap = gap;

        let has_waited = self.wait_left(delay_max) == 0;
        let is_accepted = if gap < 0 {
            // Moving back deletes nothing. A young confirmed time may itself stem from a wrong clock.
            has_waited || self.age < delay_max
        } else {
            has_waited && (gap <= NEGLIGIBLE || majority_agrees(wall, tolerance(gap), witnesses))
        };
        if is_accepted {
            self.accept(wall);
        }
    }
}

fn tolerance(gap: i64) -> i64 {
    (gap.saturating_abs() / GAP_PER_WAIT).max(NEGLIGIBLE)
}

/// Whether more than half of all nodes, this one included, have about this wall time.
fn majority_agrees(wall: i64, tolerance: i64, witnesses: &Witnesses) -> bool {
    let agrees = |peer: &&PeerTime| peer.wall.saturating_sub(wall).saturating_abs() <= tolerance;
    2 * (1 + witnesses.times.iter().filter(agrees).count()) > 1 + witnesses.others
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert, proptest};

    use super::{Confirmation, PeerTime, Witnesses};

    const HOUR: i64 = 3_600_000_000_000;
    const DAY: i64 = 24 * HOUR;
    const START: i64 = 20_000 * DAY;
    const DELAY: i64 = 72 * HOUR;

    /// A node that has run for a long time.
    fn old() -> Confirmation {
        Confirmation::starting_at(START - 100 * DAY).after(100 * DAY)
    }

    /// Runs for some hours, starting with the wall clock at `wall`, and returns the gap.
    fn run(state: &mut Confirmation, wall: i64, hours: i64, witnesses: impl Fn(i64) -> Witnesses) -> i64 {
        state.observe(wall, &witnesses(wall), DELAY);
        for hour in 1..=hours {
            *state = state.after(HOUR);
            state.observe(wall + hour * HOUR, &witnesses(wall + hour * HOUR), DELAY);
        }
        state.gap(wall + hours * HOUR)
    }

    fn alone(_: i64) -> Witnesses {
        Witnesses::default()
    }

    #[test]
    fn a_gap_is_accepted_after_a_tenth_of_its_size_or_the_delay() {
        for (gap, hours) in [(20 * HOUR, 2), (5 * DAY, 12), (730 * DAY, 72)] {
            assert_eq!(run(&mut old(), START + gap, hours - 1, alone), gap);
            assert_eq!(run(&mut old(), START + gap, hours, alone), 0);
        }
    }

    #[test]
    fn a_clock_jump_that_is_corrected_in_time_is_never_accepted() {
        let mut state = old();
        run(&mut state, START + 400 * DAY, 71, alone);
        assert_eq!(run(&mut state, START + 71 * HOUR, 0, alone), 0);
        assert_eq!(run(&mut state, START + 400 * DAY + 71 * HOUR, 71, alone), 400 * DAY);
    }

    #[test]
    fn nightly_downtime_does_not_restart_the_wait_but_another_jump_does() {
        let mut state = old();
        let gaps: Vec<i64> =
            (0..8).map(|day| run(&mut state, START + (730 + day) * DAY, 10, alone)).collect();
        assert!(gaps[6] > 730 * DAY && gaps[7] == 0, "{gaps:?}");

        let mut state = old();
        run(&mut state, START + 730 * DAY, 71, alone);
        assert!(run(&mut state, START + 3650 * DAY, 71, alone) > 3000 * DAY);
    }

    #[test]
    fn a_node_whose_clock_the_cluster_does_not_share_never_accepts_it() {
        let right = |wall| PeerTime { wall: wall - 400 * DAY, confirmed: Some(wall - 400 * DAY) };
        let outvoted = |wall| Witnesses { others: 2, times: vec![right(wall); 2] };
        let cut_off = |_| Witnesses { others: 2, times: Vec::new() };
        assert_eq!(run(&mut old(), START + 400 * DAY, 1000, outvoted), 400 * DAY);
        assert_eq!(run(&mut old(), START + 400 * DAY, 1000, cut_off), 400 * DAY);
    }

    #[test]
    fn a_jump_of_all_clocks_waits_for_the_delay() {
        let same = |wall| PeerTime { wall, confirmed: Some(wall - 400 * DAY) };
        let all = |wall| Witnesses { others: 2, times: vec![same(wall)] };
        assert_eq!(run(&mut old(), START + 400 * DAY, 71, all), 400 * DAY);
        assert_eq!(run(&mut old(), START + 400 * DAY, 72, all), 0);
    }

    #[test]
    fn a_node_that_stayed_up_confirms_the_downtime_of_another_at_once() {
        let up = |wall| Witnesses { others: 2, times: vec![PeerTime { wall, confirmed: Some(wall) }] };
        assert_eq!(run(&mut old(), START + 90 * DAY, 0, up), 0);
    }

    #[test]
    fn a_boot_in_1970_is_bridged_by_uptime_and_a_wrong_first_boot_is_forgotten() {
        let mut state = old();
        run(&mut state, 0, 5, alone);
        assert_eq!(state.confirmed(), START + 5 * HOUR);

        let mut state = Confirmation::starting_at(START + 3650 * DAY);
        assert_eq!(run(&mut state, START, 0, alone), 0);
        assert_eq!(run(&mut state, START + 3650 * DAY, 1, alone), 3650 * DAY);
    }

    proptest! {
        #[test]
        fn no_times_cause_a_panic_and_a_peer_cannot_confirm_more_than_the_own_clock_shows(
            start: i64, uptime in 0..i64::MAX, wall: i64, peer: i64, confirmed in any::<Option<i64>>()
        ) {
            let mut state = Confirmation::starting_at(start).after(uptime);
            let before = state.confirmed();
            state.observe(wall, &Witnesses { others: 1, times: vec![PeerTime { wall: peer, confirmed }] }, DELAY);
            prop_assert!(state.confirmed() <= before.max(wall));
        }
    }
}
