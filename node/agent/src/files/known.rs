//! The state of a tracked file: its read position and its last known name.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use encoding_rs::Encoding;
use grapevine_pipeline::labels::{FILENAME, Labels};
use grapevine_pipeline::receipt::Origin;

use super::disk::{Access, Disk, FileId, Stat};
use super::idle::IdlePeriod;
use super::name::display;
use super::positions::Record;
use super::rewrite::RewriteWatch;
use super::rotation::{is_backup, is_derived, is_rotated_path, uncompressed};
use super::summary::{LineHash, Summary};
use super::survey::Found;
use super::tail::{Lines, Position, Print, Read, Tail};
use super::waiting::Waiting;
use super::{binary, losses};
use crate::limits::READ_BYTES;
use crate::metrics::Metrics;
pub(super) use grapevine_pipeline::clock::SECOND;

/// How long a renamed or deleted file is watched after its last line, since a writer may be slow to reopen its log.
/// Also how long a missing file is searched for.
pub(super) const AWAY_WAIT: i64 = 60 * SECOND;
/// How long an idle file stays open.
const IDLE_WAIT: i64 = 300 * SECOND;
/// How long a file must stay unchanged before a last line without a newline is sent. A shorter wait would split more
/// lines of programs that buffer their output.
pub(super) const LAST_LINE_WAIT: i64 = 30 * SECOND;
/// How long a file may be missing, or a compressed file incomplete, before that is reported.
pub(super) const REPORT_WAIT: i64 = 5 * SECOND;
/// The `origin` in the record of a copy, whose lines were sent from another file. Earlier versions treat such a record
/// as that of a file that was read to its end.
pub(crate) const COPY_ORIGIN: &str = "copy";

/// Lines of one file.
#[derive(Debug)]
pub struct Chunk {
    /// The path under which the file was written.
    pub path: String,
    /// The labels of the lines.
    pub labels: Arc<Labels>,
    /// The lines.
    pub lines: Lines,
    /// The read offset after these lines.
    pub offset: u64,
    /// The file size in bytes.
    pub size: u64,
}

/// A file that is being read or was read earlier.
#[derive(Debug)]
pub(super) struct Known {
    /// While the file is open, the current position is in its `Tail` instead.
    pub(super) record: Record,
    open: Option<Box<Open>>,
    /// The metadata from the last scan that found the file, and whether a target matched its path. `None` if the file
    /// has not been seen since startup.
    pub(super) seen: Option<(Stat, bool)>,
    /// When the file went missing, in nanoseconds since the Unix epoch.
    pub(super) missing: Option<i64>,
    /// The file with the same ID now has different content.
    pub(super) is_overwritten: bool,
    /// It was not found when another file appeared at its path.
    pub(super) is_superseded: bool,
    /// The length of its longest recorded copy.
    pub(super) copied_bytes: u64,
    /// Its disappearance has been examined for a loss.
    pub(super) is_examined: bool,
    /// It was searched for in other directories since it went missing.
    pub(super) is_searched: bool,
    /// The last scan at which it was unclear whether the next file at its path continues it.
    pub(super) awaits_successor: Option<i64>,
    /// The scan that found it renamed from the log's name to that of a backup, as by `sed -i.bak`.
    pub(super) became_backup: Option<i64>,
    pub(super) idle_period: Option<IdlePeriod>,
    /// It was idle at the last scan, and has left its path.
    has_left_idle: bool,
    /// The agent is shutting down, and a reboot would erase the file.
    pub(super) is_volatile: bool,
    /// Its share has not responded since it was last found, so it may have grown.
    pub(super) was_unreachable: bool,
    /// After the first read since a restart: the lines that precede those that were read.
    pub(super) context: Vec<Bytes>,
    /// Whether binary data was skipped, or `None` if that has not been examined since the start.
    has_binary_data: Option<bool>,
    /// The bytes up to this offset are history; see [`super::history`].
    pub(super) history_end: u64,
    /// How many of them were unread before the last read.
    pub(super) history_left: u64,
    waiting: Waiting,
    rewrite: RewriteWatch,
}

