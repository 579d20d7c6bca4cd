//! Tracks the days that have missing packs, and chooses which of them to scan next. This state machine does
//! no I/O.

use std::collections::BTreeMap;

use grapevine_storage::index::Day;

/// The number of missing packs of each day.
#[derive(Debug, Default)]
pub(crate) struct RescanSchedule {
    pub(crate) days: BTreeMap<Day, usize>,
    /// The day that was scanned last.
    pub(crate) last: Option<Day>,
    /// A hash of the packs of each day that were last searched for the missing lines, so that they are not read every minute.
    pub(super) compared: BTreeMap<Day, u64>,
}

impl RescanSchedule {
    /// Sets the number of missing packs of a day. Returns the previous number.
    pub(crate) fn set(&mut self, day: Day, packs: usize) -> usize {
        if packs == 0 {
            self.compared.remove(&day);
        }

        match packs {
            0 => self.days.remove(&day),
            _ => self.days.insert(day, packs),
        }
        .unwrap_or_default()
    }

    /// Whether a day had missing packs at its last scan.
    pub(crate) fn has_missing_packs(&self, day: Day) -> bool {
        self.days.contains_key(&day)
    }

    /// All days with missing packs in round-robin order, starting after the day that was scanned last.
    pub(crate) fn round_robin(&self) -> Vec<Day> {
        let is_later = |day: &&Day| self.last.is_none_or(|last| **day > last);
        let (later, earlier): (Vec<&Day>, Vec<&Day>) = self.days.keys().partition(is_later);
        later.into_iter().chain(earlier).copied().collect()
    }

    /// The total number of missing packs.
    pub(crate) fn total(&self) -> i64 {
        self.days.values().sum::<usize>() as i64
    }
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::Day;

    use super::RescanSchedule;

    #[test]
    fn days_with_missing_packs_are_rescanned_round_robin() {
        let mut rescan_days = RescanSchedule::default();
        assert_eq!([7, 3, 5].map(|day| rescan_days.set(Day(day), day as usize)), [0; 3]);
        assert_eq!((rescan_days.round_robin(), rescan_days.total()), ([3, 5, 7].map(Day).to_vec(), 15));
        rescan_days.last = Some(Day(3));
        assert_eq!(rescan_days.round_robin(), [5, 7, 3].map(Day));
        rescan_days.last = Some(Day(6));
        assert_eq!((rescan_days.set(Day(5), 0), rescan_days.set(Day(7), 1)), (5, 7));
        assert_eq!((rescan_days.round_robin(), rescan_days.total()), ([7, 3].map(Day).to_vec(), 4));
    }
}
