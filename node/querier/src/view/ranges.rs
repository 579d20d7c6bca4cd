//! Operations on lists of inclusive time ranges.

use std::cmp::Reverse;

use crate::subquery::selectors::Bounds;

/// Sorts ranges, joins those that touch, and then closes the shortest gaps until at most `most` ranges are left.
pub(crate) fn join(ranges: &mut Vec<Bounds>, most: usize) {
    ranges.retain(|(first, last)| first <= last);
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let touches = next.0 <= kept.1.saturating_add(1);
        kept.1 = if touches { kept.1.max(next.1) } else { kept.1 };
        touches
    });
    if ranges.len() > most {
        let whole = [(ranges[0].0, ranges[ranges.len() - 1].1)];
        let mut gaps = subtract(&whole, ranges);
        gaps.sort_by_key(|(first, last)| Reverse(last.abs_diff(*first)));
        gaps.truncate(most.saturating_sub(1));
        gaps.sort_unstable();
        *ranges = subtract(&whole, &gaps);
    }
}

/// The parts of `ranges` that are outside `removed`. Both lists must be ascending and disjoint.
pub(crate) fn subtract(ranges: &[Bounds], removed: &[Bounds]) -> Vec<Bounds> {
    let mut rest = Vec::new();
    for &(first, last) in ranges {
        let mut next = Some(first);
        for &(from, to) in removed.iter().filter(|(from, to)| *from <= last && first <= *to) {
            rest.extend(next.filter(|next| *next < from).map(|next| (next, from - 1)));
            next = to.checked_add(1);
        }
        rest.extend(next.filter(|next| *next <= last).map(|next| (next, last)));
    }
    rest
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn has(ranges: &[Bounds], time: i64) -> bool {
        ranges.iter().any(|(first, last)| (*first..=*last).contains(&time))
    }

    #[test]
    fn the_longest_gaps_stay_open() {
        let mut ranges = vec![(50, 50), (1, 1), (3, 4), (53, 60), (i64::MAX, i64::MAX)];
        join(&mut ranges, 3);
        assert_eq!(ranges, [(1, 4), (50, 60), (i64::MAX, i64::MAX)]);
        assert_eq!(subtract(&[(i64::MIN, i64::MAX)], &ranges), [(i64::MIN, 0), (5, 49), (61, i64::MAX - 1)]);
    }

    proptest! {
        #[test]
        fn joining_loses_no_time_and_subtracting_leaves_exactly_the_rest(
            given in vec((0..60_i64, -1..5_i64).prop_map(|(first, length)| (first, first + length)), 0..12),
            most in 1..14_usize,
        ) {
            let mut joined = given.clone();
            join(&mut joined, most);
            prop_assert!(joined.len() <= most);
            let within = [(5, 20), (30, 55)];
            let rest = subtract(&within, &joined);
            for time in 0..70 {
                prop_assert!(has(&joined, time) == has(&given, time) || given.len() > most && has(&joined, time));
                prop_assert_eq!(has(&rest, time), has(&within, time) && !has(&joined, time));
            }
        }
    }
}
