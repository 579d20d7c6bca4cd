//! Decides which lines of a container's log were read before.
//!
//! The daemon starts at the first line at or after a time and sends everything that follows. Timestamps alone do not
//! identify lines: Podman's have whole seconds, and they fall when the clock is set back. So each line gets a number,
//! which is its timestamp if that is the latest so far, and otherwise the previous number plus one. The position in a
//! log is the latest timestamp and the last number.

/// The position in one log, and the progress of the current request through the lines that were read before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Resume {
    /// The latest timestamp that was read, in nanoseconds.
    latest: u64,
    /// The number of the last line that was read. If it is unknown, all lines at `latest` count as read.
    read: Option<u64>,
    /// The number of the last line of the current request; none before the line at `latest` has arrived.
    seen: Option<u64>,
}

/// A line that was not read before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewLine {
    /// Numbers rise, and are the same when the log is read again.
    pub(super) number: u64,
    /// Its timestamp, plus a few nanoseconds if an earlier line may have the same.
    pub(super) timestamp: i64,
}

impl Resume {
    /// At a stored position.
    pub(super) fn at(latest: i64, number: u64) -> Self {
        let latest = u64::try_from(latest).unwrap_or(0);
        Resume { latest, read: Some(number).filter(|number| *number >= latest), seen: None }
    }

    pub(super) fn latest(&self) -> i64 {
        i64::try_from(self.latest).unwrap_or(i64::MAX)
    }

    /// The number of the last line that was read, or 0.
    pub(super) fn number(&self) -> u64 {
        self.read.unwrap_or(0)
    }

    /// Starts another request at [`Self::latest`].
    pub(super) fn restart(&mut self) {
        self.seen = None;
    }

    /// Takes the timestamp of the next line that the daemon sent.
    pub(super) fn admit(&mut self, timestamp: i64) -> Option<NewLine> {
        let time = u64::try_from(timestamp).unwrap_or(0);
        let is_later = time > self.latest;
        let number = match self.seen {
            _ if is_later => time.max(self.number() + 1),
            Some(seen) => seen + 1,
            None if time == self.latest => time,
            None => return None,
        };
        self.seen = Some(number);
        if !is_later && self.read.map_or(time == self.latest, |read| number <= read) {
            return None;
        }
        (self.latest, self.read) = (self.latest.max(time), Some(number));
        Some(NewLine { number, timestamp: timestamp.saturating_add_unsigned(number - self.latest) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::Resume;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn without_a_number_all_lines_up_to_the_position_are_skipped() {
        let mut resume = Resume::at(20, 0);
        assert_eq!(
            [10, 20, 20, 30, 30].map(|time| resume.admit(time).is_some()),
            [false, false, false, true, true]
        );
    }

    proptest! {
        #[test]
        fn each_line_is_read_once_with_its_own_timestamp_however_the_clock_jumps_and_the_agent_restarts(
            seconds in proptest::collection::vec(1..8_i64, 0..30),
            restarts in proptest::collection::btree_set(0..30_usize, 0..5),
        ) {
            let (mut resume, mut read) = (Resume::at(0, 0), Vec::new());
            for written in restarts.into_iter().chain([30]) {
                resume = Resume::at(resume.latest(), resume.number());
                let since = resume.latest();
                let sent = seconds.iter().take(written).skip_while(|second| **second * SECOND < since);
                read.extend(sent.filter_map(|second| resume.admit(second * SECOND)));
            }
            prop_assert_eq!(read.iter().map(|line| line.timestamp / SECOND).collect::<Vec<_>>(), seconds);
            prop_assert!(read.is_sorted_by(|a, b| a.number < b.number));
            let rising = read.iter().filter(|line| line.timestamp as u64 == line.number);
            let times: Vec<i64> = rising.map(|line| line.timestamp).collect();
            prop_assert_eq!(times.iter().collect::<BTreeSet<_>>().len(), times.len());
        }
    }
}
