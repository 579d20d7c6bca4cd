//! All files of a journal, read as one log while journald creates, rotates and deletes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use super::file::{JournalEntry, JournalFile, Place, Record};
use super::gaps::{Gap, Gaps};
use super::losses::{DAMAGED_FILE, ERASED, GAP, NO_JOURNAL, TOO_OLD, UNREADABLE};
use crate::files::disk::{Disk, FileId, Stat, is_unresponsive};
use crate::files::losses::{BUFFER_FULL, of_error, report_lost};
use crate::metrics::Metrics;

/// The persistent and the volatile journal of a host.
const SYSTEM: [&str; 2] = ["/var/log/journal", "/run/log/journal"];
/// Number of entries that are remembered, to recognize them in a file that appears later.
const RECENT_MAX: usize = 8192;

#[derive(Debug)]
enum State {
    Reading(Box<Reading>),
    /// Read to its end.
    Done,
    /// Its header was unusable when it had this size and time. journald may still have been creating it.
    Invalid(Stat),
}

#[derive(Debug)]
struct Reading {
    path: String,
    file: JournalFile,
    ahead: VecDeque<Record>,
    /// Entries up to this one are skipped. The search for it stops early where it meets damage.
    after: Option<Place>,
    /// Whether the file appeared after reading began, so that it may be a copy of entries that were read elsewhere.
    is_late: bool,
    /// Whether its name is gone. It is still read to its end.
    is_deleted: bool,
    /// Whether no entry was read or skipped yet.
    is_at_start: bool,
}

/// The entries that were read last.
#[derive(Debug, Default)]
struct Recent {
    order: VecDeque<Place>,
    known: BTreeSet<(u64, u64)>,
}

/// All files of a journal.
#[derive(Debug)]
pub struct Directory {
    paths: Vec<String>,
    files: BTreeMap<FileId, State>,
    /// The directories that were listed, with their modification times.
    listed: Vec<(String, Option<i64>)>,
    /// Entries up to this one have been read; those after it are unread or in `recent`.
    after: Option<Place>,
    recent: Recent,
    /// Older entries are left out; microseconds since the Unix epoch.
    since: u64,
    /// Whether a file was deleted since [`Self::take_deletion`].
    has_deletion: bool,
    gaps: Gaps,
    metrics: Metrics,
}

impl Directory {
    /// The journal in a directory, or the host's own, from an entry and a time on.
    pub fn new(path: Option<&str>, after: Option<Place>, since: u64) -> Directory {
        let paths = path.map_or_else(|| SYSTEM.map(str::to_owned).to_vec(), |path| vec![path.to_owned()]);
        let (files, listed, recent, metrics) = Default::default();
        Directory {
            paths,
            files,
            listed,
            after,
            recent,
            since,
            has_deletion: false,
            gaps: Gaps::new(after),
            metrics,
        }
    }

    /// Counts skipped entries in these metrics.
    pub(super) fn reporting_to(self, metrics: Metrics) -> Directory {
        Directory { metrics, ..self }
    }

    /// Lowers the time before which entries are left out, as after the clock was set back.
    pub(super) fn reach_back_to(&mut self, since: u64) {
        self.since = self.since.min(since);
    }

    /// Raises the time before which entries are left out, until at most `entries_max` remain. Call it before the first
    /// [`Self::look`]. Files that cannot be read are not counted. Returns whether that omits any entries.
    pub fn limit_to_newest(&mut self, disk: &dyn Disk, entries_max: u64) -> bool {
        let mut paths = self.find(disk);
        // Most files of a large journal are too old, and need not be searched again.
        paths.retain(|path| count_since(disk, path, self.since).is_ok_and(|count| count > 0));
        let fits = |since: u64| {
            let counts = paths.iter().filter_map(|path| count_since(disk, path, since).ok());
            counts.fold(0, u64::saturating_add) <= entries_max
        };
        if fits(self.since) {
            return false;
        }
        let last_time = |path: &String| JournalFile::open(disk.open(path).ok()?).ok()?.last_time().ok();
        let newest = paths.iter().filter_map(last_time).max().unwrap_or(0);
        let (mut low, mut high) = (self.since, newest.saturating_add(1));
        while low < high {
            let middle = low.midpoint(high);
            if fits(middle) { high = middle } else { low = middle + 1 }
        }
        self.since = low;
        true
    }

