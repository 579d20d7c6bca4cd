//! The checker: every acknowledged line is returned once and in order, and no other line is invented.
//!
//! A push without a response may or may not be stored, now or later, so its lines are optional.
//!
//! Lines with equal timestamps must keep their arrival order within a push and, if [`Ties`] says so, across
//! pushes to the same node. Pushes to different nodes have no order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use crate::invariant::Invariant;
use crate::scenario::format::Ties;
use crate::workload::{Entry, Workload};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// Acknowledged lines are missing from a complete result.
    Lost {
        /// The stream number.
        stream: u64,
        /// The sequence numbers, in ascending order.
        sequences: Vec<u64>,
    },
    /// A line was returned more than once.
    Doubled {
        /// The stream number.
        stream: u64,
        /// The sequence number of the line.
        sequence: u64,
    },
    /// A line was returned that was never pushed.
    Invented {
        /// The stream number.
        stream: u64,
        /// The text of the line.
        line: String,
    },
    /// A count is outside the possible range.
    Miscounted {
        /// The stream number.
        stream: u64,
        /// The count in the response.
        counted: u64,
        /// The number of lines acknowledged before the query.
        least: u64,
        /// The number of lines sent before the response.
        most: u64,
    },
    /// Two lines were returned in the wrong order.
    Disordered {
        /// The stream number.
        stream: u64,
        /// The line that was returned first.
        first: u64,
        /// The line that should have been returned first.
        second: u64,
    },
}

impl Violation {
    pub(crate) fn invariant(&self) -> Invariant {
        match self {
            Violation::Lost { .. } => Invariant::Completeness,
            Violation::Miscounted { counted, least, .. } if counted < least => Invariant::Completeness,
            Violation::Doubled { .. } | Violation::Miscounted { .. } => Invariant::NoDuplicates,
            Violation::Invented { .. } => Invariant::NoInventedLines,
            Violation::Disordered { .. } => Invariant::Order,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::Lost { stream, sequences } => {
                let (first, count) = (sequences.first().copied().unwrap_or_default(), sequences.len());
                write!(f, "stream {stream}: {count} acknowledged lines are lost, the first is {first}")
            }
            Violation::Doubled { stream, sequence } => {
                write!(f, "stream {stream}: line {sequence} was returned twice")
            }
            Violation::Invented { stream, line } => {
                write!(
                    f,
                    "stream {stream}: `{}` was returned but never pushed",
                    line.chars().take(80).collect::<String>()
                )
            }
            Violation::Miscounted { stream, counted, least, most } => {
                write!(f, "stream {stream}: counted {counted} lines, expected {least} to {most}")
            }
            Violation::Disordered { stream, first, second } => {
                write!(f, "stream {stream}: line {first} was returned before line {second}")
            }
        }
    }
}

/// The record of all pushes and of which ones were acknowledged.
#[derive(Debug)]
pub struct Ledger {
    workload: Workload,
    ties: Ties,
    streams: BTreeMap<u64, Stream>,
}

#[derive(Debug, Default)]
struct Stream {
    /// Keyed by the first sequence number of each push.
    pushes: BTreeMap<u64, Push>,
    next: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Push {
    acknowledged: bool,
    sent: Sent,
    /// How many times the push was sent.
    times: usize,
}

/// Where a push was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sent {
    #[default]
    Nowhere,
    To(usize),
    /// Sent to several nodes in turn, so it has no defined position in any node's arrival order.
    ToSeveral,
}

impl Stream {
    fn push_of(&self, sequence: u64) -> Option<(u64, Push)> {
        self.pushes.range(..=sequence).next_back().map(|(first, push)| (*first, *push))
    }

    /// The sequence numbers of acknowledged lines, in ascending order.
    fn acknowledged(&self) -> impl Iterator<Item = u64> + '_ {
        let ends = self.pushes.keys().skip(1).copied().chain([self.next]);
        let pushes = self.pushes.iter().zip(ends).filter(|((_, push), _)| push.acknowledged);
        pushes.flat_map(|((first, _), end)| *first..end)
    }
}

impl Ledger {
    /// Creates an empty ledger.
    pub fn new(workload: Workload, ties: Ties) -> Self {
        Ledger { workload, ties, streams: BTreeMap::new() }
    }

    /// Begins a push of a stream's next `lines` lines, and returns their sequence numbers.
    pub fn offer(&mut self, stream: u64, lines: u64) -> Range<u64> {
        let state = self.streams.entry(stream).or_default();
        let sequences = state.next..state.next + lines;
        state.pushes.insert(sequences.start, Push::default());
        state.next = sequences.end;
        sequences
    }

