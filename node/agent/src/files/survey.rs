//! Lists the files that match the targets, and their rotated versions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::labels::Labels;

use super::disk::{Access, Disk, FileId, OpenFile, Stat, has_directory};
use super::inflate;
use super::pattern::Pattern;
use super::positions::OldDir;
use super::rotation::{NameMatch, is_below, is_rotated_name, original_names, split};

/// A set of files to read, and their labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// A glob pattern of paths to read.
    pub path: String,
    /// A glob pattern of paths to exclude, or empty.
    pub exclude: String,
    /// Labels of all lines.
    pub labels: Labels,
}

/// A target with its compiled patterns.
#[derive(Debug)]
pub(super) struct Watched {
    /// A number that is unique within the job.
    pub(super) number: u64,
    pub(super) target: Target,
    pub(super) pattern: Pattern,
    pub(super) exclude: Option<Pattern>,
    /// The time of the last scan, in nanoseconds since the Unix epoch.
    pub(super) looked: Option<i64>,
}

impl Watched {
    pub(super) fn excludes(&self, path: &str) -> bool {
        self.exclude.as_ref().is_some_and(|exclude| exclude.matches(path))
    }
}

/// A summary of the files that have had one path.
#[derive(Debug, Default)]
pub(super) struct Log<'a> {
    /// As [`Record::since`](super::positions::Record::since).
    pub(super) since: i64,
    /// Where the path has led, if it has a symbolic link.
    pub(super) links: BTreeSet<&'a str>,
    /// The other directories that have its rotated files, each with its [`OldDir::since`].
    pub(super) old_dirs: BTreeMap<&'a str, i64>,
    pub(super) ids: BTreeSet<FileId>,
    /// The files that the last scan found and accepted, with their paths.
    pub(super) accepted: BTreeSet<(FileId, &'a str)>,
    /// Whether any of the files existed recently.
    pub(super) is_recent: bool,
}

/// A file found by a scan.
#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) target: &'a Watched,
    pub(super) path: String,
    pub(super) stat: Stat,
    /// The path that the file was rotated from, or its own path if the target matches it.
    pub(super) log: String,
    /// As [`Log::since`], or `None` for a new log.
    pub(super) since: Option<i64>,
    /// Its directory, if the file was found as a rotated file outside of the log's own.
    pub(super) old_dir: Option<OldDir>,
    /// As [`Access::is_link_target`].
    is_link_target: bool,
    /// As [`Access::is_known`].
    is_known: bool,
}

impl Found<'_> {
    /// Whether the target matches the file's path.
    pub(super) fn is_named(&self) -> bool {
        self.path == self.log
    }

    pub(super) fn access(&self) -> Access {
        let Found { is_link_target, is_known, .. } = *self;

        Access { log: self.log.clone(), is_link_target, is_known, is_allowed: false }
    }

    /// Opens the file, decompressing it if needed. Also returns whether it is compressed.
    pub(super) fn open(&self, disk: &dyn Disk) -> io::Result<(Box<dyn OpenFile>, bool)> {
        let file = disk.open_with(&self.path, &self.access())?;
        match file.stat()?.id == self.stat.id {
            true => inflate::open(file),
            false => Err(io::ErrorKind::NotFound.into()), // The file was just rotated.
        }
    }
}

/// The files that a scan left out because of their links.
#[derive(Debug, Default)]
pub(super) struct Refused {
    /// By path.
    pub(super) errors: BTreeMap<String, io::Error>,
    ids: BTreeSet<FileId>,
    /// The logs that still lead to such a file.
    logs: BTreeSet<String>,
}

impl Refused {
    pub(super) fn contains(&self, log: &str, id: FileId) -> bool {
        self.ids.contains(&id) && self.logs.contains(log)
    }

    fn add(&mut self, found: &Found<'_>, error: io::Error) {
        let is_new = self.ids.insert(found.stat.id);

        if !found.is_link_target {
            self.logs.insert(found.log.clone());
        }
        // The error of a link also stands for its target.
        if is_new || !found.is_link_target {
            self.errors.insert(found.path.clone(), error);
        }
    }
}

