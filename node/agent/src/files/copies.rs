//! Detects copies of files that are already being read, so that their lines are not sent twice.
//!
//! A file is a copy if its name is derived from a log's name and its whole content is a prefix of one of that log's
//! files. It stays pending until the reader of the original has delivered all of that content, because the original may
//! still be truncated, and reading then continues in the copy. After that the copy is recorded in the positions. If it
//! ever changes, the record is discarded and the file is examined again, so a file that merely began like another one is
//! read from its start.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;

use super::disk::{Disk, FileId, Stat};
use super::known::{Known, SECOND};
use super::recognize::Recognition;
use super::rotation::{NameMatch, is_below, is_numbered, original_names, rsync_target, split, uncompressed};
use super::survey::Found;
use super::tail::{Likeness, Position, Print, compare, end_of, head_of};

/// How long a file must stay unchanged before it is assumed to be completely written.
pub(super) const COPY_WAIT: i64 = 10 * SECOND;
/// How long a temporary file of rsync is ignored. It normally gets its final name long before.
const TRANSFER_WAIT: i64 = 300 * SECOND;
/// A compressed file above this size is not decompressed for comparison while it is still growing.
const GROWING_ARCHIVE_BYTES_MAX: u64 = 8 << 20;
/// Number of later rotated files of a log that a possible copy is compared with.
const LATER_FILES_MAX: usize = 4;
/// If more directories contain a log of the same name, only parent directories are searched for an original.
const DIRECTORIES_MAX: usize = 16;

/// What to do with a file that has not been read.
pub(super) enum Decision {
    /// It is not a copy.
    Read,
    /// Decide at a later scan.
    Wait,
    /// All of its content has been delivered. Holds the fingerprints of its start and its end.
    Skip(Print, Position),
}

/// A file for which the decision was [`Decision::Wait`].
#[derive(Debug)]
pub(super) struct Pending {
    stat: Stat,
    first_seen: i64,
    unchanged_since: i64,
    prefix: Option<Prefix>,
}

/// The result of a comparison that found a file to be a prefix of another one.
#[derive(Debug)]
struct Prefix {
    head: Print,
    end: Position,
    /// The origin of the reader of the original, and the file that it was reading.
    origin: String,
    id: FileId,
}

/// A file that another one may be a copy of.
#[derive(Clone, Copy)]
struct Candidate {
    at: usize,
    name_match: NameMatch,
    /// Whether it is the file that currently has the log's name.
    is_current: bool,
    /// Whether the name of the copy is one that rotation also gives to older files of the log.
    may_be_rotated: bool,
}

/// Files by the name of their log and then by directory, oldest first.
type Logs = BTreeMap<String, BTreeMap<String, Vec<usize>>>;

/// Decides about the unread files of one scan.
pub(super) struct CopyDetector<'a> {
    recognition: &'a Recognition<'a>,
    disk: &'a dyn Disk,
    now: i64,
    previous: BTreeMap<FileId, Pending>,
    /// The state to pass to the next scan.
    pub(super) pending: BTreeMap<FileId, Pending>,
    logs: OnceCell<Logs>,
    by_origin: OnceCell<BTreeMap<String, usize>>,
}

impl<'a> CopyDetector<'a> {
    pub(super) fn new(
        recognition: &'a Recognition<'a>,
        disk: &'a dyn Disk,
        previous: BTreeMap<FileId, Pending>,
        now: i64,
    ) -> Self {
        let (pending, logs, by_origin) = (BTreeMap::new(), OnceCell::new(), OnceCell::new());
        CopyDetector { recognition, disk, now, previous, pending, logs, by_origin }
    }

    pub(super) fn decide(&mut self, file: &Found<'_>, known: &mut [Known]) -> io::Result<Decision> {
        let (stat, now) = (file.stat, self.now);
        // Two targets may name the same file.
        let before = self.previous.remove(&stat.id).or_else(|| self.pending.remove(&stat.id));
        let mut pending = match before {
            Some(before) if before.stat == stat => before,
            before => {
                let first_seen = before.map_or(now, |before| before.first_seen);
                Pending { stat, first_seen, unchanged_since: now, prefix: None }
            }
        };
        let decision = self.examine(file, &mut pending, known);
        if !matches!(decision, Ok(Decision::Skip(..))) {
            self.pending.insert(stat.id, pending);
        }
        decision
    }

