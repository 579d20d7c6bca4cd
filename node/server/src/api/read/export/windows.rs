//! Divides an export into *windows*, each of which is one query. It is a state machine that does no I/O.
//!
//! Every window decompresses a block of each stream, so they should be large. The first one is small, and shows how large the
//! next can be for the node's memory, the query timeout and the speed of the client.

use std::time::Duration;

use crate::api::codec::params::{Bounds, Direction};

/// The lines of the first window. A failed window is repeated with as many.
const FIRST_LINES: injected::Limit<usize> = injected::Limit { real: 1000, simulated: 20 };
/// Even a very slow client gets this many lines for each query.
const LINES_MIN: usize = 16;
/// The largest factor between two windows.
const GROWTH_MAX: f64 = if cfg!(test) { 4.0 } else { 256.0 };

/// What one window may cost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// The memory of its lines.
    pub(super) bytes: usize,
    pub(super) reading: Duration,
    pub(super) sending: Duration,
    /// The longest time range of a query, in nanoseconds.
    pub(super) length: i64,
}

/// What became of a window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    /// The part of the export's range that is left.
    pub(super) rest: Option<Bounds>,
    /// The lines that the client has taken.
    pub(super) lines: usize,
    /// The mean memory of a line.
    pub(super) line_bytes: usize,
    pub(super) reading: Duration,
    pub(super) sending: Duration,
}

#[derive(Debug)]
pub(super) struct Windows {
    rest: Option<Bounds>,
    direction: Direction,
    allowance: Allowance,
    /// The lines that the client still wants.
    wanted: usize,
    lines: usize,
    lines_max: usize,
    /// The time range that should have that many lines. A longer one would read lines only to discard them.
    length: i64,
}

impl Windows {
    pub(super) fn new(bounds: Bounds, direction: Direction, wanted: usize, allowance: Allowance) -> Self {
        Windows {
            rest: Some(bounds),
            direction,
            allowance,
            wanted,
            lines: FIRST_LINES.get(),
            lines_max: usize::MAX,
            length: allowance.length,
        }
    }

    /// The part of the export's range that is left.
    pub(super) fn rest(&self) -> Option<Bounds> {
        self.rest
    }

    /// The time range and the maximum number of lines of the next window, or `None` at the end.
    pub(super) fn next(&self) -> Option<(Bounds, usize)> {
        let rest: Bounds = self.rest.filter(|_| self.wanted > 0)?;
        let bounds = match self.direction {
            Direction::Forward => {
                Bounds { end: rest.end.min(rest.start.saturating_add(self.length)), ..rest }
            }
            Direction::Backward => {
                Bounds { start: rest.start.max(rest.end.saturating_sub(self.length)), ..rest }
            }
        };

        // A full window ends before its last timestamp.
        Some((bounds, self.lines.min(self.wanted.saturating_add(LINES_MIN))))
    }

    /// Returns whether a smaller window is worth trying.
    pub(super) fn on_failure(&mut self) -> bool {
        let (failed, first) = (self.lines, FIRST_LINES.get());

        self.lines = failed.min(first);
        self.lines_max = first.max(failed / 4);
        failed > first
    }

    pub(super) fn on_success(&mut self, outcome: Outcome) {
        let length = |rest: Option<Bounds>| rest.map_or(0, |rest| rest.end.abs_diff(rest.start));
        let covered = length(self.rest).saturating_sub(length(outcome.rest)) as f64;
        self.rest = outcome.rest;
        self.wanted = self.wanted.saturating_sub(outcome.lines);

        let factor = |allowed: Duration, used: Duration| allowed.div_duration_f64(used).min(GROWTH_MAX);
        let reading: f64 = factor(self.allowance.reading, outcome.reading);
        let sending: f64 = factor(self.allowance.sending, outcome.sending);
        let lines = outcome.lines.max(1) as f64;

        // Reading fewer lines than the first window saves little time.
        let readable: usize = FIRST_LINES.get().max((lines * reading) as usize);
        let sendable: usize = if sending < GROWTH_MAX { (lines * sending) as usize } else { usize::MAX };
        let fitting: usize = self.allowance.bytes / outcome.line_bytes.max(1);
        self.lines = readable.min(sendable).min(fitting).min(self.lines_max).max(LINES_MIN);

        let growth: f64 = (self.lines as f64 / lines).min(reading.max(2.0));
        self.length = ((covered * growth).ceil() as i64).clamp(1, self.allowance.length);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Allowance, Bounds, Direction, Outcome, Windows};

    const ALLOWANCE: Allowance = Allowance {
        bytes: 1_000_000,
        reading: Duration::from_secs(8),
        sending: Duration::from_secs(2),
        length: 500_000,
    };

    /// The lines of each window, if every nanosecond has one.
    fn sizes(line_bytes: usize, read_a_second: f64, sent_a_second: f64) -> Vec<usize> {
        let mut windows =
            Windows::new(Bounds { start: 0, end: 1_000_000 }, Direction::Forward, 50_000, ALLOWANCE);
        let mut sizes = Vec::new();

        while let Some((bounds, limit)) = windows.next() {
            assert!(bounds.end - bounds.start <= if sizes.is_empty() { ALLOWANCE.length } else { 11_000 });
            let lines = limit.min((bounds.end - bounds.start) as usize);
            let [reading, sending] =
                [read_a_second, sent_a_second].map(|rate| Duration::from_secs_f64(lines as f64 / rate));
            let rest = Some(Bounds { start: bounds.start + lines as i64, end: 1_000_000 });

            windows.on_success(Outcome { rest, lines, line_bytes, reading, sending });
            sizes.push(lines);
        }
        sizes
    }

    #[test]
    fn windows_grow_until_memory_the_query_or_the_client_limits_them() {
        assert_eq!(sizes(100, 1e6, 1e6)[..4], [1000, 4000, 10_000, 10_000]);
        assert_eq!(sizes(50_000, 1e6, 1e6)[..3], [1000, 20, 20]);
        assert_eq!(sizes(100, 250.0, 1e6)[..3], [1000, 2000, 2000]);
        assert_eq!(sizes(100, 10.0, 1e6)[..3], [1000, 1000, 1000]);
        assert_eq!(sizes(100, 1e6, 125.0)[..3], [1000, 250, 250]);
        assert_eq!(sizes(100, 1e6, 1e6).iter().sum::<usize>(), 50_016);
    }

    #[test]
    fn a_large_window_that_fails_is_repeated_once_with_few_lines() {
        let rest = Bounds { start: 0, end: 1_000_000 };
        let mut windows = Windows::new(rest, Direction::Backward, usize::MAX, ALLOWANCE);
        let (reading, sending) = Default::default();
        let outcome = |end| Outcome {
            rest: Some(Bounds { end, ..rest }),
            lines: 1000,
            line_bytes: 1,
            reading,
            sending,
        };

        windows.on_success(outcome(999_000));
        assert_eq!(windows.next(), Some((Bounds { start: 995_000, end: 999_000 }, 4000)));
        assert!(windows.on_failure());
        assert_eq!(windows.next().unwrap().1, 1000);
        assert!(!windows.on_failure());

        windows.on_success(outcome(998_000));
        assert_eq!(windows.next().unwrap().1, 1000);
    }
}
