//! Finds the entries that journald has deleted before they were read, from their sequence numbers.
//!
//! The files of one directory share a counter, but the numbers also jump without a loss: at a flush or a restart of journald,
//! and after a write that did not fit into its file. journald deletes only whole files, so a gap counts only before the first
//! entry of a system file, and only as far as neither the users' files nor skipped entries fill it.

use std::collections::BTreeMap;

use super::file::Place;

/// Follows the numbers of the entries that are read.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The entry after which reading began.
    cursor: Option<Place>,
    /// Whether any file has the cursor's sequence.
    has_found_cursor: bool,
    /// By directory.
    counters: BTreeMap<String, Counter>,
    found: Vec<Gap>,
}

#[derive(Debug)]
struct Counter {
    /// The last entry of a system file, or else the cursor.
    anchor: Place,
    /// The number of entries of users since then.
    user_entries: u64,
    /// The sequence number of the last entry of any file.
    last: u64,
}

/// Two entries with more numbers between them than entries were read.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) directory: String,
    pub(super) after: Place,
    pub(super) before: Place,
    read: u64,
}

impl Gap {
    /// The number of deleted entries, if the files have `remaining` ones between the two.
    pub(super) fn lost(&self, remaining: u64) -> u64 {
        self.before
            .number
            .saturating_sub(self.after.number)
            .saturating_sub(1)
            .saturating_sub(self.read.max(remaining))
    }
}

impl Counter {
    fn at(anchor: Place) -> Counter {
        Counter { anchor, user_entries: 0, last: anchor.number }
    }

    /// Whether entries may be missing before the first one of a system file.
    fn jumps_to(&self, first: &Place, is_at_cursor: bool) -> bool {
        let is_same_boot = first.boot == self.anchor.boot;
        // Before systemd 254, a user's file has a sequence ID of its own.
        let is_same_counter = first.numbered_by == self.anchor.numbered_by || is_at_cursor && is_same_boot;
        let is_flushed = is_same_boot && first.monotonic < self.anchor.monotonic;
        // The write that fills a file can use up one number.
        let is_rotation = !is_at_cursor && first.number.saturating_sub(self.last) <= 2;

        is_same_counter && !is_flushed && !is_rotation
    }
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

impl Gaps {
    pub(super) fn new(cursor: Option<Place>) -> Gaps {
        Gaps { cursor, ..Gaps::default() }
    }

    pub(super) fn handle_file(&mut self, path: &str, numbered_by: [u8; 16]) {
        if let Some(cursor) = self.cursor.filter(|cursor| cursor.numbered_by == numbered_by) {
            self.has_found_cursor = true;
            self.counters.entry(split(path).0.to_owned()).or_insert(Counter::at(cursor));
        }
    }

    pub(super) fn handle_entry(&mut self, path: &str, place: Place, is_first_of_file: bool) {
        let (directory, name) = split(path);
        let is_of_user = name.starts_with("user-");

        match self.counters.get_mut(directory) {
            None if is_of_user => {}
            None => drop(self.counters.insert(directory.to_owned(), Counter::at(place))),
            Some(counter) if is_of_user => {
                counter.user_entries += 1;
                counter.last = place.number;
            }
            Some(counter) => {
                if is_first_of_file && counter.jumps_to(&place, Some(counter.anchor) == self.cursor) {
                    let directory = directory.to_owned();
                    let gap =
                        Gap { directory, after: counter.anchor, before: place, read: counter.user_entries };
                    self.found.extend((gap.lost(0) > 0).then_some(gap));
                }
                *counter = Counter::at(place);
            }
        }
    }

    /// Whether the journal that had the cursor has no files left.
    pub(super) fn is_cursor_gone(&self) -> bool {
        self.cursor.is_some() && !self.has_found_cursor
    }

    pub(super) fn take(&mut self) -> Vec<Gap> {
        std::mem::take(&mut self.found)
    }
}