    fn examine(&self, file: &Found<'_>, pending: &mut Pending, known: &mut [Known]) -> io::Result<Decision> {
        let is_complete = self.now - pending.unchanged_since >= COPY_WAIT;
        let is_transfer = rsync_target(&file.path)
            .is_some_and(|(target, is_random)| is_random || self.disk.stat(&target).is_ok());
        if is_transfer && self.now - pending.first_seen < TRANSFER_WAIT {
            return Ok(Decision::Wait);
        }
        if let Some(prefix) = &pending.prefix {
            let index =
                || known.iter().enumerate().map(|(at, file)| (file.record.origin.clone(), at)).collect();
            let reader = self.by_origin.get_or_init(index).get(&prefix.origin).copied();
            if let Some(decision) = reader.and_then(|at| prefix.decide(&mut known[at])) {
                return Ok(decision);
            }
            pending.prefix = None;
        }
        let candidates = self.candidates(file, known);
        let found = self.recognition.found;
        let is_source = |candidate: &Candidate| uncompressed(&file.path) == Some(&found[candidate.at].path);
        if !is_complete && candidates.iter().any(is_source) {
            return Ok(Decision::Wait);
        }
        let decision = self.compare_with(&candidates, file, pending, known, is_complete)?;
        if matches!(decision, Decision::Read) {
            // If the log was truncated just now, this may be its copy. The next scan will then continue in it.
            for candidate in candidates.iter().filter(|candidate| candidate.is_current) {
                if self.recognition.reader(candidate.at).is_some_and(|at| known[at].was_just_truncated()) {
                    return Ok(Decision::Wait);
                }
            }
        }
        Ok(decision)
    }

    fn compare_with(
        &self,
        candidates: &[Candidate],
        file: &Found<'_>,
        pending: &mut Pending,
        known: &mut [Known],
        is_complete: bool,
    ) -> io::Result<Decision> {
        if candidates.is_empty() {
            return Ok(Decision::Read);
        }
        let (mut text, is_compressed) = file.open(self.disk)?;
        let head = head_of(&mut *text)?;
        if !is_complete && text.damage().is_some() {
            return Ok(Decision::Wait);
        }
        if head.length == 0 {
            let may_be_copy =
                !is_compressed && candidates.iter().any(|one| one.name_match == NameMatch::Certain);
            return Ok(if may_be_copy && file.stat.size < 8 { Decision::Wait } else { Decision::Read });
        }
        let mut end = None;
        for candidate in candidates {
            let original = &self.recognition.found[candidate.at];
            if !is_plausible(candidate, file, head, original) {
                continue;
            }
            let mut whole = match original.open(self.disk) {
                Ok((whole, _)) => whole,
                Err(_) if is_complete => continue,
                Err(_) => return Ok(Decision::Wait),
            };
            if compare(&mut *whole, head, Position::default())? != Likeness::Same {
                continue;
            }
            if is_compressed && !is_complete && file.stat.size > GROWING_ARCHIVE_BYTES_MAX {
                return Ok(Decision::Wait);
            }
            let end = match end {
                Some(end) => end,
                None => *end.insert(end_of(&mut *text, is_compressed)?),
            };
            let is_prefix =
                injected::is("compares-copies-by-head") || compare(&mut *whole, head, end)? == Likeness::Same;
            // A program may write the same text into every file. An original would have grown, or not changed at all.
            let is_rewritten = candidate.may_be_rotated
                && original.stat.size == end.offset
                && original.stat.modified > file.stat.modified;
            if !is_prefix || is_rewritten {
                continue;
            }
            let Some(reader) = self.recognition.reader(candidate.at) else {
                // Normally the original has a reader at the next scan.
                if is_complete { continue } else { return Ok(Decision::Wait) }
            };
            let reader = &mut known[reader];
            if reader.was_just_truncated() {
                return Ok(Decision::Wait);
            }
            let prefix = Prefix { head, end, origin: reader.record.origin.clone(), id: reader.record.id };
            return Ok(pending.prefix.insert(prefix).decide(reader).unwrap_or(Decision::Wait));
        }
        Ok(Decision::Read)
    }

