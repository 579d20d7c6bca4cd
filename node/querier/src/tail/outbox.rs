//! The lines of a live tail that wait to be sent. It has neither a clock nor a socket.
//!
//! The tail subscribes before it queries the history, so that no entry falls between the two; an entry that appears in both is
//! sent once. With a delay, entries are held for that long and sent in timestamp order, which orders the entries of senders
//! that are late by less than the delay.

use std::collections::{BTreeSet, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use grapevine_ingest::ingester::subscribers::Dropped;
use grapevine_ingest::ingester::tail::memory::{Charge, Pool};
use xxhash_rust::xxh3::Xxh3Default;

use super::cluster::TailEvent;
use super::filter::line_bytes;
use super::position::Position;
use super::wire::missed;
use crate::response::result::LogLine;

/// How long lines are gathered if the client requests no delay. Pushes that arrive together are then sent in timestamp
/// order, as in Loki, which polls twice a second.
const GATHER_TIME: Duration = Duration::from_millis(200);
/// Gathered lines of this size are sent at once. A small node gathers less.
const GATHERED_BYTES_MAX: usize = 8 << 20;
/// The maximum size of the lines that wait for their delay. Further lines are reported as dropped.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// Identifies a line by its content, to recognize lines that were already sent with the history.
fn line_key(line: &LogLine) -> u128 {
    let mut hasher = Xxh3Default::new();
    (line.timestamp, &line.line, &line.labels).hash(&mut hasher);
    hasher.digest128()
}

/// What is sent next, in this order.
#[derive(Debug, Default)]
pub struct Due {
    /// Oldest first.
    pub lines: Vec<LogLine>,
    pub dropped: Dropped,
    /// All lines before this position have then been sent, or reported as dropped.
    pub position: Option<Position>,
    /// The memory of the lines and their frames.
    charges: Vec<Charge>,
}

/// Delays and sorts the lines of a tail.
#[derive(Debug)]
pub struct Outbox {
    delay: Duration,
    memory: Arc<Pool>,
    /// Lines from the history that may still arrive in a push.
    past: BTreeSet<u128>,
    /// Lines and positions, each with the time at which it is due.
    waiting: VecDeque<(Duration, LogLine, Charge)>,
    positions: VecDeque<(Duration, Position)>,
    waiting_bytes: usize,
    dropped: Dropped,
}

impl Outbox {
    /// The outbox of a tail that has sent this history.
    pub fn new(delay: Duration, memory: Arc<Pool>, history: &[LogLine]) -> Self {
        let (waiting, positions, dropped) = Default::default();
        let past = history.iter().map(line_key).collect();

        Outbox { delay, memory, past, waiting, positions, waiting_bytes: 0, dropped }
    }

    /// Adds the lines that arrived at `now`.
    pub fn add(&mut self, TailEvent { lines, dropped }: TailEvent, now: Duration) {
        self.dropped.merge(dropped);
        let bytes_max: usize = WAITING_BYTES_MAX.min(self.memory.limit() / 2);

        for line in lines {
            if !self.past.is_empty() && self.past.remove(&line_key(&line)) {
                continue;
            }

            // The text is copied for its summary, its frame and the socket.
            let bytes: usize = line_bytes(&line) + 3 * line.line.len();
            let has_room: bool = self.waiting_bytes < bytes_max;
            match has_room.then(|| self.memory.charge(bytes)).flatten() {
                Some(charge) => {
                    self.waiting_bytes += bytes;
                    self.waiting.push_back((now + self.delay, line, charge));
                }
                None => self.dropped.add(|| missed(&line)),
            }
        }
    }

    /// When the next lines are due.
    pub fn next_due(&self) -> Option<Duration> {
        let (due, ..) = self.waiting.front()?;
        let is_full: bool = self.waiting_bytes >= GATHERED_BYTES_MAX.min(self.memory.limit() / 32);

        Some(if self.delay.is_zero() && !is_full { *due + GATHER_TIME } else { *due })
    }

    /// Takes what is due at `now`. `position` is the one after all lines that were added.
    pub fn take_due(&mut self, position: Option<Position>, now: Duration) -> Due {
        let mut due = Due { dropped: std::mem::take(&mut self.dropped), ..Due::default() };

        if self.next_due().is_some_and(|first| first <= now) {
            while let Some((_, line, charge)) = self.waiting.pop_front_if(|(due, ..)| *due <= now) {
                self.waiting_bytes -= charge.bytes();
                due.lines.push(line);
                due.charges.push(charge);
            }
            due.lines.sort_by_key(|line| line.timestamp);
        }

        // A position waits for the last line before it.
        let last: Duration = self.waiting.back().map_or(Duration::ZERO, |(due, ..)| *due);
        if self.waiting.is_empty() || self.positions.back().is_none_or(|(due, _)| *due + GATHER_TIME <= last)
        {
            self.positions.extend(position.map(|position| (last, position)));
        }
        let first: Duration = self.waiting.front().map_or(Duration::MAX, |(due, ..)| *due);
        while let Some((_, position)) = self.positions.pop_front_if(|(due, _)| *due < first) {
            due.position = Some(position);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::{Dropped, Due, LogLine, Outbox, Pool, Position, TailEvent};

    fn lines(entries: &[(i64, &str)]) -> Vec<LogLine> {
        let line = |&(timestamp, text): &(i64, &str)| LogLine {
            timestamp,
            line: text.into(),
            labels: Arc::default(),
        };
        entries.iter().map(line).collect()
    }

    fn add(outbox: &mut Outbox, entries: &[(i64, &str)], second: u64) {
        outbox.add(
            TailEvent { lines: lines(entries), dropped: Dropped::default() },
            Duration::from_secs(second),
        );
    }

    /// The position has the second at which it was taken.
    fn take(outbox: &mut Outbox, second: u32) -> Due {
        let position = Position { began: 0, time: second.into(), cursors: [].into() };
        outbox.take_due(Some(position), Duration::from_secs(second.into()))
    }

    fn texts(due: &Due) -> Vec<&str> {
        due.lines.iter().map(|line| str::from_utf8(&line.line).unwrap()).collect()
    }

    #[test]
    fn a_delay_puts_late_lines_in_order_and_no_position_passes_a_waiting_line() {
        let mut outbox = Outbox::new(Duration::from_secs(5), Pool::new(1 << 20), &[]);
        let check = |outbox: &mut Outbox, second: u32, expected: &[&str], time: Option<i64>| {
            let due = take(outbox, second);
            assert_eq!((&texts(&due)[..], due.position.as_ref().map(|at| at.time)), (expected, time));
        };

        check(&mut outbox, 0, &[], Some(0));
        add(&mut outbox, &[(2, "second")], 1);
        add(&mut outbox, &[(1, "first")], 1);
        check(&mut outbox, 2, &[], None);
        add(&mut outbox, &[(3, "third")], 4);
        check(&mut outbox, 5, &[], None);
        check(&mut outbox, 6, &["first", "second"], Some(2));
        check(&mut outbox, 9, &["third"], Some(9));
        assert_eq!(outbox.next_due(), None);
    }

    #[test]
    fn lines_from_the_history_are_not_sent_again() {
        let mut outbox = Outbox::new(Duration::ZERO, Pool::new(1 << 20), &lines(&[(1, "sent")]));
        add(&mut outbox, &[(1, "sent"), (2, "sent"), (1, "new")], 0);

        assert_eq!(texts(&take(&mut outbox, 1)), ["new", "sent"]);
    }

    #[test]
    fn lines_beyond_the_memory_of_all_tails_are_reported_as_dropped() {
        let memory = Pool::new(100_000);
        let flood = Vec::from_iter((0..2000).map(|timestamp| (timestamp, "x")));
        let mut outboxes = [(); 3].map(|()| Outbox::new(Duration::ZERO, memory.clone(), &[]));
        outboxes.iter_mut().for_each(|outbox| add(outbox, &flood, 0));

        let dues = outboxes.each_mut().map(|outbox| take(outbox, 1));
        for Due { lines, dropped, .. } in &dues {
            assert_eq!((lines.len() + dropped.listed.len()) as u64 + dropped.unlisted, 2000);
        }
        assert_eq!(dues.each_ref().map(|due| due.lines.is_empty()), [false, false, true]);

        drop(dues);
        assert!(memory.charge(100_000).is_some());
    }
}