    /// Whether a file was created or renamed since [`Self::look`].
    pub(super) fn has_changed(&self, disk: &dyn Disk) -> bool {
        self.listed.iter().any(|(path, modified)| disk.stat(path).ok().map(|stat| stat.modified) != *modified)
    }

    /// Looks for files, in the directory and in its subdirectories for each machine.
    pub fn look(&mut self, disk: &dyn Disk) {
        let mut there = BTreeSet::new();
        for path in self.find(disk) {
            // It was renamed just now, and is found under its new name.
            let Ok(stat) = disk.stat(&path) else { continue };
            there.insert(stat.id);
            if self
                .files
                .get(&stat.id)
                .is_some_and(|state| !matches!(state, State::Invalid(old) if *old != stat))
            {
                continue;
            }
            match self.open(disk, &path) {
                Ok(state) => drop(self.files.insert(stat.id, state)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    if !is_being_created(disk, &path, stat) {
                        self.metrics.report(&DAMAGED_FILE, &path, 1, &error);
                    }
                    self.files.insert(stat.id, State::Invalid(stat));
                }
                Err(error) => report_unreadable(&self.metrics, &path, &error),
            }
        }
        if there.is_empty() {
            let paths = self.paths.join(", ");
            self.metrics.health.handle_unreadable(&paths, &"there are no journal files", Duration::ZERO);
            self.metrics.report(&NO_JOURNAL, &paths, 1, &"check `path` and its permissions");
        }
        // Files on a share that does not respond are not deleted.
        if self.paths.iter().any(|path| is_unresponsive(disk, path)) {
            return;
        }
        self.has_deletion |= self.files.keys().any(|id| !there.contains(id));
        self.files.retain(|id, state| match state {
            State::Reading(reading) => {
                reading.is_deleted = !there.contains(id);
                true
            }
            State::Done | State::Invalid(_) => there.contains(id),
        });
    }

    /// The number of deleted files that are not read to their end.
    pub(super) fn deleted_files(&self) -> usize {
        self.files
            .values()
            .filter(|state| matches!(state, State::Reading(reading) if reading.is_deleted))
            .count()
    }

    /// Whether entries that were read since the last call, or that are still unread, may be of a deleted file.
    pub(super) fn take_deletion(&mut self) -> bool {
        let remains = self.deleted_files() > 0;

        std::mem::replace(&mut self.has_deletion, remains)
    }

    /// Closes all but `kept` deleted files, and counts their unread entries as lost.
    pub(super) fn discard_deleted(&mut self, kept: usize) {
        let excess = self.deleted_files().saturating_sub(kept);
        let deleted = self
            .files
            .extract_if(.., |_, state| matches!(state, State::Reading(reading) if reading.is_deleted));

        for (_, state) in deleted.take(excess) {
            let State::Reading(mut reading) = state else { continue };
            let mut count: u64 = 0;
            while reading.refill(&self.metrics) {
                count += reading.ahead.drain(..).count() as u64;
            }
            report_lost(&self.metrics, &BUFFER_FULL, "journal", &reading.path, count, &"");
        }
    }

    /// Whether a reboot would erase some of the files.
    pub(super) fn is_volatile(&self) -> bool {
        self.files
            .values()
            .any(|state| matches!(state, State::Reading(reading) if reading.path.contains("/run/")))
    }

    /// The number of entries that are not read yet, without those of files that cannot be read.
    pub(super) fn count_unread(&mut self) -> u64 {
        let unread = |state: &mut State| match state {
            State::Reading(reading) => {
                reading.file.count_unread().unwrap_or(0).saturating_add(reading.ahead.len() as u64)
            }
            State::Done | State::Invalid(_) => 0,
        };

        self.files.values_mut().map(unread).fold(0, u64::saturating_add)
    }

