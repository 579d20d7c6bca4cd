//! Tracks the files of a job across rotations and decides which to read next.
//!
//! A *log* is a target's path together with all files that have had that path. A file is identified by its content, not
//! by its name or inode. Each scan (`survey`) is matched against what was already read (`recognize`). The result is
//! therefore the same whether the agent saw a rotation or several happened while it was stopped or blocked.
//!
//! [`Tracker`] is given the current time and never sleeps.

mod align;
pub(crate) mod allowed;
pub(crate) mod binary;
mod copies;
mod dated;
mod diff;
pub mod disk;
mod edit;
pub(crate) mod finished;
mod gap;
pub(crate) mod history;
mod idle;
pub mod inflate;
mod known;
pub(crate) mod links;
pub(crate) mod losses;
pub(crate) mod name;
mod olddir;
pub mod pattern;
mod permissions;
pub mod positions;
mod recognize;
mod rewrite;
pub mod rotation;
pub(crate) mod shares;
mod summary;
mod survey;
pub mod tail;
mod unchanged;
pub(crate) mod uncollected;
mod volatile;
mod waiting;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use encoding_rs::Encoding;

use self::copies::{CopyDetector, Decision, Pending};
use self::disk::{Access, Disk, ErrorCollector, FileId, is_unresponsive};
use self::edit::Start;
use self::gap::Gap;
pub(crate) use self::known::COPY_ORIGIN;
pub use self::known::Chunk;
use self::known::{AWAY_WAIT, Known, SECOND};
use self::pattern::Pattern;
use self::positions::Record;
use self::recognize::Recognition;
use self::rotation::{is_alike, is_rotated_path, split, stem, uncompressed};
pub use self::survey::Target;
use self::survey::{Found, Log, Survey, Watched};
use self::tail::{Position, Print};
use crate::host::health::SourceState;
use crate::metrics::Metrics;

/// How long a log is remembered after all of its files are gone. Its file system may just be unmounted.
const GONE_WAIT: i64 = 86_400 * SECOND;
/// Number of fully read rotated files that are tracked individually for each log. Older ones are recognized by their
/// modification time.
const ROTATED_KEPT: usize = 16;

/// All files of a job.
#[derive(Debug)]
pub struct Tracker {
    job: String,
    encoding: &'static Encoding,
    /// The base directory of relative patterns.
    directory: String,
    targets: Vec<Watched>,
    /// Number of targets created so far.
    numbers: u64,
    /// Sorted by log, and oldest first within a log.
    files: Vec<Known>,
    /// The index in `files` at which the next read starts.
    turn: usize,
    /// Promtail's positions, for files that the agent has not read yet.
    of_promtail: BTreeMap<String, String>,
    /// Files that are not read and may be copies.
    copies: BTreeMap<FileId, Pending>,
    /// The number in the origin name of the most recently added file.
    newest: i64,
    /// That number at the start, or `None` if the job had no files then.
    newest_at_start: Option<i64>,
    last_scan: Option<i64>,
    gap: Option<Gap>,
    /// Paths with this prefix are never read.
    own: Option<String>,
    /// Paths that were unreadable in the last scan, with their errors.
    pub(crate) unreadable: BTreeMap<String, String>,
    /// The devices, FIFOs and sockets that the last scan has skipped.
    special: BTreeSet<String>,
    metrics: Metrics,
}

impl Tracker {
    /// Restores the state of a job from the agent's own records and from Promtail's positions.
    pub fn new(
        job: String,
        encoding: &'static Encoding,
        directory: String,
        records: Vec<Record>,
        mut of_promtail: BTreeMap<String, String>,
    ) -> Tracker {
        let number = |record: &Record| record.origin.rsplit_once('/')?.1.parse().ok();
        let newest = records.iter().filter_map(number).max().unwrap_or(0);
        let newest_at_start = records.iter().any(|record| record.job == job).then_some(newest);
        leave_out_known(&mut of_promtail, &records);
        let mut files: Vec<_> = records.into_iter().map(Known::closed).collect();
        let mut paths = BTreeMap::new();
        for file in files.iter_mut().rev() {
            let successor = paths.insert((file.record.job.clone(), file.record.path.clone()), file.record.id);
            file.is_superseded = successor.is_some();
            // Its successor will claim the file, so no scan would notice this.
            file.is_overwritten = successor == Some(file.record.id) && file.record.end.is_none();
        }
        let (targets, copies) = (Vec::new(), BTreeMap::new());
        Tracker {
            job,
            encoding,
            directory,
            targets,
            numbers: 0,
            files,
            turn: 0,
            of_promtail,
            copies,
            newest,
            newest_at_start,
            last_scan: None,
            gap: None,
            own: None,
            unreadable: BTreeMap::new(),
            special: BTreeSet::new(),
            metrics: Metrics::default(),
        }
    }