#[derive(Debug)]
struct Open {
    /// The target's number and the file ID.
    key: (u64, FileId),
    /// For opening it again.
    access: Access,
    labels: Arc<Labels>,
    tail: Tail,
    state: State,
    /// When the file became idle.
    idle: Option<i64>,
    /// When the descriptor was released because too many files were open.
    released: Option<i64>,
    /// The last read found no lines.
    is_drained: bool,
    /// The file's modification time when lines were last read.
    written: Option<i64>,
    is_damage_reported: bool,
    /// Nothing has been read since the agent started, but something was before.
    is_resumed: bool,
}

impl Open {
    fn is_readable(&self) -> bool {
        self.state == State::Reading && self.released.is_none()
    }

    fn idle_time(&self, now: i64) -> i64 {
        self.idle.map_or(0, |since| now - since)
    }

    fn is_last_line_due(&self, now: i64) -> bool {
        self.tail.has_unfinished_line() && self.idle_time(now) >= LAST_LINE_WAIT
    }

    fn watch_for_rewrite(&self, watch: &mut RewriteWatch, now: i64) {
        if let Some(end) = self.tail.end().filter(|end| RewriteWatch::applies_to(*end))
            && let Ok(stat) = self.tail.stat()
        {
            watch.observe(end, stat, now, || Some(self.tail.may_be_touched()));
        }
    }

    fn is_rewritten(&self, watch: &RewriteWatch, now: i64) -> bool {
        self.tail.end().is_some_and(|end| watch.is_confirmed(end, now) && self.tail.may_be_repeated(end.1))
    }

    fn read(&mut self, now: i64) -> io::Result<Read> {
        let seen = self.tail.seen();
        let read = self.tail.read(false)?;
        if !matches!(read, Read::Nothing) {
            return Ok(read);
        }
        if self.tail.seen() != seen {
            self.idle = Some(now);
        }
        if self.is_last_line_due(now) { self.tail.read(true) } else { Ok(read) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Reading,
    /// The file is reopened at the next scan.
    Failed,
    /// The file was truncated. Its earlier content is either in a copy or lost.
    Emptied,
}

impl Known {
    pub(super) fn closed(record: Record) -> Known {
        Known {
            record,
            open: None,
            seen: None,
            missing: None,
            is_overwritten: false,
            is_superseded: false,
            copied_bytes: 0,
            is_examined: false,
            is_searched: false,
            awaits_successor: None,
            became_backup: None,
            idle_period: None,
            has_left_idle: false,
            is_volatile: false,
            was_unreachable: false,
            context: Vec::new(),
            has_binary_data: None,
            history_end: 0,
            history_left: 0,
            waiting: Waiting::default(),
            rewrite: RewriteWatch::default(),
        }
    }

    pub(super) fn is_copy(&self) -> bool {
        self.record.origin == COPY_ORIGIN
    }

    /// Whether it has had nothing but binary data.
    fn is_binary(&self) -> bool {
        self.has_binary_data == Some(true) && self.fingerprint().1.lines == 0
    }

    /// Why its content is not sent.
    pub(super) fn skip_reason(&self) -> Option<&'static str> {
        if self.is_copy() {
            return Some("it is a copy of a file that was sent");
        }

        self.is_binary().then_some("it is a binary file")
    }

    /// Finds out after a restart whether the position is past binary data. The record does not say so.
    pub(super) fn recall_binary(&mut self, disk: &dyn Disk, metrics: &Metrics) {
        if self.has_binary_data.is_some() || self.missing.is_some() || self.is_copy() {
            return;
        }

        let position = self.fingerprint().1;
        let is_binary = position.offset > 0
            && position.lines == 0
            && binary::is_binary_file(disk, &self.record.path).unwrap_or(false);
        if is_binary {
            metrics.report(&losses::BINARY, &display(&self.record.path), 1, &"");
        }
        self.has_binary_data = Some(is_binary);
    }

    pub(super) fn has_descriptor(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.released.is_none())
    }

