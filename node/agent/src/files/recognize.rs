//! Matches the files on disk to the files that were already read.
//!
//! A known file matches at most one file on disk, which must start with the content that was read. If several do, the
//! choice does not matter: the others are read from the start, so every line is sent as often as it was written. Files
//! with the most known content are matched first.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use encoding_rs::Encoding;

use super::disk::{Disk, FileId};
use super::known::{AWAY_WAIT, Known};
use super::rotation::{
    is_backup, is_below, is_derived, is_renumbered, is_rotated_path, original_names, split, stem,
    uncompressed,
};
use super::survey::Found;
use super::tail::{Likeness, Position, compare, continues_at, end_of, head_of};

/// A file that replaces an identical one below this size is read again: a program may write the same message every time.
pub(super) const IDENTICAL_BYTES_MIN: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Free,
    /// Claimed by the known file with this index.
    Taken(usize),
    /// The file is unreadable, so it is unknown whether it was already read.
    Unreadable,
}

/// The files found by one scan, and which of them are matched to known files.
pub(super) struct Recognition<'a> {
    pub(super) found: &'a [Found<'a>],
    disk: &'a dyn Disk,
    claims: Vec<Claim>,
    by_id: BTreeMap<FileId, Vec<usize>>,
    /// Files by the part of their name that rotation preserves, shortest path first.
    by_stem: BTreeMap<String, Vec<usize>>,
    /// Unclaimed files by the names of the logs that they may have been moved from.
    by_log_name: OnceCell<BTreeMap<String, Vec<usize>>>,
    /// Why files could not be read, by path.
    pub(super) errors: BTreeMap<String, io::Error>,
}

