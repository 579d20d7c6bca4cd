//! Searches the directory of a job for a file that was rotated out of its log's directory, as by logrotate's `olddir`.
//!
//! The search runs once for a missing file, unless the rotation is still in progress. The directory in which it is found is
//! saved with the file, and scans then list it for the rotated files of that log.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use super::copies::COPY_WAIT;
use super::disk::{Access, Disk, OpenFile, Stat};
use super::inflate;
use super::known::{AWAY_WAIT, Known, REPORT_WAIT};
use super::links::is_refusal;
use super::positions::OldDir;
use super::recognize::IDENTICAL_BYTES_MIN;
use super::rotation::{is_below, is_rotated_name, original_names, split};
use super::summary::hash_lines;
use super::survey::{Watched, has_other_log, is_as_new_as};
use super::tail::{Likeness, compare, continues_at};

/// The number of names below one directory that a search examines, nearest first. Each costs a system call.
const ENTRIES_MAX: usize = 20_000;

/// The paths below a directory, by the names of the logs that they may be rotated from.
type Tree = BTreeMap<String, Vec<String>>;

/// Searches for the files that a scan has missed. Returns whether another scan would find some. `own` is the prefix of
/// the agent's own files.
pub(super) fn search<'a>(
    files: impl Iterator<Item = &'a mut Known>,
    own: Option<&str>,
    targets: &[Watched],
    now: i64,
    disk: &dyn Disk,
) -> bool {
    let mut trees: BTreeMap<String, Tree> = BTreeMap::new();
    let mut has_found = false;

    for file in files.filter(|file| file.is_sought(now)) {
        let log = &file.record.log;
        let Some((target, top)) = targets
            .iter()
            .filter(|target| !target.excludes(log))
            .find_map(|target| Some((target, target.pattern.directory_of(log)?)))
        else {
            file.is_searched = true;
            continue;
        };

        let (home, name) = split(log);
        let mut paths: Vec<String> = Vec::new();
        for directory in [home, &top].into_iter().filter(|directory| !directory.is_empty()) {
            let tree = trees.entry(directory.to_owned()).or_insert_with(|| list_tree(directory, disk));
            paths.extend(tree.get(name).into_iter().flatten().cloned());
        }
        paths.sort_unstable();
        paths.dedup();
        paths.retain(|path| {
            let is_own = own.is_some_and(|own| path.starts_with(own));
            split(path).0 != home && !is_own && !target.excludes(path) && !target.pattern.matches(path)
        });

        // After an error, the next scan searches again.
        let Ok(found) = file.find_among(&paths, disk) else { continue };
        // A copy may be compressed before the scan has opened it.
        file.is_searched = found.is_none() || file.is_missing_for(REPORT_WAIT, now);
        has_found |= found.is_some();
        file.record.old_dir = found.or(file.record.old_dir.take());
    }
    has_found
}

impl Known {
    /// Whether the next scan may still find the file.
    pub(super) fn awaits_search(&self, now: i64) -> bool {
        self.is_sought(now) && !self.is_missing_for(REPORT_WAIT, now)
    }

    fn is_sought(&self, now: i64) -> bool {
        let may_have_lines = self.record.path == self.record.log || self.record.end.is_none();

        self.missing.is_some()
            && may_have_lines
            && !(self.is_searched || self.is_copy() || self.is_missing_for(AWAY_WAIT, now))
            && !injected::is("ignores-olddir")
    }

    /// Finds the directory of this file, or of its oldest copy, preferring those below the log's own.
    ///
    /// A short copy does not prove enough to have its directory read. It still shows that nothing is lost if all of it was read.
    fn find_among(&mut self, paths: &[String], disk: &dyn Disk) -> io::Result<Option<OldDir>> {
        let home = split(&self.record.log).0;
        let mut files = Vec::new();
        for path in paths {
            let stat = disk.stat(path)?;
            files.extend(stat.is_file.then_some((!is_below(split(path).0, home), stat, path)));
        }
        files.retain(|(_, stat, path)| self.may_have_become(path, *stat, disk));
        files.sort_by_key(|(is_far, stat, _)| (stat.id != self.record.id, *is_far, stat.modified));

        let (head, position) = self.fingerprint();
        let mut is_first_read = None;
        for (is_far, stat, path) in files {
            let is_known = stat.id == self.record.id;
            let access = Access { log: self.record.log.clone(), is_known, ..Access::default() };
            let (mut text, _) = match disk.open_with(path, &access) {
                Err(error) if is_refusal(&error) => continue,
                file => inflate::open(file?)?,
            };

            // No pattern names this file, so a few equal bytes must not be enough to have it sent.
            let is_comparable = is_known || !is_far || head.length >= IDENTICAL_BYTES_MIN;
            if is_comparable && compare(&mut *text, head, position)? != Likeness::Other {
                return Ok(Some(OldDir { path: split(path).0.to_owned(), since: stat.modified }));
            }
            if is_first_read.is_none() {
                is_first_read = Some(self.has_read_all_of(&mut *text)?);
            }
        }

        self.is_examined |= is_first_read == Some(true) && self.written().is_some();
        Ok(None)
    }

    /// Whether the name and the time of a file fit.
    fn may_have_become(&self, path: &str, stat: Stat, disk: &dyn Disk) -> bool {
        let (head, log) = (self.fingerprint().0, &self.record.log);

        // A scan may have seen the log after `copytruncate`, and so with a later time than its copy.
        let written = self.written().or(self.seen.map(|(stat, _)| stat.modified));
        // A copy has the time at which the copying began, and the program goes on writing until the truncation.
        let margin = if head.length >= IDENTICAL_BYTES_MIN { COPY_WAIT } else { 0 };
        let is_recent =
            written.map_or(head.length > 0, |written| is_as_new_as(stat, written.saturating_sub(margin)));

        stat.id == self.record.id
            || is_recent
                && is_rotated_name(split(path).1, split(log).1)
                && !has_other_log(split(path).0, log, disk)
    }

    /// Whether a file consists of the first lines that were read from this one.
    fn has_read_all_of(&self, text: &mut dyn OpenFile) -> io::Result<bool> {
        let (position, known) = (self.fingerprint().1, &self.summary().lines);
        if known.len() as u64 != position.lines || continues_at(text, position.offset)? {
            return Ok(false);
        }

        let lines = hash_lines(text, position.offset)?;
        Ok(!lines.is_empty() && known.starts_with(&lines))
    }
}

/// Lists a directory and those below it, without following links.
fn list_tree(top: &str, disk: &dyn Disk) -> Tree {
    let (mut tree, mut room) = (Tree::new(), ENTRIES_MAX);
    let mut directories = VecDeque::from([top.to_owned()]);

    while let Some(directory) = directories.pop_front().filter(|_| room > 0) {
        for name in disk.list(&directory).unwrap_or_default().into_iter().take(room) {
            room -= 1;
            let path = format!("{directory}/{name}");
            if disk.is_own_dir(&path) {
                directories.push_back(path);
                continue;
            }

            for log in original_names(&name).into_iter().map(|(log, _)| log).chain([name]) {
                tree.entry(log).or_default().push(path.clone());
            }
        }
    }
    tree
}