    /// Counts dropped and altered input in these metrics.
    pub(crate) fn report_to(&mut self, metrics: Metrics) {
        self.metrics = metrics;
    }

    /// Excludes paths with this prefix. These are the agent's own files, which would grow as a result of being read.
    pub fn leave_out(&mut self, own: String) {
        self.own = Some(own).filter(|own| !own.is_empty());
    }

    /// Replaces the targets. Files of removed targets are still read to their end.
    ///
    /// # Errors
    /// A pattern is invalid. The other targets are still applied.
    pub fn set_targets(&mut self, targets: Vec<Target>) -> Result<(), String> {
        let mut before = std::mem::take(&mut self.targets);
        let mut wrong = Ok(());
        for target in targets {
            if self.targets.iter().any(|known| known.target == target) {
                continue;
            }
            if let Some(at) = before.iter().position(|known| known.target == target) {
                self.targets.push(before.swap_remove(at));
                continue;
            }
            let exclude =
                (!target.exclude.is_empty()).then(|| Pattern::new(&target.exclude, &self.directory));
            match (Pattern::new(&target.path, &self.directory), exclude.transpose()) {
                (Ok(pattern), Ok(exclude)) => {
                    self.numbers += 1;
                    self.targets.push(Watched {
                        number: self.numbers,
                        target,
                        pattern,
                        exclude,
                        looked: None,
                    });
                }
                (Err(error), _) | (_, Err(error)) => wrong = Err(error),
            }
        }
        wrong
    }

    /// The name of the job.
    pub fn job(&self) -> &str {
        &self.job
    }

    /// The number of open files.
    pub fn open_files(&self) -> usize {
        self.files.iter().filter(|file| file.has_descriptor()).count()
    }

