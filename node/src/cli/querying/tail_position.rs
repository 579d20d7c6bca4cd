//! Tracks where a live tail resumes after a lost connection, and which lines it has already printed. It does
//! no I/O.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use crate::cli::output::{Line, show};

/// How far before the newest line a tail resumes, to cover lines that arrived late.
const OVERLAP: i64 = 10_000_000_000;
/// The maximum number of lines that are remembered.
const SEEN_MAX: usize = 100_000;

/// The lines that a tail has printed recently.
#[derive(Debug)]
pub(crate) struct Resume {
    /// The earliest time from which the tail may resume.
    floor: i64,
    newest: i64,
    /// How often each line has been printed, by its time and a hash of the rest.
    seen: BTreeMap<(i64, u128), u32>,
    /// The same for the lines that the current connection may repeat.
    again: BTreeMap<(i64, u128), u32>,
    has_begun: bool,
    has_lines: bool,
}

impl Resume {
    /// A tail that begins now.
    pub(crate) fn new(now: i64) -> Self {
        let (seen, again) = Default::default();
        Resume { floor: now, newest: now, seen, again, has_begun: false, has_lines: false }
    }

    /// Records a successful connection.
    pub(crate) fn note_connection(&mut self) {
        self.has_begun = true;
    }

    /// Whether a connection has ever succeeded.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Whether lines have arrived since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_lines)
    }

    /// Records a line, and returns whether it should be printed.
    pub(crate) fn is_new(&mut self, line: &Line) -> bool {
        self.has_lines = true;
        let text = format!("{}{}", show(&line.labels), line.text);
        let key = (line.timestamp, xxh3_128(text.as_bytes()));
        if let Some(left) = self.again.get_mut(&key).filter(|left| **left > 0) {
            *left -= 1;
            return false;
        }
        if self.seen.is_empty() {
            // The user did not request lines older than the first one received.
            self.floor = self.floor.min(line.timestamp);
        }
        self.newest = self.newest.max(line.timestamp);
        *self.seen.entry(key).or_default() += 1;
        while self.seen.len() > SEEN_MAX
            || self.seen.keys().next().is_some_and(|(time, _)| *time < self.newest - OVERLAP)
        {
            let Some(((time, _), _)) = self.seen.pop_first() else { break };
            self.floor = self.floor.max(time.saturating_add(1));
        }
        true
    }

    /// The start time for the next connection.
    pub(crate) fn begin_again(&mut self) -> i64 {
        self.again = self.seen.clone();
        self.floor.max(self.newest - OVERLAP)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{OVERLAP, Resume};
    use crate::cli::output::{LabelMap, Line};

    fn line(timestamp: i64, text: &str) -> Line {
        Line { timestamp, labels: LabelMap::new(), text: text.to_owned() }
    }

    #[test]
    fn nothing_older_than_the_first_line_is_asked_for_again() {
        let mut resume = Resume::new(1000);
        assert_eq!(resume.begin_again(), 1000);
        assert!(resume.is_new(&line(500, "a")) && resume.is_new(&line(501, "b")));
        assert_eq!(resume.begin_again(), 500);
        assert!(!resume.is_new(&line(500, "a")) && resume.is_new(&line(500, "c")));
        let late = 3 * OVERLAP;
        assert!(resume.is_new(&line(late, "d")));
        assert_eq!(resume.begin_again(), late - OVERLAP);
    }

    proptest! {
        /// Connections that break anywhere, and each brings all there is from the time that was asked for.
        #[test]
        fn every_line_is_printed_once(
            times in prop::collection::vec(0..50i64, 1..60),
            cuts in prop::collection::vec(1..60usize, 1..5)
        ) {
            const SECOND: i64 = OVERLAP / 10;
            // Lines arrive in order, apart from a few seconds of jitter.
            let all: Vec<Line> = times.iter().enumerate()
                .map(|(n, jitter)| line((n as i64 * 2 + jitter % 5) * SECOND, &n.to_string())).collect();
            let mut resume = Resume::new(0);
            let mut printed: Vec<String> = Vec::new();
            let (mut start, mut known) = (0, 0);
            for cut in cuts.iter().copied().chain([all.len()]) {
                let (past, live) = (known, cut.min(all.len()).max(known));
                let told = all[..past].iter().filter(|line| line.timestamp >= start).chain(&all[past..live]);
                for line in told {
                    if resume.is_new(line) {
                        printed.push(line.text.clone());
                    }
                }
                known = live;
                start = resume.begin_again();
            }
            let expected: Vec<String> = all.iter().map(|line| line.text.clone()).collect();
            prop_assert_eq!(printed, expected);
        }
    }
}
