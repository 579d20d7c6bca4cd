//! Decisions about the snapshots of one node: which ones expire, and which ones precede a suspected data loss.
//!
//! All functions take the snapshots in the order of their numbers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::manifest::Snapshot;

/// The interval of nightly runs, with room for daylight saving time.
const NIGHTLY_SECONDS: i64 = 25 * 3600;
/// An interval that is always believed, so that a very short `--keep` works.
const TRUSTED_SECONDS: i64 = 60;

/// The positions of the earlier snapshots that the last one is much smaller than, newest first.
///
/// The number of lines must have fallen by more than half in a single step and not have recovered since, so a gradual
/// decline does not count, and further runs after a loss do not hide it. Lines that rebalancing moved are not lost.
pub(super) fn before_loss(snapshots: &[&Snapshot]) -> Vec<usize> {
    let is_much_smaller = |later: &Snapshot, step: &[&Snapshot]| {
        later.number > step[0].number
            && later.lines.saturating_mul(2) < step[0].lines.saturating_sub(step[1].moved_lines)
    };
    let steps = snapshots.windows(2).enumerate().rev().take_while(|(_, pair)| !pair[1].may_be_smaller);
    let losses =
        steps.filter(|(at, pair)| snapshots[at + 1..].iter().all(|later| is_much_smaller(later, pair)));
    losses.map(|(position, _)| position).collect()
}

/// The positions of the snapshots in the latest [`Snapshot::holds`].
pub(super) fn named_holds(snapshots: &[&Snapshot]) -> Vec<usize> {
    let Some(numbers) = snapshots.iter().rev().find_map(|snapshot| snapshot.holds.as_ref()) else {
        return Vec::new();
    };

    (0..snapshots.len()).filter(|position| numbers.contains(&snapshots[*position].number)).collect()
}

/// The positions of all snapshots with lines that the node has lost.
pub(super) fn with_lost_lines(snapshots: &[&Snapshot]) -> BTreeSet<usize> {
    before_loss(snapshots).into_iter().chain(named_holds(snapshots)).collect()
}

/// The positions of those, and of the latest complete snapshot.
pub(super) fn held(snapshots: &[&Snapshot]) -> BTreeSet<usize> {
    let mut held = with_lost_lines(snapshots);
    held.extend(snapshots.iter().rposition(|snapshot| snapshot.missing.is_empty()));
    held
}

/// The positions of the snapshots that were superseded more than `keep` ago. The latest snapshot, the latest complete one
/// and those before a suspected loss never expire.
pub(super) fn expired(snapshots: &[&Snapshot], keep: Duration) -> Vec<usize> {
    let keep = i64::try_from(keep.as_secs()).unwrap_or(i64::MAX);
    let elapsed = elapsed(snapshots, keep);
    let Some(now) = elapsed.last() else { return Vec::new() };
    let held = held(snapshots);
    let is_expired = |position: &usize| {
        let successor = snapshots.partition_point(|other| other.number <= snapshots[*position].number);
        !held.contains(position) && elapsed.get(successor).is_some_and(|since| now - since > keep)
    };
    (0..snapshots.len()).filter(is_expired).collect()
}