    /// The files that `file` may be a copy of, judging by its name. Those that have a reader come first.
    fn candidates(&self, file: &Found<'_>, known: &[Known]) -> Vec<Candidate> {
        let (logs, found) = (self.logs.get_or_init(|| self.index(known)), self.recognition.found);
        let (directory, name) = split(&file.path);
        let mut candidates = Vec::new();
        for (log, name_match) in
            original_names(name).into_iter().chain([(name.to_owned(), NameMatch::Possible)])
        {
            let Some(directories) = logs.get(&log) else { continue };
            let may_be_rotated = is_numbered(name, &log);
            let mut add =
                |home: &str, name_match: NameMatch| {
                    let Some(files) = directories.get(home) else { return false };
                    let path = format!("{home}/{log}");
                    let current = files.iter().copied().rfind(|at| found[*at].path == path);
                    let later = files.partition_point(|at| found[*at].stat.modified < file.stat.modified);
                    let near = files.iter().copied().skip(later.saturating_sub(1)).take(LATER_FILES_MAX + 2);
                    // Two unread files must not wait for each other.
                    let is_usable = |at: &usize| {
                        let is_later = found[*at].stat.modified > file.stat.modified;
                        let goes_first =
                            is_numbered(split(&found[*at].path).1, &log) && (is_later || !may_be_rotated);
                        Some(*at) != current
                            && (home == directory && goes_first || self.recognition.reader(*at).is_some())
                    };
                    let all = current.into_iter().chain(near.filter(is_usable));
                    candidates.extend(all.filter(|at| found[*at].stat.id != file.stat.id).map(|at| {
                        Candidate { at, name_match, is_current: Some(at) == current, may_be_rotated }
                    }));
                    current.is_some()
                };
            if log != name && add(directory, name_match) {
                continue;
            }
            for (end, _) in directory.rmatch_indices('/') {
                add(&directory[..end], name_match);
            }
            if log != name && directories.len() <= DIRECTORIES_MAX {
                for home in directories.keys().filter(|home| *home != directory && !is_below(directory, home))
                {
                    add(home, NameMatch::Possible);
                }
            }
        }
        candidates.sort_by_key(|candidate| self.recognition.reader(candidate.at).is_none());
        candidates
    }

    fn index(&self, known: &[Known]) -> Logs {
        let mut logs = Logs::new();
        for (at, file) in self.recognition.found.iter().enumerate() {
            let mut add = |(directory, name): (&str, &str)| {
                let files = logs.entry(name.to_owned()).or_default().entry(directory.to_owned()).or_default();
                if files.last() != Some(&at) {
                    files.push(at);
                }
            };
            let (directory, name) = split(&file.path);
            add((directory, name));
            add(split(self.recognition.reader(at).map_or(&file.log, |reader| &known[reader].record.log)));
            for (log, name_match) in original_names(name) {
                if name_match == NameMatch::Certain {
                    add((directory, &log));
                }
            }
        }
        logs
    }
}

impl Prefix {
    /// Returns `None` if the reader can no longer deliver the content of the copy.
    fn decide(&self, reader: &mut Known) -> Option<Decision> {
        if reader.progress().position.offset >= self.end.offset {
            reader.copied_bytes = reader.copied_bytes.max(self.end.offset);
            return Some(Decision::Skip(self.head, self.end));
        }
        let is_read = reader.fingerprint().1.offset >= self.end.offset;
        (is_read || reader.missing.is_none() && reader.record.id == self.id).then_some(Decision::Wait)
    }
}

/// Whether the names, length and file times are consistent with `copy` being made from `original`. If it is unclear,
/// both files are read.
fn is_plausible(candidate: &Candidate, copy: &Found<'_>, head: Print, original: &Found<'_>) -> bool {
    let is_long = head.is_whole();
    if !is_long && candidate.name_match == NameMatch::Possible {
        return false;
    }
    if !candidate.may_be_rotated {
        return true;
    }
    // A rotated file that holds only a program's banner is a prefix of the next file, but older than it.
    let (born, written) = (original.stat.id.born, copy.stat.modified);
    let existed = match uncompressed(&original.path) {
        Some(_) => is_long,
        None => born < written.max(copy.stat.id.born) && born <= written || is_long && born == written,
    };
    existed && (candidate.is_current || written <= original.stat.modified)
}