    /// The current targets.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.iter().map(|watched| &watched.target)
    }

    /// Scans for files. `now` is in nanoseconds since the Unix epoch. Returns the newly unreadable paths with their
    /// errors.
    pub fn look(&mut self, now: i64, disk: &dyn Disk) -> BTreeMap<String, io::Error> {
        let mut targets = std::mem::take(&mut self.targets);
        let scanned = ErrorCollector::new(disk);
        let mut survey = Survey::of(&scanned, self.start_of_recent_gap(now));
        let found = survey.files(&targets, &self.logs(now), self.own.as_deref());
        let mut recognition = Recognition::of(&found, disk);
        recognition.recognize(&mut self.files, &self.job, self.encoding, now);

        let with_moved;
        let files = self.files.iter_mut().filter(|file| file.record.job == self.job);
        if olddir::search(files, self.own.as_deref(), &targets, now, disk) {
            with_moved = survey.files(&targets, &self.logs(now), self.own.as_deref());
            recognition = Recognition::of(&with_moved, disk);
            recognition.recognize(&mut self.files, &self.job, self.encoding, now);
        }

        let mut errors = scanned.take_errors();
        errors.retain(|path, _| !targets.iter().any(|target| target.excludes(path)));
        errors.extend(self.skip_special(scanned.take_special(), &targets, disk));
        errors.append(&mut survey.refused.errors);
        errors.append(&mut recognition.errors);
        let mut detector = CopyDetector::new(&recognition, disk, std::mem::take(&mut self.copies), now);
        for file in recognition.unknown() {
            let begun = detector.decide(file, &mut self.files).and_then(|decision| {
                match decision {
                    Decision::Read if self.is_new(file, &recognition) => {
                        self.begin(file, &mut survey, now, disk)?
                    }
                    Decision::Skip(head, end) => self.record_copy(file, head, end, &mut survey, now, disk),
                    Decision::Read | Decision::Wait => {}
                }
                Ok(())
            });
            errors.extend(begun.err().map(|error| (file.path.clone(), error)));
        }
        self.copies = detector.pending;
        let has_timeouts = errors.values().any(|error| error.kind() == io::ErrorKind::TimedOut);
        for file in self.files.iter_mut().filter(|file| file.record.job == self.job) {
            // A refused file keeps its position, for the time when it is allowed.
            if survey.refused.contains(&file.record.log, file.record.id) {
                file.missing = None;
            }
            // The search for a file begins when its share responds again.
            if has_timeouts && file.missing.is_some() && is_unresponsive(disk, &file.record.path) {
                file.missing = Some(now);
                (file.was_unreachable, file.is_searched) = (true, false);
            }
            file.recall_binary(disk, &self.metrics);
            file.watch(now, errors.contains_key(&file.record.path));
            file.report_if_lost(now, disk, &self.metrics);
        }
        targets.iter_mut().for_each(|target| target.looked = Some(now));
        self.targets = targets;
        self.files.sort_by(|one, other| one.record.log.cmp(&other.record.log));
        self.forget(now, disk);
        self.share_descriptors(now, disk);
        // A file that is not found was renamed during the scan.
        errors.retain(|_, error| error.kind() != io::ErrorKind::NotFound);
        let unreadable = errors.iter().map(|(path, error)| (path.clone(), error.to_string())).collect();
        let before = std::mem::replace(&mut self.unreadable, unreadable);
        errors.retain(|path, _| !before.contains_key(path));
        errors
    }

    /// Records the paths that are not regular files. Returns errors for those that a target names exactly, unless they are links
    /// to `/dev/null`, which has no lines to miss.
    fn skip_special(
        &mut self,
        mut paths: BTreeSet<String>,
        targets: &[Watched],
        disk: &dyn Disk,
    ) -> Vec<(String, io::Error)> {
        paths.retain(|path| !targets.iter().any(|target| target.excludes(path)));
        let is_wanted = |path: &String| {
            targets.iter().any(|watched| watched.target.path == *path)
                && disk.link(path).as_deref() != Some("/dev/null")
        };
        let wanted = paths.extract_if(.., is_wanted);
        let errors = wanted.map(|path| (path, io::Error::other("not a regular file"))).collect();

        for path in paths.difference(&self.special) {
            self.metrics.report(&losses::NOT_A_FILE, &name::display(path), 1, &"");
        }
        self.special = paths;
        errors
    }

    /// The files that the last scan has found.
    pub(crate) fn sources(&self) -> Vec<SourceState> {
        let state = |path: &str, id, skipped| SourceState {
            job: self.job.clone(),
            name: name::display(path),
            id,
            skipped,
        };
        let found = self.files.iter().filter(|file| file.record.job == self.job && file.missing.is_none());
        let files = found.map(|file| state(&file.record.path, Some(file.record.id), file.skip_reason()));
        let unreadable = self.unreadable.iter().map(|(path, error)| {
            state(
                path,
                None,
                Some(if error.ends_with(links::ADVICE) {
                    "its link is refused"
                } else {
                    "it cannot be read"
                }),
            )
        });

        files
            .chain(unreadable)
            .chain(self.special.iter().map(|path| state(path, None, Some("it is not a regular file"))))
            .collect()
    }

    /// If descriptors are short, closes idle files. Then reopens files that have something to read, those that have
    /// waited longest first. Returns whether it tried to reopen any.
    pub(crate) fn share_descriptors(&mut self, now: i64, disk: &dyn Disk) -> bool {
        if disk.is_short_of_descriptors() {
            self.files.iter_mut().for_each(|file| file.release_if_idle(now));
        }
        let waiting =
            self.files.iter().enumerate().filter_map(|(at, file)| Some((file.waiting_since(now)?, at)));
        let mut waiting: Vec<_> = waiting.collect();
        if waiting.is_empty() {
            return false;
        }
        waiting.sort_unstable();
        // Other jobs may hold all descriptors. One more for each job keeps every job going.
        let mut has_none = !self.files.iter().any(|file| file.has_descriptor() && file.missing.is_none());
        let mut has_tried = false;
        for (_, at) in waiting {
            if !std::mem::take(&mut has_none) && disk.is_short_of_descriptors() {
                break;
            }
            self.files[at].reopen(disk);
            has_tried = true;
        }
        has_tried
    }

    fn logs(&self, now: i64) -> BTreeMap<&str, Log<'_>> {
        let mut logs: BTreeMap<&str, Log<'_>> = BTreeMap::new();
        for file in self.files.iter().filter(|file| file.record.job == self.job) {
            let log = logs.entry(&file.record.log).or_default();
            log.since = log.since.max(file.record.since);
            log.links.extend(file.record.link.as_deref());
            if let Some(old) = &file.record.old_dir {
                let since = log.old_dirs.entry(&old.path).or_insert(old.since);
                *since = old.since.min(*since);
            }
            log.ids.insert(file.record.id);
            if file.seen.is_some()
                && file.missing.is_none()
                && !self.unreadable.contains_key(&file.record.path)
            {
                log.accepted.insert((file.record.id, &file.record.path));
            }
            log.is_recent |= !file.is_missing_for(AWAY_WAIT, now);
        }
        logs
    }

    /// Whether a file that was not recognized, and is not a copy, is to be read from its start.
    fn is_new(&mut self, found: &Found<'_>, recognition: &Recognition<'_>) -> bool {
        if found.is_named() && recognition.originals(found).next().is_none() {
            return true;
        }
        let mut is_of_the_log = found.path.starts_with(&found.log)
            || found.old_dir.is_some() && split(&found.path).1.starts_with(split(&found.log).1);
        for file in &mut self.files {
            if file.record.log == found.log || is_rotated_path(&found.log, &file.record.log) {
                // This may be a copy of the truncated file. The next scan will decide.
                if file.was_just_truncated() {
                    return false;
                }
                // `app-2.log` may belong to another program, unless `app.log` is known to be rotated to such names.
                is_of_the_log |= !file.is_copy() && is_alike(&found.path, &file.record.path);
            }
        }
        found.is_named() || is_of_the_log && Some(found.stat.modified) > found.since
    }

    fn new_record(
        &self,
        found: &Found<'_>,
        origin: String,
        survey: &mut Survey<'_>,
        disk: &dyn Disk,
    ) -> Record {
        // Later scans look for files at this path, and the link may have changed since it was checked.
        let access = Access { is_link_target: true, is_known: true, ..found.access() };
        let link = disk.resolve(&found.log).filter(|target| disk.check_links(target, &access).is_ok());
        Record {
            job: self.job.clone(),
            log: found.log.clone(),
            since: found.since.unwrap_or_else(|| survey.since(found, link.as_deref())),
            link,
            origin,
            ..Record::default()
        }
    }

    /// Records a file whose whole content was sent from another file.
    fn record_copy(
        &mut self,
        found: &Found<'_>,
        head: Print,
        end: Position,
        survey: &mut Survey<'_>,
        now: i64,
        disk: &dyn Disk,
    ) {
        let path = name::display(&found.path);
        tracing::info!(job = self.job, path, "skipped a copy of a file whose lines were already sent");
        let record = self.new_record(found, COPY_ORIGIN.to_owned(), survey, disk);
        let mut file = Known::closed(Record { head, position: end, ..record });
        file.see(found, now);
        self.files.push(file);
    }

    /// Starts reading a file, from its beginning, after the lines that an edit has left in it, or from Promtail's position.
    fn begin(
        &mut self,
        found: &Found<'_>,
        survey: &mut Survey<'_>,
        now: i64,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        let edit = match edit::start_of(self.own_files(), found, now, disk)? {
            Start::Beginning => None,
            Start::After(part, summary) => Some((part, summary)),
            Start::Undecided => return Ok(()),
        };

        // Origin names must be unique. They use the clock because it also advances while the agent is stopped.
        self.newest = now.max(self.newest + 1);
        let mut record = self.new_record(found, format!("{}/{}", self.job, self.newest), survey, disk);
        let sent = self.of_promtail.get(&found.path).filter(|_| found.since.is_none());
        match sent.and_then(|sent| sent.parse().ok()) {
            // For compressed files, Promtail's position is a line count.
            Some(lines) if found.open(disk)?.1 => record.sent_before = lines,
            Some(offset) if offset <= found.stat.size => record.position.offset = offset,
            _ => {}
        }
        if let Some((part, summary)) = edit {
            let path = name::display(&found.path);
            tracing::info!(
                job = self.job,
                path,
                "a file was edited; continuing after the lines that were sent"
            );
            (record.position, record.unchanged, record.summary) = (part.end, part.unchanged, summary);
        }
        let mut file = Known::closed(record);
        file.go_on_in(found, self.encoding, disk, now)?;
        if sent.is_none() {
            file.history_end = self.history_end(found, &file, now);
        }
        self.of_promtail.remove(&found.path);
        if found.since.is_some() {
            let before = self.files.iter_mut().filter(|file| file.record.path == found.path);
            before.for_each(|file| file.is_superseded |= file.missing.is_some());
        }
        self.files.push(file);
        Ok(())
    }

    /// Stops tracking deleted files, and rotated files that were read long ago.
    fn forget(&mut self, now: i64, disk: &dyn Disk) {
        let is_gone =
            |path: &str| disk.stat(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        self.of_promtail.retain(|path, _| !is_gone(path));
        self.files.retain(|file| !(file.is_copy() && file.is_overwritten && file.missing.is_some()));
        let mut stays = Vec::with_capacity(self.files.len());
        for log in self.files.chunk_by_mut(|one, other| one.record.log == other.record.log) {
            let has_file = log.iter().any(|file| file.missing.is_none());
            let is_over =
                log.iter().all(|file| file.is_missing_for(GONE_WAIT, now)) && is_gone(&log[0].record.log);
            let since = read_up_to(log);
            for file in log {
                let is_lost = has_file && !file.is_open() && file.is_missing_for(AWAY_WAIT, now);
                let goes = rotated_and_read(file).map_or(is_lost, |written| Some(written) <= since);
                file.record.since = file.record.since.max(since.unwrap_or(0));
                stays.push(file.is_open() || !(goes || is_over));
            }
        }
        let mut stays = stays.into_iter();
        self.files.retain(|_| stays.next().unwrap_or(true));
    }

    /// Reads the next lines, round-robin across logs and oldest file first. Returns `None` if there are none.
    pub fn read(&mut self, now: i64) -> Option<Chunk> {
        self.read_except(now, &|_| false)
    }

    /// Like [`Self::read`], without the logs that are paused.
    pub(crate) fn read_except(&mut self, now: i64, is_paused: &dyn Fn(&str) -> bool) -> Option<Chunk> {
        self.read_any(
            |file, metrics| if is_paused(&file.record.log) { None } else { file.read(now, metrics) },
        )
    }

    /// Like [`Self::read`], for the files that are gone or volatile. With `is_last`, it includes unfinished lines.
    pub(crate) fn read_missing(&mut self, now: i64, is_last: bool) -> Option<Chunk> {
        self.read_any(|file, metrics| {
            file.is_vanishing().then_some(())?;
            if is_last { file.read_rest(now, metrics) } else { file.read(now, metrics) }
        })
    }

    fn read_any(&mut self, read: impl Fn(&mut Known, &Metrics) -> Option<Chunk>) -> Option<Chunk> {
        let count = self.files.len();
        let begins_log = |at: &usize| *at == 0 || self.files[at - 1].record.log != self.files[*at].record.log;
        let first = (self.turn..count).find(begins_log).unwrap_or(0);
        (first..count).chain(0..first).find_map(|at| {
            self.turn = at + 1;
            read(&mut self.files[at], &self.metrics)
        })
    }

    /// The number of bytes that wait to be read, and when the oldest of them was written. Call it after each scan.
    pub(crate) fn backlog(&mut self, now: i64) -> Option<(u64, i64)> {
        let backlogs = self.own_files().filter_map(|file| file.backlog(now));

        backlogs
            .reduce(|(total, oldest), (bytes, written)| (total.saturating_add(bytes), oldest.min(written)))
    }

    /// Finds the files that were truncated, which otherwise only a read does.
    pub(crate) fn check_truncations(&mut self, now: i64) {
        self.files.iter_mut().for_each(|file| file.check_truncation(now));
    }

    /// Whether files that are gone or volatile may have lines that a restart would lose. The others are closed when they
    /// are idle.
    pub(crate) fn has_unsent_missing(&mut self, now: i64) -> bool {
        let mut has_any = false;
        for file in self.files.iter_mut().filter(|file| file.is_vanishing()) {
            file.close_if_sent(now);
            has_any |= file.has_unsent_lines();
        }

        has_any
    }

    /// Gives up the unread lines of deleted files, which would otherwise keep their disk space forever. With `kept_bytes`, the
    /// file that was deleted first stays readable, and so do later ones up to that size.
    pub(crate) fn discard_deleted(&mut self, now: i64, disk: &dyn Disk, kept_bytes: Option<u64>) {
        let is_deleted = |file: &&mut Known| {
            file.missing.is_some()
                && file.unread_bytes() > 0
                && !file.is_linked()
                && file.has_left_its_path(disk)
        };
        let mut deleted: Vec<&mut Known> = self.files.iter_mut().filter(is_deleted).collect();
        deleted.sort_by_key(|file| file.missing);

        let mut room = kept_bytes.unwrap_or(0);
        for file in deleted.into_iter().skip(usize::from(kept_bytes.is_some())) {
            match room.checked_sub(file.unread_bytes()) {
                Some(rest) => room = rest,
                None => file.discard(now, &self.metrics),
            }
        }
    }

    /// If the last chunk was the first of its file since a restart, returns the lines that precede it.
    pub(crate) fn take_context(&mut self) -> Vec<Bytes> {
        let file = self.turn.checked_sub(1).and_then(|at| self.files.get_mut(at));
        file.map(|file| std::mem::take(&mut file.context)).unwrap_or_default()
    }

    /// The modification time of the last chunk's file.
    pub(crate) fn last_modified(&self) -> Option<i64> {
        self.files.get(self.turn.checked_sub(1)?)?.modified()
    }

    /// The files of this job. Files of other jobs are listed only so that they can be taken over, and those jobs track
    /// them.
    fn own_files(&mut self) -> impl DoubleEndedIterator<Item = &mut Known> {
        self.files.iter_mut().filter(|file| file.record.job == self.job)
    }

    /// Returns the acknowledged position of each file.
    pub fn progress(&mut self) -> Vec<Record> {
        self.own_files().map(Known::progress).collect()
    }

    /// Returns the positions in Promtail's format: an offset for each path, or a line count for a compressed file.
    pub fn offsets(&mut self) -> BTreeMap<String, String> {
        let is_named =
            |file: &&mut Known| file.missing.is_none() && file.seen.is_some_and(|(_, is_named)| is_named);
        let offset = |Record { path, position, sent_before, .. }| {
            let sent =
                if uncompressed(&path).is_some() { position.lines.max(sent_before) } else { position.offset };
            (path, sent.to_string())
        };
        self.own_files().filter(is_named).map(Known::progress).map(offset).collect()
    }
}