/// One scan of the file system. Each directory is listed once.
pub(super) struct Survey<'a> {
    disk: &'a dyn Disk,
    listed: BTreeMap<String, BTreeSet<String>>,
    /// The start of a recent [gap](super::gap) between scans.
    gap_start: Option<i64>,
    pub(super) refused: Refused,
}

impl<'a> Survey<'a> {
    pub(super) fn of(disk: &'a dyn Disk, gap_start: Option<i64>) -> Self {
        Survey { disk, listed: BTreeMap::new(), gap_start, refused: Refused::default() }
    }

    /// Returns the files of all targets, once per target and oldest first. Paths that begin with `own` are excluded.
    pub(super) fn files<'t>(
        &mut self,
        targets: &'t [Watched],
        logs: &BTreeMap<&str, Log<'_>>,
        own: Option<&str>,
    ) -> Vec<Found<'t>> {
        let mut all = Vec::new();
        let mut named: BTreeMap<&str, Vec<&Watched>> = BTreeMap::new();
        let after_gap: Option<(i64, BTreeSet<&str>)> =
            self.gap_start.map(|start| (start, logs.keys().map(|path| split(path).1).collect()));

        for target in targets {
            let is_wanted =
                |path: &String| !target.excludes(path) && !own.is_some_and(|own| path.starts_with(own));
            let paths = target.pattern.find(self.disk).into_iter().filter(is_wanted);
            for (path, stat) in paths.filter_map(|path| file(self.disk, path)) {
                let known = logs.get_key_value(path.as_str());
                known.inspect(|(path, _)| named.entry(path).or_default().push(target));
                all.push(Found {
                    target,
                    log: path.clone(),
                    path,
                    stat,
                    since: known.map(|(_, log)| log.since),
                    old_dir: None,
                    is_link_target: false,
                    is_known: known.is_some_and(|(_, log)| log.ids.contains(&stat.id)),
                });
            }
            if let Some((start, known_names)) = &after_gap {
                all.extend(self.of_unseen_logs(target, *start, known_names, &is_wanted));
            }
        }
        for (path, log) in logs {
            // Removing a link to a directory ends the collection of its files.
            let follows_links =
                !log.links.is_empty() && (named.contains_key(path) || has_directory(self.disk, path));

            let would_name =
                |target: &&Watched| log.is_recent && target.pattern.matches(path) && !target.excludes(path);
            for target in named.remove(path).unwrap_or_else(|| targets.iter().filter(would_name).collect()) {
                let mut files = self.rotated(path);
                let beside = files.len();
                for link in log.links.iter().filter(|_| follows_links) {
                    files.extend(file(self.disk, (*link).to_owned()));
                    files.extend(self.rotated(link));
                }
                let found = |(at, (rotated, stat)): (usize, (String, Stat))| Found {
                    target,
                    path: rotated,
                    stat,
                    log: (*path).to_owned(),
                    since: Some(log.since),
                    old_dir: None,
                    is_link_target: at >= beside,
                    is_known: log.ids.contains(&stat.id),
                };
                let files =
                    files.into_iter().enumerate().map(found).chain(self.in_old_dirs(target, path, log));
                all.extend(files.filter(|found| found.stat.modified > log.since || found.is_known));
            }
        }
        let mut seen = BTreeSet::new();
        // A refused link must not hide the other names of its file.
        all.retain(|found| {
            let key = (found.target.number, found.stat.id);
            !seen.contains(&key) && self.accepts(found, logs) && seen.insert(key)
        });
        all.sort_by_key(|found| (found.stat.modified, found.is_named()));
        all
    }

    /// Returns the files of the log at `path` that were rotated into other directories.
    fn in_old_dirs<'t>(&mut self, target: &'t Watched, path: &str, log: &Log<'_>) -> Vec<Found<'t>> {
        let mut all = Vec::new();

        for (&directory, &since) in &log.old_dirs {
            let moved = format!("{directory}/{}", split(path).1);
            let is_shared = has_other_log(directory, path, self.disk);

            for (rotated, stat) in self.rotated(&moved).into_iter().chain(file(self.disk, moved)) {
                let is_known = log.ids.contains(&stat.id);
                if (is_known || !is_shared && is_as_new_as(stat, since)) && !target.excludes(&rotated) {
                    all.push(Found {
                        target,
                        path: rotated,
                        stat,
                        log: path.to_owned(),
                        since: Some(log.since),
                        old_dir: Some(OldDir { path: directory.to_owned(), since }),
                        is_link_target: false,
                        is_known,
                    });
                }
            }
        }
        all
    }

    /// Returns the rotated files from the time after `since` whose logs were never seen and no longer exist.
    ///
    /// `known` has the file names of the known logs. In another directory, a file with such a name is probably
    /// an archive or a backup.
    fn of_unseen_logs<'t>(
        &self,
        target: &'t Watched,
        since: i64,
        known: &BTreeSet<&str>,
        is_wanted: &dyn Fn(&String) -> bool,
    ) -> Vec<Found<'t>> {
        let find = |path: String| {
            let (directory, name) = split(&path);
            let originals = original_names(name).into_iter();
            let log: String = originals
                .filter(|(log, how)| *how == NameMatch::Certain && is_rotated_name(name, log))
                .map(|(log, _)| format!("{directory}/{log}"))
                .find(|log| target.pattern.matches(log))?;
            if target.pattern.matches(&path) || known.contains(split(&log).1) || !is_wanted(&log) {
                return None;
            }

            let (path, stat) = file(self.disk, path).filter(|(_, stat)| stat.modified > since)?;
            let is_gone: bool = self.disk.stat(&log).is_err();
            is_gone.then_some(Found {
                target,
                path,
                stat,
                log,
                since: Some(since),
                old_dir: None,
                is_link_target: false,
                is_known: false,
            })
        };

        target.pattern.neighbors(self.disk).into_iter().filter_map(find).collect()
    }

    /// Checks the links of a file that is new at its path. Every open checks them again, so others need no check here.
    fn accepts(&mut self, found: &Found<'_>, logs: &BTreeMap<&str, Log<'_>>) -> bool {
        let file = (found.stat.id, found.path.as_str());
        if logs.get(found.log.as_str()).is_some_and(|log| log.accepted.contains(&file)) {
            return true;
        }

        self.disk
            .check_links(&found.path, &found.access())
            .map_err(|error| self.refused.add(found, error))
            .is_ok()
    }

    /// For a new log, returns the time up to which its rotated files predate the agent's reading of it.
    pub(super) fn since(&mut self, found: &Found<'_>, link: Option<&str>) -> i64 {
        let rotated = link.into_iter().chain([found.log.as_str()]).flat_map(|path| self.rotated(path));
        let latest = rotated.map(|(_, stat)| stat.modified).max().unwrap_or(0);

        [found.target.looked, self.gap_start].into_iter().flatten().fold(latest, i64::min)
    }

    /// Returns the files whose names are rotated forms of `path`.
    fn rotated(&mut self, path: &str) -> Vec<(String, Stat)> {
        let ((directory, name), disk) = (split(path), self.disk);
        let list = || disk.list(&format!("{directory}/")).unwrap_or_default().into_iter().collect();
        let names = self.listed.entry(directory.to_owned()).or_insert_with(list);
        let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
        let near = names.range(stem.to_owned()..).take_while(|other| other.starts_with(stem));
        let rotated = near.filter(|other| is_rotated_name(other, name));
        rotated.filter_map(|other| file(disk, format!("{directory}/{other}"))).collect()
    }
}

/// Whether a file can have the text that was last written at `time`. Some compressors keep only whole seconds.
pub(super) fn is_as_new_as(stat: Stat, time: i64) -> bool {
    stat.modified >= time || stat.modified == time - time % SECOND
}

/// Whether the rotated files in a directory belong to another log with the same name, in it or in a parent that `log` is not in.
pub(super) fn has_other_log(directory: &str, log: &str, disk: &dyn Disk) -> bool {
    let parents = directory.rmatch_indices('/').map(|(end, _)| &directory[..end]);
    let mut homes = [directory].into_iter().chain(parents.take_while(|parent| !is_below(log, parent)));

    homes.any(|home| disk.stat(&format!("{home}/{}", split(log).1)).is_ok())
}

/// Returns the regular file at a path. If `stat` fails, the next scan tries again.
fn file(disk: &dyn Disk, path: String) -> Option<(String, Stat)> {
    disk.stat(&path).ok().filter(|stat| stat.is_file).map(|stat| (path, stat))
}