    /// Records that the push starting at sequence number `first` is sent to a node.
    pub fn send(&mut self, stream: u64, first: u64, node: usize) {
        let push = self.streams.entry(stream).or_default().pushes.entry(first).or_default();
        push.times += 1;
        push.sent = match push.sent {
            Sent::Nowhere => Sent::To(node),
            sent if sent == Sent::To(node) => sent,
            _ => Sent::ToSeveral,
        };
    }

    /// How many times a line was sent, which is the maximum number of times that it may be stored.
    pub(crate) fn times_sent(&self, line: &str) -> usize {
        let place = Workload::place_of(line);
        let push = place.and_then(|(stream, sequence)| self.streams.get(&stream)?.push_of(sequence));
        push.map_or(0, |(_, push)| push.times)
    }

    /// Records that the push starting at sequence number `first` was acknowledged.
    pub fn acknowledge(&mut self, stream: u64, first: u64) {
        self.streams.entry(stream).or_default().pushes.entry(first).or_default().acknowledged = true;
    }

    /// All streams that have lines.
    pub fn streams(&self) -> Vec<u64> {
        self.streams.keys().copied().collect()
    }

    /// How many lines of a stream were sent or are about to be.
    pub(crate) fn offered(&self, stream: u64) -> u64 {
        self.streams.get(&stream).map_or(0, |state| state.next)
    }