/// The seconds that have passed at each snapshot since the first, as far as their times are plausible.
///
/// An interval counts from the nearest earlier time, so a clock that is reset and corrected adds nothing. It counts for
/// little more than the usual interval, so a clock that jumps ahead cannot expire the history.
fn elapsed(snapshots: &[&Snapshot], keep: i64) -> Vec<i64> {
    let mut times = BTreeSet::new();
    let mut interval = |snapshot: &&Snapshot| {
        let nearest = times.range(..=snapshot.time).next_back().copied();
        times.insert(snapshot.time);
        nearest.map_or(0, |nearest: i64| snapshot.time.saturating_sub(nearest))
    };
    let intervals: Vec<i64> = snapshots.iter().map(&mut interval).collect();
    let mut sorted = intervals.clone();
    sorted.sort_unstable();
    let usual = sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(0);
    let limit = usual.saturating_mul(2).min(keep / 4).max((keep / 2).clamp(TRUSTED_SECONDS, NIGHTLY_SECONDS));
    let mut sum = 0_i64;
    let add = |interval: i64| {
        sum = sum.saturating_add(interval.min(limit));
        sum
    };
    intervals.into_iter().map(add).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::{prop_assert, proptest};

    use super::{Snapshot, before_loss, expired};

    const DAY: i64 = 86_400;
    const MONTH: Duration = Duration::from_secs(30 * 86_400);

    /// Snapshots from their times in days and their lines.
    fn series(runs: impl IntoIterator<Item = (i64, u64)>) -> Vec<Snapshot> {
        let snapshot = |(number, (day, lines)): (u64, (i64, u64))| Snapshot {
            number,
            time: day.saturating_mul(DAY),
            lines,
            ..Snapshot::default()
        };
        (1..).zip(runs).map(snapshot).collect()
    }

    fn expired_at(days: impl IntoIterator<Item = i64>) -> Vec<usize> {
        expired(&Vec::from_iter(&series(days.into_iter().map(|day| (day, 100)))), MONTH)
    }

    #[test]
    fn a_snapshot_expires_when_its_successor_is_older_than_keep() {
        assert_eq!(expired_at(0..=31), [0; 0]);
        assert_eq!(expired_at(0..=33), [0, 1]);
        assert_eq!(expired_at((0..=6).map(|week| 7 * week)), [0]);
    }

    #[test]
    fn a_wrong_clock_expires_nothing() {
        assert_eq!(expired_at((20_000..20_025).chain([20_425])), [0; 0]);
        assert_eq!(expired_at([20_000, 20_001, 20_400, 20_800, 21_200]), [0; 0]);
        let reset_every_other_night = (0..28).map(|day| if day % 2 == 0 { 20_000 + day } else { 0 });
        assert_eq!(expired_at(reset_every_other_night), [0; 0]);
    }

    #[test]
    fn expiry_continues_after_a_run_in_the_future() {
        assert_eq!(expired_at([0, 400].into_iter().chain(2..=33))[..2], [0, 1]);
    }

    #[test]
    fn the_snapshot_before_a_loss_stays_until_the_operator_accepts_the_loss() {
        let mut all = series((0..60).map(|day| (day, if day < 3 { 1000 } else { day as u64 })));
        assert_eq!(before_loss(&Vec::from_iter(&all)), [2]);
        assert_eq!(expired(&Vec::from_iter(&all), MONTH)[..3], [0, 1, 3]);
        all[58].may_be_smaller = true;
        assert_eq!(before_loss(&Vec::from_iter(&all)), [0; 0]);
        assert_eq!(expired(&Vec::from_iter(&all), MONTH)[..3], [0, 1, 2]);
    }

    #[test]
    fn a_gradual_decline_or_a_recovery_is_not_a_loss() {
        for lines in [[1000, 700, 400, 250], [1000, 0, 0, 1000], [1000, 0, 700, 400], [0, 0, 0, 0]] {
            assert_eq!(before_loss(&Vec::from_iter(&series((0..).zip(lines)))), [0; 0], "{lines:?}");
        }
    }

    #[test]
    fn lines_that_moved_to_other_nodes_are_not_a_loss() {
        let mut all = series([(0, 1000), (1, 300), (2, 10)]);
        all[1].moved_lines = 700;
        assert_eq!(before_loss(&Vec::from_iter(&all)), [1]);
    }

    #[test]
    fn the_latest_complete_snapshot_does_not_expire() {
        let mut all = series((0..60).map(|day| (day, 100)));
        all[2..].iter_mut().for_each(|snapshot| snapshot.missing.push("a pack".to_owned()));
        assert_eq!(expired(&Vec::from_iter(&all), MONTH)[..2], [0, 2]);
    }

    proptest! {
        #[test]
        fn the_latest_snapshot_never_expires(runs: Vec<(i64, u64)>, keep: u64) {
            let all = series(runs);
            let expired = expired(&Vec::from_iter(&all), Duration::from_secs(keep));
            prop_assert!(expired.iter().all(|position| position + 1 < all.len()));
        }
    }
}