    /// Whether the open file is known to still have a name, even if no target matches it.
    pub(super) fn is_linked(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.tail.is_linked())
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.tail.is_compressed())
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn is_emptied(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.state == State::Emptied)
    }

    /// Whether the file has been missing for at least `wait` nanoseconds.
    pub(super) fn is_missing_for(&self, wait: i64, now: i64) -> bool {
        self.missing.is_some_and(|since| now - since >= wait)
    }

    /// Whether the next process may be unable to read the file.
    pub(super) fn is_vanishing(&self) -> bool {
        self.missing.is_some() || self.is_volatile
    }

    /// Whether `found`, which has the same ID, is known to be this file without reading it.
    pub(super) fn is_surely(&self, found: &Found<'_>) -> bool {
        match &self.open {
            Some(open) if open.key.1 != found.stat.id => {
                open.state != State::Failed && self.seen.is_some_and(|(stat, _)| stat == found.stat)
            }
            Some(open) => {
                // Neither a released file nor a decoder notices a change by itself.
                let is_blind = open.released.is_some() || open.tail.is_compressed();
                let is_current = !is_blind || open.tail.stat().is_ok_and(|stat| stat == found.stat);
                open.state == State::Reading && open.key.0 == found.target.number && is_current
            }
            None => self.record.end == Some((found.stat.size, found.stat.modified)),
        }
    }

    /// Returns the fingerprint of the file's beginning and the read position.
    pub(super) fn fingerprint(&self) -> (Print, Position) {
        match &self.open {
            Some(open) => (open.tail.head_for(open.tail.position()), open.tail.position()),
            None => (self.record.head, self.record.position),
        }
    }

    /// The summary of the text before the read position.
    pub(super) fn summary(&self) -> &Summary {
        self.open.as_ref().map_or(&self.record.summary, |open| open.tail.summary())
    }

    /// The hashes of all lines before an offset, if the file is still open.
    pub(super) fn hash_lines(&mut self, end: u64) -> Option<Vec<LineHash>> {
        self.open.as_mut().filter(|open| open.is_readable())?.tail.hash_lines(end).ok()
    }

    /// Whether `found` is an archive of the open file, which then stays open: its program may not have reopened the log
    /// yet. With a backlog, the archive is read instead, so that the file's disk space is freed.
    pub(super) fn is_archived_in(&mut self, found: &Found<'_>, disk: &dyn Disk) -> io::Result<bool> {
        if uncompressed(&found.path).is_none() || self.unread_bytes() > READ_BYTES as u64 {
            return Ok(false);
        }
        let is_usable = |open: &&mut Box<Open>| open.is_readable() && !open.tail.is_compressed();
        let Some(open) = self.open.as_mut().filter(is_usable) else { return Ok(false) };

        let (mut archive, is_compressed) = found.open(disk)?;
        Ok(is_compressed && open.tail.begins_with(&mut *archive)?)
    }

    /// Checks whether `found`, which has the same ID, was overwritten with as many bytes.
    pub(super) fn watch_for_rewrite(&mut self, found: &Found<'_>, disk: &dyn Disk, now: i64) {
        let may_be_touched =
            || disk.open_with(&found.path, &found.access()).ok().map(|file| file.may_be_touched());

        if let Some(end) = self.end().filter(|end| end.0 == self.fingerprint().1.offset) {
            self.rewrite.observe(end, found.stat, now, may_be_touched);
        }
    }

    /// Checks whether the file was truncated, if it is being read.
    pub(super) fn look_inside(&mut self) {
        let Some(open) = self.open.as_mut().filter(|open| open.is_readable()) else { return };
        if open.tail.is_intact().is_ok_and(|is_intact| !is_intact) {
            open.state = State::Emptied;
        }
    }

    /// Like [`Self::look_inside`], outside of a scan. The read would erase the sign of `touch`.
    pub(super) fn check_truncation(&mut self, now: i64) {
        if let Some(open) = self.open.as_ref().filter(|open| open.is_readable()) {
            open.watch_for_rewrite(&mut self.rewrite, now);
        }

        self.look_inside();
    }

    /// The modification time of the text that was last read.
    pub(super) fn written(&self) -> Option<i64> {
        self.open.as_ref().and_then(|open| open.written).or(self.record.end.map(|(_, time)| time))
    }

    /// Whether a file that begins like this one but ends before the position can be a copy made just before the last
    /// lines were written. A later file of the log that begins with the same header is newer than that.
    pub(super) fn may_end_early_in(&self, found: &Found<'_>) -> bool {
        let offset = self.fingerprint().1.offset;
        let last = self.seen.map(|(stat, _)| (stat.size, stat.modified)).or(self.record.end);
        let is_rotated = self.record.path != self.record.log && uncompressed(&self.record.path).is_none();
        let is_such_a_copy = is_rotated && last.is_some_and(|(size, _)| size < offset);
        let is_earlier =
            self.written().is_some_and(|written| found.stat.modified <= written.saturating_add(SECOND));
        is_such_a_copy || is_earlier && self.copied_bytes < offset
    }

    /// Whether it still has the log's name, but was truncated since the last scan.
    pub(super) fn was_just_truncated(&mut self) -> bool {
        self.look_inside();
        self.is_emptied() && self.missing.is_none() && self.record.path == self.record.log
    }

    /// Records `found` as the current location of this file, without changing the reader.
    pub(super) fn see(&mut self, found: &Found<'_>, now: i64) {
        if self.record.path == self.record.log && is_backup(&found.path, &self.record.log) {
            self.became_backup = Some(now);
        } else if found.path != self.record.log && self.became_backup != Some(now) {
            self.record.summary = Summary::default();
        }

        self.record.old_dir.clone_from(&found.old_dir);
        self.record.path.clone_from(&found.path);
        self.record.id = found.stat.id;
        self.record.end = self.open.is_none().then_some((found.stat.size, found.stat.modified));
        (self.seen, self.missing) = (Some((found.stat, found.is_named())), None);
        (self.is_overwritten, self.is_superseded, self.is_examined) = (false, false, false);
        (self.was_unreachable, self.has_left_idle) = (false, false);
        (self.is_searched, self.awaits_successor) = (false, None);
    }

    /// Continues reading in `found`.
    pub(super) fn go_on_in(
        &mut self,
        found: &Found<'_>,
        encoding: &'static Encoding,
        disk: &dyn Disk,
        now: i64,
    ) -> io::Result<()> {
        let must_release = disk.is_short_of_descriptors();
        let (file, is_compressed) = found.open(disk)?;
        let origin = Origin::new(self.record.origin.clone());
        let (head, position) = self.fingerprint();
        let mut tail = Tail::new(file, is_compressed, position, encoding, origin)?;
        tail.keep_head(head);
        tail.skip(self.record.unchanged.clone());
        tail.keep_summary(self.summary().clone())?;
        let (mut is_resumed, mut released) = (self.seen.is_none() && tail.position().offset > 0, now);
        if let Some(before) = self.open.take() {
            is_resumed = before.is_resumed;
            // A file that is waiting for a descriptor keeps its place in the queue.
            released = before.released.filter(|_| !before.is_drained).unwrap_or(now);
            tail.continue_for(before.tail);
        }
        if must_release {
            tail.release_file();
        }
        if !is_rotated_path(&found.log, &self.record.log) && !is_derived(&found.log, &self.record.log) {
            self.record.log.clone_from(&found.log);
            self.record.since = found.since.unwrap_or(self.record.since);
        }
        let mut labels = found.target.target.labels.clone();
        labels.insert(FILENAME.to_owned(), display(&self.record.log));
        self.open = Some(Box::new(Open {
            key: (found.target.number, found.stat.id),
            access: Access { is_known: true, ..found.access() },
            labels: Arc::new(labels),
            tail,
            state: State::Reading,
            idle: None,
            released: must_release.then_some(released),
            is_drained: false,
            written: None,
            is_damage_reported: false,
            is_resumed,
        }));
        self.see(found, now);
        Ok(())
    }

    /// Releases the descriptor if there is nothing to read, unless the file could not be reopened when needed.
    pub(super) fn release_if_idle(&mut self, now: i64) {
        let Some(open) = self.open.as_mut().filter(|open| open.released.is_none()) else { return };
        let is_needed =
            self.missing.is_some() && (open.tail.has_unfinished_line() || open.idle_time(now) < REPORT_WAIT);
        if open.state != State::Reading || open.is_drained && !is_needed {
            let has_changed = open.tail.release_file();
            open.is_drained &= !has_changed;
            open.released = Some(now);
        }
    }

    /// When the file began waiting for a descriptor, if it needs one.
    pub(super) fn waiting_since(&self, now: i64) -> Option<i64> {
        let open = self.open.as_ref().filter(|open| open.state == State::Reading)?;
        open.released.filter(|_| !open.is_drained || open.is_last_line_due(now))
    }

    /// Opens the file again after its descriptor was released. If that fails, the next scan finds out why.
    pub(super) fn reopen(&mut self, disk: &dyn Disk) {
        let Some(open) = &mut self.open else { return };
        let resumed = disk
            .open_with(&self.record.path, &open.access)
            .and_then(|file| Ok(file.stat()?.id == open.key.1 && open.tail.resume(file)?));
        match resumed {
            Ok(true) => (open.released, open.is_drained) = (None, false),
            Ok(false) | Err(_) => open.state = State::Failed,
        }
    }

    /// The modification time when lines were last read.
    pub(super) fn modified(&self) -> Option<i64> {
        self.open.as_ref()?.written
    }

    /// Reads the next lines. Closes the file once no more lines are expected and all are acknowledged.
    pub(super) fn read(&mut self, now: i64, metrics: &Metrics) -> Option<Chunk> {
        let (record, open) = (&self.record, self.open.as_mut()?);
        open.idle.get_or_insert(now);
        if open.is_readable() {
            let start = open.tail.position().offset;
            open.watch_for_rewrite(&mut self.rewrite, now);

            match open.read(now) {
                Ok(Read::Lines(mut lines)) => {
                    (open.idle, open.is_drained) = (None, false);
                    self.history_left = self.history_end.saturating_sub(start);
                    if std::mem::take(&mut open.is_resumed) {
                        self.context = open.tail.lines_before(start).unwrap_or_default();
                    }
                    let skipped = (record.sent_before + 1).saturating_sub(lines.first);
                    let skipped = if lines.first == 0 { 0 } else { skipped };
                    let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(lines.texts.len());
                    lines.texts.drain(..skipped);
                    lines.first += skipped as u64;
                    if let Some(line) = lines.texts.last() {
                        self.waiting.handle_read(line);
                    }
                    let (path, labels) = (display(&record.log), open.labels.clone());
                    open.tail.report(metrics, &path);
                    if open.tail.has_skipped_binary() && self.has_binary_data.replace(true) != Some(true) {
                        metrics.report(&losses::BINARY, &path, 1, &"");
                    }
                    let Stat { size, modified, .. } = open.tail.stat().unwrap_or_default();
                    open.written = Some(modified);
                    return Some(Chunk { path, labels, lines, offset: open.tail.position().offset, size });
                }
                Ok(Read::Nothing) if open.tail.must_reopen() => open.state = State::Failed,
                Ok(Read::Nothing) if self.missing.is_none() && open.is_rewritten(&self.rewrite, now) => {
                    open.state = State::Emptied;
                    // All of the earlier text was read.
                    self.is_examined = true;
                }
                Ok(Read::Nothing) => {
                    open.is_drained = true;
                    // On a host with many files, scans are too rare to show a short idle period.
                    if let Some(end) = open.tail.end().filter(|_| self.missing.is_none()) {
                        self.idle_period = Some(IdlePeriod::extended(self.idle_period, end, now, now));
                    }
                }
                Ok(Read::Emptied) => open.state = State::Emptied,
                Err(error) => {
                    metrics.report(&losses::UNREADABLE, &display(&record.path), 1, &error);
                    metrics.health.handle_unreadable(&display(&record.path), &error, Duration::ZERO);
                    open.state = State::Failed;
                }
            }
        }
        let idle = open.idle_time(now);
        if let Some(damage) = open.tail.damage().filter(|_| idle >= REPORT_WAIT && !open.is_damage_reported) {
            metrics.report(&losses::DAMAGED, &display(&record.path), 1, &damage);
            open.is_damage_reported = true;
        }
        let is_away = self.missing.is_some() || record.path != record.log;
        let is_complete = open.state == State::Reading && open.is_drained && open.tail.end().is_some();
        let closes = is_complete && (open.tail.is_compressed() || open.released.is_some())
            || idle >= if is_away { AWAY_WAIT } else { IDLE_WAIT };
        // A truncated file must be searched for, and reported if it is not found, before that state is dropped.
        let is_unresolved = open.state == State::Emptied && self.missing.is_none() && !is_away;
        if closes && !is_unresolved && open.tail.is_settled() {
            self.is_overwritten |= open.state == State::Emptied;
            self.record = self.progress();
            self.open = None;
        }
        None
    }

    /// The number of bytes that can still be read through the descriptor. A compressed file counts whole.
    pub(super) fn unread_bytes(&self) -> u64 {
        let Some(open) = self.open.as_ref().filter(|open| open.is_readable()) else { return 0 };
        let size = open.tail.stat().unwrap_or_default().size;

        match open.tail.is_compressed() {
            true if open.is_drained && !open.tail.has_unfinished_line() => 0,
            true => size,
            false => size.saturating_sub(open.tail.position().offset),
        }
    }

    /// The number of bytes that wait to be read, and when the first of them was written. A compressed file counts whole.
    pub(super) fn backlog(&mut self, now: i64) -> Option<(u64, i64)> {
        let open = self.open.as_ref().filter(|open| open.state == State::Reading);
        let unread = open.and_then(|open| {
            let stat = open.tail.stat().ok()?;
            let offset = if open.tail.is_compressed() { 0 } else { open.tail.position().offset };
            // A last line without a newline waits for its writer.
            let is_drained = open.is_drained && open.tail.seen().is_none_or(|(size, _)| size == stat.size);

            (offset < stat.size && !is_drained).then_some((stat, offset))
        });

        let Some((stat, offset)) = unread else {
            self.waiting.handle_caught_up();
            return None;
        };
        Some((stat.size - offset, self.waiting.handle_scan(stat, offset, now)))
    }

    /// Whether some lines may be neither delivered nor saved.
    pub(super) fn has_unsent_lines(&mut self) -> bool {
        let is_unfinished =
            |open: &mut Open| open.is_readable() && !open.is_drained || !open.tail.is_settled();

        self.unread_bytes() > 0 || self.open.as_deref_mut().is_some_and(is_unfinished)
    }

    /// Like [`Self::read`], without waiting for the end of the last line.
    pub(super) fn read_rest(&mut self, now: i64, metrics: &Metrics) -> Option<Chunk> {
        self.read(now, metrics).or_else(|| self.read(now + LAST_LINE_WAIT, metrics))
    }

    /// Closes the file as [`Self::read`] does, without reading.
    pub(super) fn close_if_sent(&mut self, now: i64) {
        let is_idle = |open: &Open| open.idle_time(now) >= AWAY_WAIT;

        if self.is_missing_for(AWAY_WAIT, now)
            && self.open.as_deref().is_some_and(is_idle)
            && !self.has_unsent_lines()
        {
            self.record = self.progress();
            self.open = None;
        }
    }

    /// Skips the unread lines, and counts them as lost.
    pub(super) fn discard(&mut self, now: i64, metrics: &Metrics) {
        let mut count: u64 = 0;
        while let Some(Chunk { lines, .. }) = self.read_rest(now, metrics) {
            count += lines.texts.len() as u64;
            lines.receipts.settle();
        }

        let Record { log, path, .. } = &self.record;
        losses::report_lost(metrics, &losses::BUFFER_FULL, &display(log), &display(path), count, &"");
    }

    /// Whether the disk confirms that the file is not where it was. A scan also misses files because of errors.
    pub(super) fn has_left_its_path(&self, disk: &dyn Disk) -> bool {
        match disk.stat(&self.record.path) {
            Ok(stat) => stat.id != self.record.id,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// The size and the modification time at which the file was read to its end.
    pub(super) fn end(&self) -> Option<(u64, i64)> {
        self.open.as_ref().map_or(self.record.end, |open| open.tail.end())
    }

    /// Extends or ends the idle period after a scan. A file that is truncated or not found keeps the one that it had.
    pub(super) fn watch(&mut self, now: i64, is_unreadable: bool) {
        let stat = match &self.open {
            _ if self.missing.is_none() => self.seen.map(|(stat, _)| stat).filter(|_| !is_unreadable),
            Some(open) if open.is_readable() => open.tail.stat().ok(),
            _ => return,
        };
        let end = stat.map(|stat| (stat.size, stat.modified)).filter(|end| Some(*end) == self.end());

        if end.is_none() && self.idle_period.is_some() {
            self.look_inside();
        }
        if self.is_emptied() {
            return;
        }

        self.idle_period = end.map(|end| {
            // A closed file was read earlier, possibly by another process, and has not changed since.
            let start = if self.is_open() { now } else { now.min(end.1) };

            IdlePeriod::extended(self.idle_period, end, start, now)
        });
    }

    /// Whether the file was read to its end, and idle for as long as the agent could see it.
    fn was_idle(&self, now: i64) -> bool {
        self.idle_period.is_some_and(|period| Some(period.end) == self.end() && period.is_conclusive(now))
    }

    /// The final offset, if the file is gone and the next process has no loss to report for it.
    pub(super) fn finished_offset(&mut self) -> Option<u64> {
        if injected::is("takes-all-files-as-finished") {
            return Some(self.progress().position.offset);
        }

        let is_finished = (self.is_examined || self.has_left_idle)
            && self.open.as_mut().is_none_or(|open| open.tail.is_settled());
        is_finished.then(|| self.progress().position.offset)
    }

    /// Reports, once, the lines that are or may be lost because the file is not found any more.
    pub(super) fn report_if_lost(&mut self, now: i64, disk: &dyn Disk, metrics: &Metrics) {
        if self.missing.is_none() || self.is_examined || self.is_copy() || self.is_binary() {
            return;
        }
        if self.awaits_successor == Some(now) {
            return;
        }
        let was_idle = self.was_idle(now);
        self.has_left_idle = was_idle && self.has_left_its_path(disk);

        let (record, offset) = (&self.record, self.fingerprint().1.offset);
        let report = |loss| {
            losses::report_lost(
                metrics,
                loss,
                &display(&record.log),
                &display(&record.path),
                1,
                &format_args!("{offset} bytes were read"),
            )
        };
        if self.is_emptied() || self.is_overwritten {
            if !was_idle && self.awaits_search(now) {
                return;
            }

            // Without creation times, a new file can have the ID of a rotated one that was read and deleted.
            let was_read = self.open.is_none() && record.end.is_some() && record.path != record.log;
            if !was_idle && !was_read && (self.copied_bytes == 0 || self.copied_bytes < offset) {
                report(&losses::TRUNCATED);
            }
            if was_idle {
                tracing::info!(
                    path = display(&record.path),
                    "a file was overwritten after it had been read and was idle"
                );
            }
            self.is_examined = true;
        } else if self.is_missing_for(REPORT_WAIT, now)
            && !self.open.as_ref().is_some_and(|open| open.is_readable())
        {
            let is_gone = self.has_left_its_path(disk);
            let is_unread = match &self.open {
                Some(open) => !open.is_drained || open.tail.has_unfinished_line(),
                None => record.end.is_none(),
            };
            // The log was rotated while the agent could not see it, so it is unknown how much was written before that.
            let was_rotated = (self.seen.is_none() || self.was_unreachable)
                && record.path == record.log
                && disk.stat(&record.path).is_ok();
            if is_gone && (is_unread || was_rotated) {
                report(&losses::GONE);
            } else if is_gone && record.path == record.log {
                self.log_removal(disk);
            }
            self.is_examined = is_gone;
        }
    }

    /// Explains the possible effects of the removal of a file that was read to its end. They are too uncertain for an alert.
    fn log_removal(&self, disk: &dyn Disk) {
        let path: String = display(&self.record.path);

        if self.seen.is_none() {
            tracing::warn!(
                path,
                "a file was removed while the agent was stopped; any lines from that time are missing"
            );
        } else if disk.stat(&self.record.path).is_ok() {
            tracing::info!(
                path,
                "a file was replaced by one that is not an edit of it; reading that from the start"
            );
        }
    }

    /// Returns the record with the acknowledged position.
    pub(super) fn progress(&mut self) -> Record {
        let Some(open) = &mut self.open else { return self.record.clone() };
        let position = open.tail.settled();
        self.record.unchanged.retain(|span| span.end() > position.offset);
        let end = open.tail.end().filter(|_| open.state == State::Reading);
        let end = if open.key.1 == self.record.id {
            let earlier_end =
                |end| self.rewrite.earlier_end(end).filter(|_| open.tail.may_be_repeated(end.1));
            open.tail.end().filter(|_| !self.is_superseded).and_then(earlier_end).or(end)
        } else {
            // A copy that is not being read has no more text than the file that is.
            let is_read = end.is_some_and(|(size, _)| open.tail.stat().is_ok_and(|stat| stat.size == size));
            let is_finished = is_read || open.state == State::Emptied && self.missing.is_none();
            self.seen.filter(|_| is_finished).map(|(stat, _)| (stat.size, stat.modified))
        };

        let is_current = self.record.path == self.record.log;
        Record {
            head: open.tail.head_for(position),
            position,
            end: end.filter(|_| position == open.tail.position()),
            summary: if is_current { open.tail.settled_summary().clone() } else { Summary::default() },
            ..self.record.clone()
        }
    }
}
