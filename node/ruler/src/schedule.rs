//! The evaluation times of a group. They differ between groups, and do not depend on which node evaluates the group.

/// The latest evaluation time of a group up to `now`, if it is after `last`. Missed evaluations are skipped, since
/// alerts should reflect the present.
///
/// If `last` is more than an interval ahead, the clock was set back, and the group is due as well.
///
/// `identity` spreads groups over the interval; `interval` is in ns.
pub fn due(identity: u64, interval: i64, last: i64, now: i64) -> Option<i64> {
    let interval = interval.max(1);
    let offset = (identity % interval.unsigned_abs()) as i64;
    let moment = now.saturating_sub((now.saturating_sub(offset)).rem_euclid(interval));
    (moment > last || last.saturating_sub(now) > interval).then_some(moment)
}

/// The number of evaluations that were skipped between `last` and `at`.
pub fn missed(interval: i64, last: i64, at: i64) -> u64 {
    let steps = at.saturating_sub(last) / interval.max(1);
    if last == 0 || at <= last { 0 } else { steps.saturating_sub(1).unsigned_abs() }
}

#[cfg(test)]
mod tests {
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::{due, missed};

    proptest! {
        #[test]
        fn a_group_is_due_once_per_interval(identity: u64, interval in 1..1_000_000_i64, now in 0..1_i64 << 40) {
            let at = due(identity, interval, i64::MIN, now).unwrap();
            prop_assert!(at <= now && now - at < interval);
            prop_assert_eq!(due(identity, interval, at, now), None);
            prop_assert_eq!(due(identity, interval, at + interval, at), None);
            prop_assert_eq!(due(identity, interval, at + 2 * interval, at), Some(at));
            prop_assert_eq!(due(identity, interval, at, at + interval - 1), None);
            prop_assert_eq!(due(identity, interval, at, at + interval), Some(at + interval));
            prop_assert_eq!(due(identity, interval, at, at + 3 * interval + interval / 2), Some(at + 3 * interval));
        }
    }

    #[test]
    fn skipped_evaluations_are_counted() {
        assert_eq!([missed(10, 0, 100), missed(10, 90, 100), missed(10, 60, 100)], [0, 0, 3]);
    }
}
