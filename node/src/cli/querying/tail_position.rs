//! Tracks where a live tail resumes after a lost connection, and which lines it has already printed. It does
//! no I/O.

use std::collections::{BTreeMap, VecDeque};

use xxhash_rust::xxh3::xxh3_128;

use crate::cli::output::Line;

/// How long before a lost connection a tail resumes by timestamps, in nanoseconds.
const OVERLAP: i64 = 60_000_000_000;
/// The maximum number of lines that are remembered. A node repeats only the last ones before a position.
const SEEN_MAX: usize = 100_000;

/// Where a connection starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With the latest lines.
    First,
    /// At a position that the node has sent. A server without positions uses the timestamp.
    Position(String, i64),
    /// At a timestamp, because Loki and release 0.7.0 send no positions.
    Time(i64),
}

/// The position of a tail, and the lines that it has printed recently.
#[derive(Debug)]
pub(crate) struct Resume {
    /// When the tail began, and when it last had a connection.
    began: i64,
    connected: Option<i64>,
    position: Option<String>,
    /// The hashes of the printed lines, oldest first.
    seen: VecDeque<u128>,
    /// How often the current connection may repeat each line.
    again: BTreeMap<u128, u32>,
}

impl Resume {
    /// A tail that begins now.
    pub(crate) fn new(now: i64) -> Self {
        Resume { began: now, connected: None, position: None, seen: VecDeque::new(), again: BTreeMap::new() }
    }

    /// Records that there is a connection now.
    pub(crate) fn note_connection(&mut self, now: i64) {
        self.connected = Some(now);
    }

    /// Whether a connection has ever succeeded.
    pub(crate) fn has_begun(&self) -> bool {
        self.connected.is_some()
    }

    /// Records the position of a frame, or that the server has none.
    pub(crate) fn set_position(&mut self, position: Option<String>) {
        self.position = position;
    }

    /// Records a line, and returns whether it should be printed.
    pub(crate) fn is_new(&mut self, line: &Line) -> bool {
        let key: u128 =
            xxh3_128(format!("{} {}{}", line.timestamp, line.labels.text(), line.text).as_bytes());
        if let Some(left) = self.again.get_mut(&key).filter(|left| **left > 0) {
            *left -= 1;
            return false;
        }

        if self.seen.len() == SEEN_MAX {
            self.seen.pop_front();
        }
        self.seen.push_back(key);
        true
    }

    /// Prepares the next connection.
    pub(crate) fn begin_again(&mut self) -> Start {
        self.again.clear();
        self.seen.iter().for_each(|key| *self.again.entry(*key).or_default() += 1);

        let time: i64 = self.connected.map_or(self.began, |last| self.began.max(last - OVERLAP));
        self.position.clone().map_or(Start::Time(time), |position| Start::Position(position, time))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, prop_assert_eq, proptest};

    use super::{OVERLAP, Resume, Start};
    use crate::cli::output::{LabelMap, Line};

    fn line(timestamp: i64, file: &str) -> Line {
        Line {
            timestamp,
            labels: LabelMap::from([("file".into(), file.into())]).into(),
            text: "same".to_owned(),
        }
    }

    #[test]
    fn without_a_position_the_timestamps_of_lines_do_not_move_the_start() {
        let mut resume = Resume::new(1000);
        resume.note_connection(1001);
        assert!(resume.is_new(&line(9 * OVERLAP, "a")));
        assert_eq!(resume.begin_again(), Start::Time(1000));

        resume.note_connection(3 * OVERLAP);
        assert_eq!(resume.begin_again(), Start::Time(2 * OVERLAP));
    }

    proptest! {
        /// Each connection breaks some lines after the last position that it has sent.
        #[test]
        fn every_line_is_printed_once(
            arrivals in prop::collection::vec((0..200i64, "[a-c]"), 1..60),
            connections in prop::collection::vec((0..20usize, 0..10usize), 0..6)
        ) {
            let mut all: Vec<(i64, String)> = Vec::new();
            for arrival in arrivals {
                all.extend((!all.contains(&arrival)).then_some(arrival));
            }
            let (mut resume, mut printed) = (Resume::new(0), Vec::new());
            resume.set_position(Some("0".to_owned()));

            for (confirmed, further) in connections.into_iter().chain([(all.len(), 0)]) {
                let Start::Position(position, _) = resume.begin_again() else { panic!("it has a position") };
                let start: usize = position.parse().unwrap();

                let sent = all.iter().skip(start).take(confirmed + further);
                printed.extend(sent.filter(|(timestamp, file)| resume.is_new(&line(*timestamp, file))).cloned());
                resume.set_position(Some((start + confirmed).to_string()));
            }
            prop_assert_eq!(printed, all);
        }
    }
}