impl<'a> Recognition<'a> {
    /// Starts with all files unclaimed.
    pub(super) fn of(found: &'a [Found<'a>], disk: &'a dyn Disk) -> Self {
        let (mut by_id, mut by_stem) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (at, file) in found.iter().enumerate() {
            by_id.entry(file.stat.id).or_default().push(at);
            by_stem.entry(stem(&file.log)).or_default().push(at);
        }
        by_stem.values_mut().for_each(|alike| alike.sort_by_key(|at| found[*at].path.len()));
        Recognition {
            found,
            disk,
            claims: vec![Claim::Free; found.len()],
            by_id,
            by_stem,
            by_log_name: OnceCell::new(),
            errors: BTreeMap::new(),
        }
    }

    /// Finds the known files on disk and resumes reading them. A file that another job has read is taken over if this
    /// scan found it.
    pub(super) fn recognize(
        &mut self,
        known: &mut [Known],
        job: &str,
        encoding: &'static Encoding,
        now: i64,
    ) {
        let mut sought = Vec::new();
        for (index, file) in known.iter_mut().enumerate() {
            let same = self.untaken(self.by_id.get(&file.record.id));
            if let Some(at) = same.first().filter(|_| file.record.job == job) {
                file.watch_for_rewrite(&self.found[*at], self.disk, now);
            }

            match same.into_iter().find(|at| file.record.job == job && file.is_surely(&self.found[*at])) {
                Some(at) => {
                    file.see(&self.found[at], now);
                    self.claims[at] = Claim::Taken(index);
                }
                None => {
                    file.look_inside();
                    file.missing.get_or_insert(now);
                    sought.push((index, file));
                }
            }
        }
        if !self.claims.contains(&Claim::Free) {
            return;
        }
        sought.sort_by_cached_key(|(_, file)| {
            let (head, position) = file.fingerprint();
            (file.record.job != job, file.is_copy(), Reverse(head.length.max(position.offset)))
        });
        for (index, file) in sought {
            // A later file with the same ID may have the same text too.
            let has_other_text = file.is_emptied() || file.is_overwritten && file.is_superseded;
            let mut candidates = self.untaken(self.by_id.get(&file.record.id).filter(|_| !has_other_text));
            // Without a creation time, a file under another name may be a copy that reuses the inode number.
            let may_be_reused = |at: &mut usize| {
                file.record.job == job && file.record.id.born == 0 && self.found[*at].path != file.record.path
            };
            let renamed: Vec<usize> = candidates.extract_if(.., may_be_reused).collect();
            // Try the same ID first: most files have only grown, and their directory may hold thousands of similar
            // names.
            let mut taken = self.try_in(file, &candidates, encoding, now);
            if taken.is_some() {
                job.clone_into(&mut file.record.job);
            } else if file.record.job == job {
                file.is_overwritten |= !candidates.is_empty() && file.missing.is_some();
                candidates = self.untaken(self.by_stem.get(&stem(&file.record.log)));
                candidates.retain(|at| may_have_become(file, &self.found[*at], self.disk, now));
                candidates.extend(self.moved(file, now));
                // It was already searched for. A few equal bytes in a later file do not show that it has come back.
                // Every file begins like a rotated one that is empty.
                let known_bytes = file.fingerprint().0.length;
                if file.is_superseded && known_bytes < IDENTICAL_BYTES_MIN
                    || known_bytes == 0 && file.record.path != file.record.log
                {
                    candidates.clear();
                }
                candidates.extend(renamed);
                candidates
                    .sort_unstable_by_key(|at| (is_backup(&self.found[*at].path, &file.record.log), *at));
                candidates.dedup();
                taken = self.try_in(file, &candidates, encoding, now);
            }
            if let Some(at) = taken {
                self.claims[at] = Claim::Taken(index);
            }
        }
    }

    /// The index of the known file that has claimed a file.
    pub(super) fn reader(&self, at: usize) -> Option<usize> {
        match self.claims[at] {
            Claim::Taken(index) => Some(index),
            Claim::Free | Claim::Unreadable => None,
        }
    }

    fn untaken(&self, some: Option<&Vec<usize>>) -> Vec<usize> {
        some.into_iter().flatten().copied().filter(|at| self.reader(*at).is_none()).collect()
    }

    /// Files that a missing file may have become under a derived name in any directory, as with logrotate's `olddir`.
    fn moved(&self, file: &Known, now: i64) -> Vec<usize> {
        if file.is_missing_for(AWAY_WAIT, now) {
            return Vec::new();
        }
        let by_log_name = self.by_log_name.get_or_init(|| {
            let mut index = BTreeMap::<_, Vec<_>>::new();
            for (at, found) in self.found.iter().enumerate().filter(|(at, _)| self.reader(*at).is_none()) {
                let name = split(&found.path).1;
                for log in original_names(name).into_iter().map(|(log, _)| log).chain([name.to_owned()]) {
                    index.entry(log).or_default().push(at);
                }
            }
            index
        });
        let ((home, log), is_long) = (split(&file.record.log), file.fingerprint().0.is_whole());
        let mut candidates = self.untaken(by_log_name.get(log));
        candidates.retain(|at| {
            let (directory, name) = split(&self.found[*at].path);
            if self.found[*at].stat.id == file.record.id || directory == home {
                return name != log && self.found[*at].stat.id != file.record.id;
            }
            if name == log {
                return is_long && is_below(directory, home);
            }
            let is_near = is_below(directory, home) || directory == split(&file.record.path).0;
            // A directory that has a log of this name holds that log's rotated files.
            (is_long || is_near) && self.disk.stat(&format!("{directory}/{log}")).is_err()
        });
        candidates
    }

    /// Resumes reading in the first candidate that contains what was read, and returns its index.
    fn try_in(
        &mut self,
        file: &mut Known,
        candidates: &[usize],
        encoding: &'static Encoding,
        now: i64,
    ) -> Option<usize> {
        let mut shorter = None;
        for (tried, &at) in candidates.iter().enumerate() {
            let found = &self.found[at];
            let taken = self.likeness(file, found).and_then(|likeness| match likeness {
                Likeness::Same if file.is_copy() => {
                    file.see(found, now);
                    Ok(Some(at))
                }
                Likeness::Same => {
                    let longest = self.longest(at, &candidates[tried + 1..], &file.record.log);
                    if file.is_archived_in(&self.found[longest], self.disk)? {
                        file.see(&self.found[longest], now);
                    } else {
                        file.go_on_in(&self.found[longest], encoding, self.disk, now)?;
                    }
                    Ok(Some(longest))
                }
                // Lines may have been written and read after the file was copied or compressed.
                Likeness::Shorter | Likeness::Other => {
                    let log = &file.record.log;
                    let is_prefix = (is_rotated_from(found, log) || is_derived(&found.path, log))
                        && (likeness == Likeness::Shorter && file.may_end_early_in(found)
                            || file.is_archived_in(found, self.disk)?);
                    shorter = shorter.or(is_prefix.then_some(at));
                    Ok(None)
                }
            });
            match taken {
                Ok(Some(at)) => return Some(at),
                Ok(None) => {}
                Err(error) => {
                    self.errors.insert(found.path.clone(), error);
                    (self.claims[at], file.missing) = (Claim::Unreadable, None);
                }
            }
        }
        file.see(&self.found[shorter?], now);
        shorter
    }

    fn likeness(&self, file: &Known, found: &Found<'_>) -> io::Result<Likeness> {
        let ((head, position), (mut text, is_compressed)) = (file.fingerprint(), found.open(self.disk)?);
        if injected::is("knows-files-by-inode") && found.stat.id == file.record.id {
            return Ok(Likeness::Same);
        }
        let likeness = compare(&mut *text, head, position)?;
        // The record of a copy is valid only for exactly that content.
        let is_other =
            file.is_copy() && (likeness != Likeness::Same || continues_at(&mut *text, position.offset)?);
        // A job's next output can differ from its last one anywhere. A log that has grown further needs no such check.
        let has_grown =
            file.summary().has_grown && found.stat.id == file.record.id && found.stat.size > position.offset;
        let is_suspect =
            likeness == Likeness::Same && found.path == file.record.log && !is_compressed && !has_grown;
        let is_other = is_other || is_suspect && file.summary().differs_from(&mut *text, position.offset)?;
        Ok(if is_other { Likeness::Other } else { likeness })
    }

    /// If `first` is a copy of one of the other files, returns that file instead.
    fn longest(&self, first: usize, others: &[usize], log: &str) -> usize {
        let is_backup = |at: usize| is_backup(&self.found[at].path, log);
        let extends = |part: usize, whole: usize| {
            // If the rotated file only holds the same banner as the current one, it is then read as a new file.
            let may_be_equal = is_backup(part) && !is_backup(whole) || self.found[whole].path == log;
            let (mut part, is_compressed) = self.found[part].open(self.disk)?;
            let (mut whole, _) = self.found[whole].open(self.disk)?;
            let head = head_of(&mut *part)?;
            if head.length == 0 || compare(&mut *whole, head, Position::default())? != Likeness::Same {
                return Ok(false);
            }
            let end = end_of(&mut *part, is_compressed)?;
            io::Result::Ok(
                compare(&mut *whole, head, end)? == Likeness::Same
                    && (may_be_equal || continues_at(&mut *whole, end.offset)?),
            )
        };
        others
            .iter()
            .copied()
            .fold(first, |best, at| if extends(best, at).unwrap_or(false) { at } else { best })
    }

    /// The unclaimed files, oldest first.
    pub(super) fn unknown(&self) -> impl Iterator<Item = &'a Found<'a>> {
        self.found
            .iter()
            .zip(&self.claims)
            .filter(|(_, claim)| **claim == Claim::Free)
            .map(|(found, _)| found)
    }

    /// The files from which `of` may have been rotated or compressed, judging by its name.
    pub(super) fn originals(&self, of: &Found<'_>) -> impl Iterator<Item = &'a Found<'a>> {
        let alike = self.by_stem.get(&stem(&of.log)).into_iter().flatten().map(|at| &self.found[*at]);
        let shorter = alike.take_while(|other| !of.is_named() || other.path.len() < of.path.len());
        shorter
            .filter(|other| is_rotated_from(of, &other.path) || uncompressed(&of.path) == Some(&other.path))
    }
}