    /// How many lines were acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.streams.values().map(|state| state.acknowledged().count() as u64).sum()
    }

    /// The sequence numbers of a stream that any query issued from now on must return.
    pub fn owed(&self, stream: u64) -> BTreeSet<u64> {
        self.streams.get(&stream).map_or_else(BTreeSet::new, |state| state.acknowledged().collect())
    }

    /// Like `owed`, but limited to a time range.
    pub(crate) fn owed_within(&self, stream: u64, time: &Range<i64>) -> BTreeSet<u64> {
        let is_within = |sequence: &u64| time.contains(&self.workload.timestamp(stream, *sequence));
        self.owed(stream).into_iter().filter(is_within).collect()
    }

    /// Checks the line count of a whole stream. `least` is the number of lines acknowledged before the query.
    pub(crate) fn verify_count(&self, stream: u64, least: u64, counted: u64) -> Option<Violation> {
        let most = self.offered(stream);
        let wrong = counted < least || counted > most;
        wrong.then_some(Violation::Miscounted { stream, counted, least, most })
    }

    /// Checks a query result for a stream, oldest line first, against the lines acknowledged before the query.
    pub fn verify(&self, stream: u64, owed: &BTreeSet<u64>, answer: &[Entry]) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut seen: Vec<(u64, i64)> = Vec::with_capacity(answer.len());
        for entry in answer {
            match self.place(stream, entry) {
                Some(sequence) => seen.push((sequence, entry.timestamp)),
                None => violations.push(Violation::Invented { stream, line: entry.line.clone() }),
            }
        }
        for pair in seen.windows(2) {
            if self.is_disordered(stream, pair[0], pair[1]) {
                violations.push(Violation::Disordered { stream, first: pair[0].0, second: pair[1].0 });
            }
        }
        let mut found = BTreeSet::new();
        for (sequence, _) in seen {
            if !found.insert(sequence) {
                violations.push(Violation::Doubled { stream, sequence });
            }
        }
        let lost: Vec<u64> = owed.difference(&found).copied().collect();
        if !lost.is_empty() {
            violations.push(Violation::Lost { stream, sequences: lost });
        }
        violations
    }

    /// Returns the sequence number of an entry if it matches an offered entry exactly.
    fn place(&self, stream: u64, entry: &Entry) -> Option<u64> {
        let (named, sequence) = Workload::place_of(&entry.line)?;
        let offered = self.streams.get(&stream).is_some_and(|state| sequence < state.next);
        (named == stream && offered && self.workload.entry(stream, sequence) == *entry).then_some(sequence)
    }

    /// Lines must be ordered by timestamp. Ties must be in arrival order, if that is known and the scenario requires
    /// it.
    fn is_disordered(&self, stream: u64, (first, at): (u64, i64), (second, then): (u64, i64)) -> bool {
        if at != then {
            return at > then;
        }
        let Some(state) = self.streams.get(&stream) else { return false };
        match (state.push_of(first), state.push_of(second)) {
            (Some((of_first, earlier)), Some((of_second, later))) => {
                let across = self.ties == Ties::AcrossPushes && later.acknowledged;
                let alike = later.sent == earlier.sent && later.sent != Sent::ToSeveral;
                second < first && (of_first == of_second || across && alike)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, Violation};
    use crate::scenario::format::Ties;
    use crate::workload::{Entry, Workload};

    const WORKLOAD: Workload = Workload { seed: 1 };

    /// Nine lines, the first six acknowledged in two pushes.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::new(WORKLOAD, Ties::AcrossPushes);
        for acknowledged in [true, true, false] {
            let push = ledger.offer(0, 3);
            ledger.send(0, push.start, 0);
            if acknowledged {
                ledger.acknowledge(0, push.start);
            }
        }
        ledger
    }

    fn entries(sequences: &[u64]) -> Vec<Entry> {
        sequences.iter().map(|n| WORKLOAD.entry(0, *n)).collect()
    }

    fn check(answer: &[Entry], expected: &[Violation]) {
        let ledger = ledger();
        assert_eq!(ledger.verify(0, &ledger.owed(0), answer), expected);
    }

    #[test]
    fn acknowledged_lines_suffice_and_unanswered_ones_may_come_too() {
        check(&entries(&[0, 1, 2, 3, 4, 5]), &[]);
        check(&entries(&[0, 1, 2, 3, 4, 5, 7]), &[]);
    }

    #[test]
    fn lost_doubled_and_disordered_lines_are_told() {
        let lost = Violation::Lost { stream: 0, sequences: vec![1, 5] };
        check(&entries(&[0, 2, 3, 4]), &[lost]);
        check(&entries(&[0, 1, 2, 3, 3, 4, 5]), &[Violation::Doubled { stream: 0, sequence: 3 }]);
        // First two lines of one push with equal timestamps, then two lines with different timestamps.
        let tie = Violation::Disordered { stream: 0, first: 1, second: 0 };
        check(&entries(&[1, 0, 2, 3, 4, 5]), &[tie]);
        let time = Violation::Disordered { stream: 0, first: 3, second: 2 };
        check(&entries(&[0, 1, 3, 2, 4, 5]), &[time]);
    }

    #[test]
    fn ties_of_pushes_to_one_node_have_an_order_and_others_none() {
        // The first three lines share a timestamp, and are split here across two pushes.
        let answer = |homes: [&[usize]; 2], ties| {
            let mut ledger = Ledger::new(WORKLOAD, ties);
            for (push, homes) in [ledger.offer(0, 2), ledger.offer(0, 1)].into_iter().zip(homes) {
                homes.iter().for_each(|home| ledger.send(0, push.start, *home));
                ledger.acknowledge(0, push.start);
            }
            ledger.verify(0, &ledger.owed(0), &entries(&[2, 0, 1]))
        };
        let disordered = [Violation::Disordered { stream: 0, first: 2, second: 0 }];
        assert_eq!(answer([&[1], &[1]], Ties::AcrossPushes), disordered);
        assert_eq!(answer([&[1], &[2]], Ties::AcrossPushes), []);
        assert_eq!(answer([&[1, 2], &[2, 1]], Ties::AcrossPushes), []);
        assert_eq!(answer([&[1], &[1]], Ties::WithinPushes), []);
    }

    #[test]
    fn a_line_was_sent_as_often_as_its_push() {
        let mut ledger = ledger();
        ledger.send(0, 3, 1);
        let times = |sequence| ledger.times_sent(&WORKLOAD.entry(0, sequence).line);
        assert_eq!([2, 3, 5, 6, 9].map(times), [1, 2, 2, 1, 1]);
        assert_eq!(ledger.times_sent("nobody wrote this"), 0);
    }

    #[test]
    fn counts_lie_between_what_was_acknowledged_and_what_was_sent() {
        let ledger = ledger();
        let wrong = |counted| ledger.verify_count(0, 6, counted).is_some();
        assert_eq!([5, 6, 8, 9, 10].map(wrong), [true, false, false, false, true]);
    }

    #[test]
    fn lines_that_are_wrong_in_any_part_are_invented() {
        let right = WORKLOAD.entry(0, 3);
        let line = format!("{}x", right.line);
        let wrong = [
            Entry { line, ..right.clone() },
            Entry { timestamp: right.timestamp + 1, ..right },
            WORKLOAD.entry(0, 9),
            WORKLOAD.entry(1, 0),
            Entry { timestamp: 0, line: "?".into() },
        ];
        let ledger = ledger();
        for entry in wrong {
            let violations = ledger.verify(0, &Default::default(), std::slice::from_ref(&entry));
            assert_eq!(violations, [Violation::Invented { stream: 0, line: entry.line }]);
        }
    }
}
