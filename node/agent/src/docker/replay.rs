//! Removes the lines that Docker sends twice.
//!
//! After a rotation, Docker 20.10 may send the current file again from its start. Timestamps also fall when the clock is
//! set back, and when standard output and standard error overtake each other. So lines with an old timestamp are held
//! until one of them proves a replay by equaling an earlier line in its nanosecond, stream and text. A file can have
//! millions of lines, so only the last line and regular samples are remembered.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use super::frame::{Line, PIECE_BYTES};

/// The distance between two samples, and therefore the most that has to be held.
const SAMPLE_DISTANCE_BYTES: usize = 256 << 10;
/// What a line counts for in addition to its text.
const LINE_OVERHEAD_BYTES: usize = 1 << 10;
/// Enough for a file of seven million lines of 100 bytes.
const SAMPLES_MAX: usize = 32 << 10;
/// Two lines can have the same timestamp if the clock counts in multiples of this.
const COARSE_UNIT_NANOS: i64 = 100;

/// Filters the response to one request.
#[derive(Debug, Default)]
pub(super) struct ReplayFilter {
    hasher: RandomState,
    samples: VecDeque<u64>,
    bytes_since_sample: usize,
    /// The last line that has passed.
    last: Option<Line>,
    /// The latest timestamp that has passed.
    latest: i64,
    /// Whether different lines have had the same timestamp.
    has_coarse_clock: bool,
    /// Whether a timestamp has had a finer unit than [`COARSE_UNIT_NANOS`]. One line cannot tell, as it may be round by chance.
    has_fine_unit: bool,
    /// Whether a replay is proven, and has not reached the last line.
    is_replaying: bool,
    held: Vec<Line>,
    held_bytes: usize,
}

impl ReplayFilter {
    /// Takes the next line, and appends the lines that are known to be new.
    pub(super) fn add(&mut self, line: Line, new: &mut Vec<Line>) {
        self.has_fine_unit |= line.timestamp % COARSE_UNIT_NANOS != 0;

        // A timestamp in whole seconds, or a missing one, identifies no line.
        if line.timestamp > self.latest
            || line.timestamp % 1_000_000_000 == 0
            || self.may_share_timestamp(&line)
        {
            self.is_replaying = false;
            self.release(new);
            return self.pass(line, new);
        }

        let is_last = self.last.as_ref().is_some_and(|last| repeats(&line, last));
        if is_last || self.is_replaying || self.samples.contains(&self.fingerprint(&line)) {
            self.is_replaying = !is_last;
            self.held.clear();
            self.held_bytes = 0;
            return;
        }

        if self.has_precise_clock() && self.held.contains(&line) {
            return;
        }

        self.held_bytes += weight(&line);
        self.held.push(line);
        if self.held_bytes >= SAMPLE_DISTANCE_BYTES {
            self.release(new);
        }
    }

    /// Whether lines are waiting for [`Self::release`] or for proof of a replay.
    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Appends the lines that are held, as new ones.
    pub(super) fn release(&mut self, new: &mut Vec<Line>) {
        self.held_bytes = 0;
        for line in std::mem::take(&mut self.held) {
            self.pass(line, new);
        }
    }

    /// Whether a line can have the timestamp of the previous one because the clock has not advanced.
    fn may_share_timestamp(&mut self, line: &Line) -> bool {
        let Some(last) = self.last.as_ref().filter(|last| last.timestamp == line.timestamp) else {
            return false;
        };
        if self.is_replaying || self.is_holding() {
            return false;
        }

        self.has_coarse_clock |= !repeats(line, last);
        !self.has_precise_clock()
    }

    /// Whether two lines cannot have the same timestamp.
    fn has_precise_clock(&self) -> bool {
        self.has_fine_unit && !self.has_coarse_clock
    }

    fn pass(&mut self, line: Line, new: &mut Vec<Line>) {
        self.bytes_since_sample += weight(&line);
        if self.bytes_since_sample >= SAMPLE_DISTANCE_BYTES {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(self.fingerprint(&line));
            self.bytes_since_sample = 0;
        }

        self.latest = self.latest.max(line.timestamp);
        self.last = Some(line.clone());
        new.push(line);
    }

