//! Estimates when the first unread byte of a file was written, for the lag in health reports.
//!
//! Scans see the file grow, which dates the new bytes. Those that were there before the first scan are dated by the
//! timestamp in the last line that was read, or else by their place between the file's creation and its modification.

use std::collections::VecDeque;

use grapevine_logql::formats::Event;
use grapevine_pipeline::timestamp::{LineClock, Timestamp};
use jiff::tz::TimeZone;

use super::disk::Stat;

/// Sizes are recorded at intervals of the backlog's age divided by this. A higher value is more exact and keeps more.
const RESOLUTION: i64 = 16;
/// The beginning of a line that is searched for a timestamp.
const LINE_BYTES_MAX: usize = 512;

/// The history of a file's unread bytes. Times are in nanoseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    is_scanned: bool,
    /// The file at its first scan, while some of those bytes are unread.
    initial: Option<Stat>,
    /// The last line that was read of those bytes, and the last timestamp that such a line had.
    line: Option<Vec<u8>>,
    line_time: Option<i64>,
    /// Later sizes that the reader has not reached, and when they were seen.
    sizes: VecDeque<(u64, i64)>,
}

impl Waiting {
    pub(super) fn handle_read(&mut self, line: &[u8]) {
        if self.initial.is_some() {
            self.line = Some(line[..line.len().min(LINE_BYTES_MAX)].to_vec());
        }
    }

    pub(super) fn handle_caught_up(&mut self) {
        *self = Waiting { is_scanned: true, ..Waiting::default() };
    }

    /// Takes a scan that found unread bytes, and returns when the one at `offset` was written.
    pub(super) fn handle_scan(&mut self, stat: Stat, offset: u64, now: i64) -> i64 {
        if !std::mem::replace(&mut self.is_scanned, true) {
            self.initial = Some(stat);
        }
        self.initial.take_if(|initial| initial.size <= offset);

        self.sizes.retain(|(size, _)| *size > offset);
        let oldest = self.sizes.front().map_or(now, |(_, seen)| *seen);
        if self
            .sizes
            .back()
            .is_none_or(|(size, seen)| stat.size > *size && now - seen >= (now - oldest) / RESOLUTION)
        {
            self.sizes.push_back((stat.size, now));
        }

        self.initial.map_or(oldest, |initial| self.estimate(initial, offset).min(oldest))
    }

    fn estimate(&mut self, Stat { id, size, modified, .. }: Stat, offset: u64) -> i64 {
        if let Some(line) = self.line.take()
            && let Timestamp::Usable(time) = LineClock::new(modified, TimeZone::system())
                .for_agent(None)
                .timestamp(&line, &Event::default())
        {
            self.line_time = Some(time);
        }

        let span = if (1..modified).contains(&id.born) { modified - id.born } else { 0 };
        let unread_share = 1.0 - offset as f64 / size as f64;
        self.line_time.unwrap_or(modified - (span as f64 * unread_share) as i64).min(modified)
    }
}

#[cfg(test)]
mod tests {
    use super::Waiting;
    use crate::files::disk::{FileId, Stat};

    #[test]
    fn bytes_are_dated_by_the_times_of_the_file_and_then_by_its_growth() {
        let stat = |size| Stat {
            id: FileId { born: 100, ..FileId::default() },
            size,
            modified: 500,
            ..Stat::default()
        };
        let mut waiting = Waiting::default();
        assert_eq!(waiting.handle_scan(stat(1000), 250, 1000), 200);

        for now in 1001..20_000 {
            waiting.handle_scan(stat(now as u64), 250, now);
        }
        assert!(waiting.sizes.len() < 200);
        assert!((5000..5300).contains(&waiting.handle_scan(stat(20_000), 5000, 20_000)));
    }
}