fn is_rotated_from(found: &Found<'_>, log: &str) -> bool {
    if found.is_named() { is_rotated_path(&found.path, log) } else { found.log == log }
}

/// Whether a file with a different ID is worth comparing. A few equal lines prove little, so more evidence is required.
fn may_have_become(file: &Known, found: &Found<'_>, disk: &dyn Disk, now: i64) -> bool {
    let (before, id) = (file.record.id, found.stat.id);
    let is_remounted = (before.inode, before.born) == (id.inode, id.born);
    let is_rotated = is_rotated_from(found, &file.record.log)
        || uncompressed(&found.path).is_some()
        || is_renumbered(&found.path, &file.record.path) && disk.stat(&file.record.path).is_ok();
    let is_replaced = found.path == file.record.path && may_be_replacement(file, found, now);
    before != id && (is_remounted || is_replaced || is_rotated && !file.is_missing_for(AWAY_WAIT, now))
}

/// Whether the file now at a known file's path may be a newer copy of it, as rsync makes.
fn may_be_replacement(file: &Known, found: &Found<'_>, now: i64) -> bool {
    let (head, position) = file.fingerprint();
    if head.is_whole() {
        return true;
    }
    // A short file may hold only a banner. It was rotated if it exists elsewhere, or if its path was vacant for a while.
    let modified = file.seen.map(|(stat, _)| stat.modified).or(file.record.end.map(|(_, modified)| modified));
    let is_copy = found.stat.size > position.offset
        || position.offset >= IDENTICAL_BYTES_MIN
        || modified == Some(found.stat.modified);
    is_copy && file.missing == Some(now) && !file.is_linked()
}