    /// Counts the entries that an earlier process has left unread, if their journal is gone. Call it after the first
    /// [`Self::look`].
    pub(super) fn report_if_erased(&self, unread: u64) {
        if self.gaps.is_cursor_gone() && !self.files.is_empty() {
            report_lost(&self.metrics, &ERASED, "journal", &self.paths.join(", "), unread, &"");
        }
    }

    /// Counts the deleted entries among those that reading has passed since the last call. `counted` identifies the last gap
    /// that was counted, which a restart can find again. Returns its new value.
    pub(super) fn report_gaps(&mut self, disk: &dyn Disk, mut counted: u64) -> u64 {
        for gap in self.gaps.take() {
            // A file that cannot be read may have the entries, and is reported itself.
            let Ok(remaining) = self.count_within(disk, &gap) else { continue };
            if std::mem::replace(&mut counted, gap.before.line_number()) != gap.before.line_number() {
                let detail = format!("they followed the cursor {}", gap.after.to_text());
                report_lost(&self.metrics, &GAP, "journal", &gap.directory, gap.lost(remaining), &detail);
            }
        }

        counted
    }

    /// The number of entries in a gap that are on disk, such as those that are too old or in a file that is not found yet.
    fn count_within(&self, disk: &dyn Disk, gap: &Gap) -> io::Result<u64> {
        let count = |name: &str| {
            let mut file = JournalFile::open(disk.open(&format!("{}/{name}", gap.directory))?)?;
            file.count_skip(&|place| gap.after.covers(place))?;
            file.count_skip(&|place| gap.before.covers(place) && *place != gap.before)
        };

        let mut total: u64 = 0;
        for name in disk.list(&gap.directory)?.iter().filter(|name| is_journal(name)) {
            match count(name) {
                Ok(count) => total = total.saturating_add(count),
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    fn find(&mut self, disk: &dyn Disk) -> Vec<String> {
        self.listed.clear();
        let mut found = Vec::new();
        for directory in self.paths.clone() {
            let directory = directory.trim_end_matches('/');
            for name in self.list(disk, directory) {
                let path = format!("{directory}/{name}");
                if is_journal(&name) {
                    found.push(path);
                } else if name.len() >= 32 && name.as_bytes()[..32].iter().all(u8::is_ascii_hexdigit) {
                    let names = self.list(disk, &path).into_iter().filter(|name| is_journal(name));
                    found.extend(names.map(|name| format!("{path}/{name}")));
                }
            }
        }
        found
    }

    fn list(&mut self, disk: &dyn Disk, directory: &str) -> Vec<String> {
        self.listed.push((directory.to_owned(), disk.stat(directory).ok().map(|stat| stat.modified)));
        disk.list(directory).unwrap_or_else(|error| {
            // Most hosts have only one of the two default directories.
            if error.kind() != io::ErrorKind::NotFound {
                report_unreadable(&self.metrics, directory, &error);
            }
            Vec::new()
        })
    }

    /// Opens a file at the first entry that is wanted.
    fn open(&mut self, disk: &dyn Disk, path: &str) -> io::Result<State> {
        let mut file = JournalFile::open(disk.open(path)?)?;
        let (after, since) = (self.after, self.since);
        self.gaps.handle_file(path, file.numbered_by());
        let sent = file.count_skip(&|place| after.is_some_and(|after| after.covers(place)))?;
        let too_old = file.count_skip(&|place| place.realtime < since)?;
        // On a first start `max_age` merely says where to begin.
        if too_old > 0 && after.is_some() {
            self.metrics.report(&TOO_OLD, path, too_old, &"");
        }
        let (path, is_late) = (path.to_owned(), !self.recent.order.is_empty());
        let reading = Reading {
            path,
            file,
            ahead: VecDeque::new(),
            after,
            is_late,
            is_deleted: false,
            is_at_start: sent == 0 && too_old == 0,
        };
        Ok(State::Reading(Box::new(reading)))
    }

    /// The next entry of all files.
    pub fn read(&mut self) -> Option<JournalEntry> {
        self.next_record().map(|record| record.entry)
    }

    /// The next entry of all files, with the fields that it has more than once.
    pub(super) fn next_record(&mut self) -> Option<Record> {
        loop {
            for state in self.files.values_mut() {
                if let State::Reading(reading) = state
                    && !reading.refill(&self.metrics)
                {
                    *state = State::Done;
                }
            }
            let readings = self.files.values_mut().filter_map(|state| match state {
                State::Reading(reading) => Some((reading.ahead.front()?.entry.place, reading)),
                State::Done | State::Invalid(_) => None,
            });
            let (place, first) = readings.reduce(|a, b| if b.0.covers(&a.0) { a } else { b })?;
            let record = first.ahead.pop_front()?;
            self.gaps.handle_entry(&first.path, place, std::mem::take(&mut first.is_at_start));
            // journald copies the volatile journal to the persistent one, and rsync replaces files by copies.
            if !self.recent.known.insert((place.realtime, place.hash))
                && first.is_late
                && self.is_copy(&place)
            {
                continue;
            }
            self.recent.order.push_back(place);
            if self.recent.order.len() > RECENT_MAX
                && let Some(oldest) = self.recent.order.pop_front()
            {
                self.recent.known.remove(&(oldest.realtime, oldest.hash));
                self.after = Some(oldest);
            }
            return Some(record);
        }
    }

    /// Whether an entry with the time and hash of a recent one is that entry, and not an equal line of the same moment.
    fn is_copy(&self, place: &Place) -> bool {
        let mut equal = self
            .recent
            .order
            .iter()
            .rev()
            .filter(|old| (old.realtime, old.hash) == (place.realtime, place.hash));
        equal.any(|old| old.numbered_by != place.numbered_by || old.number == place.number)
    }
}

impl Reading {
    /// Reads ahead if nothing is waiting. Returns false once the file has no more entries to give.
    fn refill(&mut self, metrics: &Metrics) -> bool {
        let mut is_final = self.is_deleted;
        while self.ahead.is_empty() {
            match self.file.next_records(&mut |loss, error| metrics.report(loss, &self.path, 1, error)) {
                Ok(Some(records)) => {
                    let is_old =
                        |record: &Record| self.after.is_some_and(|after| after.covers(&record.entry.place));
                    self.ahead.extend(records.into_iter().skip_while(is_old));
                    self.after = self.after.filter(|_| self.ahead.is_empty());
                }
                Ok(None) if is_final => return false,
                // Entries may have been added just before it was archived.
                Ok(None) if self.file.is_archived().unwrap_or(false) => is_final = true,
                Ok(None) => break,
                Err(error) if error.kind() == io::ErrorKind::InvalidData || self.is_deleted => {
                    metrics.report(&DAMAGED_FILE, &self.path, 1, &error);
                    return false;
                }
                Err(error) => {
                    report_unreadable(metrics, &self.path, &error);
                    break;
                }
            }
        }
        true
    }
}

fn report_unreadable(metrics: &Metrics, path: &str, error: &io::Error) {
    metrics.report(of_error(error, &UNREADABLE), path, 1, error);
    metrics.health.handle_unreadable(path, error, Duration::ZERO);
}

/// The number of a file's entries that are not older than `since`.
fn count_since(disk: &dyn Disk, path: &str, since: u64) -> io::Result<u64> {
    let mut file = JournalFile::open(disk.open(path)?)?;
    file.count_skip(&|place| place.realtime < since)?;
    file.count_skip(&|_| true)
}

/// Whether journald has not written the header of a new file yet. A file that stays so gets a name that ends in `~`.
fn is_being_created(disk: &dyn Disk, path: &str, stat: Stat) -> bool {
    stat.size == 0 || disk.stat(path).is_ok_and(|now| now != stat)
}

fn is_journal(name: &str) -> bool {
    name.ends_with(".journal") || name.ends_with(".journal~")
}