/// Removes the logs that the agent has records for from Promtail's positions. The agent wrote those positions itself,
/// and a power failure may have left stale ones for paths that now hold other files.
fn leave_out_known(of_promtail: &mut BTreeMap<String, String>, records: &[Record]) {
    let mut logs: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for record in records {
        of_promtail.remove(&record.path);
        of_promtail.remove(&record.log);
        logs.entry(stem(&record.log)).or_default().insert(&record.log);
    }
    of_promtail
        .retain(|path, _| !logs.get(&stem(path)).into_iter().flatten().any(|log| is_rotated_path(path, log)));
}

/// The modification time of a file that was read to its end and that no target matches.
fn rotated_and_read(file: &Known) -> Option<i64> {
    let is_named = file.seen.map_or(file.record.path == file.record.log, |(_, is_named)| is_named);
    file.record.end.filter(|_| !file.is_open() && !is_named).map(|(_, written)| written)
}

/// Returns a modification time up to which all files of a log were read and no longer need to be tracked.
fn read_up_to(log: &[Known]) -> Option<i64> {
    let mut read: Vec<i64> = log.iter().filter_map(rotated_and_read).collect();
    read.sort_unstable();
    let unread = log.iter().filter(|file| rotated_and_read(file).is_none());
    let unread = unread.map(|file| file.seen.map_or(0, |(stat, _)| stat.modified));
    let kept = unread.fold(read[read.len().checked_sub(ROTATED_KEPT)?], i64::min);
    read.into_iter().take_while(|written| *written < kept).last()
}

#[cfg(test)]
mod tests;
