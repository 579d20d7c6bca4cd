//! Finds the logs that were created and rotated away while no scan could see them.
//!
//! The rotated files of a known log are found by its name. Those of a log that the agent has never seen are told from old
//! archives only by their modification time, so they are searched for only after a gap between scans.

use super::Tracker;
use super::known::AWAY_WAIT;

/// A time without scans, which has just ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    /// The files that were last modified up to this time were seen, or are older than the job.
    start: i64,
    /// The time of the first scan after it.
    end: i64,
}

impl Tracker {
    /// Records a scan. Returns the start of a gap for some time after it, because a file may not be readable at once.
    pub(super) fn start_of_recent_gap(&mut self, now: i64) -> Option<i64> {
        let start: Option<i64> = match self.last_scan.replace(now) {
            Some(last) => Some(last).filter(|last| now - last > AWAY_WAIT),
            None => self.last_activity(now).filter(|_| !injected::is("skips-logs-of-downtime")),
        };

        self.gap = start.map(|start| Gap { start, end: now }).or(self.gap);
        self.gap.filter(|gap| now - gap.end <= AWAY_WAIT).map(|gap| gap.start)
    }

    /// The latest time at which an earlier process is known to have run this job. The time of its last scan is not saved, because
    /// an idle agent writes nothing.
    fn last_activity(&self, now: i64) -> Option<i64> {
        let own = self.files.iter().filter(|file| file.record.job == self.job);
        let modified = own.filter_map(|file| file.record.end).map(|(_, modified)| modified);

        Some(modified.filter(|modified| *modified <= now).fold(self.newest_at_start?, i64::max))
    }
}