    fn fingerprint(&self, line: &Line) -> u64 {
        self.hasher.hash_one((line.timestamp, line.is_error, &line.text))
    }
}

/// Whether a line equals an earlier one. A file can also begin with the last pieces of a long line.
fn repeats(line: &Line, earlier: &Line) -> bool {
    let has_pieces = earlier.text.len() >= PIECE_BYTES;

    (line.timestamp, line.is_error) == (earlier.timestamp, earlier.is_error)
        && (line.text == earlier.text || has_pieces && earlier.text.ends_with(&line.text))
}

fn weight(line: &Line) -> usize {
    line.text.len() + LINE_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert, proptest};

    use super::{Line, ReplayFilter};

    fn line(timestamp: i64, text: &str) -> Line {
        Line { is_error: false, timestamp, text: text.to_owned().into() }
    }

    fn filtered(sent: &[Line]) -> Vec<Line> {
        let mut filter = ReplayFilter::default();
        let mut new: Vec<Line> = Vec::new();

        sent.iter().for_each(|line| filter.add(line.clone(), &mut new));
        filter.release(&mut new);
        new
    }

    #[test]
    fn equal_lines_are_kept_if_the_clock_is_coarse() {
        let whole_microseconds = [line(5000, "same"), line(5000, "same"), line(6000, "same")];
        let ticks = [line(4001, "a"), line(4001, "b"), line(4001, "b"), line(8002, "c"), line(8002, "c")];

        assert_eq!(filtered(&whole_microseconds), whole_microseconds);
        assert_eq!(filtered(&ticks), ticks);
    }

    /// Docker repeats the first line of each file. One in a hundred of those has a timestamp like that of a coarse clock.
    #[test]
    fn a_replay_of_one_line_is_recognized_if_its_timestamp_is_round_by_chance() {
        let written = [line(4001, "a"), line(5000, "b")];

        assert_eq!(filtered(&[&written[..], &written[1..]].concat()), written);
    }

    #[test]
    fn a_late_line_passes_once_if_it_is_replayed_while_it_is_held() {
        let written = [line(11, "a"), line(31, "b"), line(21, "late")];

        for start in 0..written.len() {
            assert_eq!(filtered(&[&written[..], &written[start..]].concat()), written, "{start}");
        }
    }

    #[test]
    fn a_replay_can_begin_in_the_middle_of_a_long_line() {
        let long = line(7, &format!("{}end", "x".repeat(16 << 10)));

        assert_eq!(filtered(&[long.clone(), line(7, "end")]), [long]);
    }

    proptest! {
        /// All lines have the same text, some overtake others, and the clock may be set back before the replays begin.
        #[test]
        fn each_written_line_passes_once(
            before_clock_change in 0..600_i64,
            is_late in vec(proptest::bool::weighted(0.1), 1..1500),
            replays in vec((0..1500_usize, 1..1500_usize), 0..4),
        ) {
            let early = (0..before_clock_change).map(|at| line(1003 + 1000 * at, "same"));
            let time = |(at, is_late): (i64, &bool)| 1000 * at + if *is_late { 1 } else { 2507 };
            let written: Vec<Line> = (0..).zip(&is_late).map(|at| line(time(at), "same")).collect();
            let mut sent: Vec<Line> = early.clone().collect();
            for (at, line) in written.iter().enumerate() {
                sent.push(line.clone());
                // A replay is recognized from a line that has passed, so one must not be held at this point.
                let has_passed = !is_late[at] && at as i64 >= before_clock_change;
                for (_, length) in replays.iter().filter(|(end, _)| *end == at && has_passed) {
                    sent.extend_from_slice(&written[(at + 1).saturating_sub(*length)..=at]);
                }
            }

            prop_assert!(filtered(&sent) == early.chain(written).collect::<Vec<_>>());
        }
    }
}
