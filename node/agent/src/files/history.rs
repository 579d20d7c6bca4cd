//! Knows which part of a file is history: the lines that it had before its log was collected.
//!
//! A server's rejection of such a line as too old is no sign of a wrong clock. The end of the history is saved until the
//! position has passed it.

use std::collections::{BTreeMap, BTreeSet};

use super::Tracker;
use super::known::{Known, SECOND};
use super::positions::Progress;
use super::survey::Found;

/// The prefix of the origins in [`Progress::numbers`].
const PREFIX: &str = "history:";
/// A file that was last written so long ago is history whenever it appears. With a lower value, so would be the files that a
/// device with a wrong clock has begun while the agent was stopped.
const IDLE_MIN: i64 = 7 * 86_400 * SECOND;

fn key(origin: &str) -> String {
    format!("{PREFIX}{origin}")
}

impl Tracker {
    /// The offset at which the history of a new file ends.
    pub(super) fn history_end(&self, found: &Found<'_>, file: &Known, now: i64) -> u64 {
        let is_older_than_target = found.target.looked.is_none()
            && self.newest_at_start.is_none_or(|newest| (1..newest).contains(&found.stat.id.born));
        let is_history = found.since.is_none()
            && (is_older_than_target || now.saturating_sub(found.stat.modified) >= IDLE_MIN);

        match is_history {
            true if file.is_compressed() => u64::MAX,
            true => found.stat.size,
            false => 0,
        }
    }

    /// How many bytes at the beginning of the last chunk are history.
    pub(crate) fn last_history_bytes(&self) -> u64 {
        self.turn.checked_sub(1).and_then(|at| self.files.get(at)).map_or(0, |file| file.history_left)
    }

    /// The entries for [`Progress::numbers`].
    pub(crate) fn history(&self) -> impl Iterator<Item = (String, u64)> {
        let files = self.files.iter().filter(|file| file.history_end > file.record.position.offset);

        files.map(|file| (key(&file.record.origin), file.history_end))
    }

    pub(crate) fn restore_history(&mut self, numbers: &BTreeMap<String, u64>) {
        for file in &mut self.files {
            file.history_end = numbers.get(&key(&file.record.origin)).copied().unwrap_or(0);
        }
    }
}

/// Removes the entries of files that are gone, or whose history is delivered.
pub(crate) fn forget_finished(progress: &mut Progress) {
    let unfinished = progress.files.iter().filter(|record| record.end.is_none());
    let needed: BTreeSet<String> = unfinished
        .map(|record| (key(&record.origin), record.position.offset))
        .filter(|(key, offset)| progress.numbers.get(key).is_some_and(|end| offset < end))
        .map(|(key, _)| key)
        .collect();

    progress.numbers.retain(|key, _| !key.starts_with(PREFIX) || needed.contains(key));
}
