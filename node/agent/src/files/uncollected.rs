//! Names the text files below a directory that grow although no job reads them.
//!
//! They are not sent, because only their owner knows whether they are logs that may leave the host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::disk::{Disk, EntryKind, FileId, Stat};
use super::pattern::Pattern;
use super::rotation::{NameMatch, original_names, split, uncompressed};
use super::{Target, binary, name};
use crate::host::health::{Health, SourceState};

/// The beginning of the note that names the files. Nodes recognize it by
/// [`grapevine_pipeline::host_protocol::UNCOLLECTED_PREFIX`].
pub(crate) const ADVICE: &str =
    "no job reads these growing files; add a job for them, or list them in `exclude_paths` of a drop-in";
/// The job that `agent join` writes for all logs of a directory. Its pattern has this text after that directory.
const JOB: &str = "varlogs";
const AFTER_DIRECTORY: &str = "/{**/";

const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a file is a problem after it has grown. With a shorter time, the problem of a daily log would come and go.
const PROBLEM_DURATION: Duration = Duration::from_secs(25 * 3600);
/// The number of files that are watched. Each costs memory, and others are not named.
const FILES_MAX: usize = 10_000;
/// The number of links to directories that are named.
const LINKS_MAX: usize = 100;

/// Watches the files that a job's patterns neither match nor exclude.
#[derive(Debug)]
pub(crate) struct Uncollected {
    everything: Pattern,
    /// The job's pattern and its exclusions.
    covered: Vec<Pattern>,
    /// The prefix of the agent's own files.
    own: String,
    files: BTreeMap<String, Watched>,
    /// The links to directories that are not followed. They are named like files that have grown.
    links: Vec<String>,
    scanned: Option<Instant>,
}

#[derive(Debug)]
struct Watched {
    stat: Stat,
    /// Whether it has got text since the first scan.
    has_new_text: bool,
    /// When text was last appended. A new file has not grown yet: many are reports that are written once.
    grown: Option<Instant>,
}

impl Uncollected {
    /// Returns `None` unless the job stands for all logs of a directory.
    pub(crate) fn of_job(job: &str, targets: &[Target], own: String) -> Option<Uncollected> {
        let (directory, _) = targets.first().filter(|_| job == JOB)?.path.split_once(AFTER_DIRECTORY)?;
        let texts =
            targets.iter().flat_map(|target| [&target.path, &target.exclude]).filter(|text| !text.is_empty());

        Some(Uncollected {
            everything: Pattern::new(&format!("{directory}/**"), "/").ok()?,
            covered: texts.filter_map(|text| Pattern::new(text, "/").ok()).collect(),
            own,
            files: BTreeMap::new(),
            links: Vec::new(),
            scanned: None,
        })
    }

    /// Scans the directory if that is due, and reports the files that have grown.
    pub(crate) fn scan(&mut self, disk: &dyn Disk, health: &Health, retry: Duration) {
        if self.scanned.is_none_or(|scanned| scanned.elapsed() >= SCAN_INTERVAL) {
            let paths = self.everything.find(disk);
            self.links = self.unfollowed_links(&paths, disk, health);

            let found = self.find(&paths, disk, health);
            self.update(found, disk);
            self.scanned = Some(Instant::now());
        }

        let has_grown = |file: &Watched| file.grown.is_some_and(|grown| grown.elapsed() < PROBLEM_DURATION);
        let paths: Vec<String> = self
            .files
            .iter()
            .filter(|(_, file)| has_grown(file))
            .map(|(path, _)| name::display(path))
            .chain(self.links.iter().map(|link| name::display(link) + "/"))
            .collect();
        if !paths.is_empty() {
            health.handle_problem(JOB, format!("{ADVICE}: {}", paths.join(", ")), retry);
        }
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = SourceState> {
        let files = self
            .files
            .iter()
            .filter(|(_, file)| file.has_new_text)
            .map(|(path, _)| (path, "no job reads it"));
        let links = self.links.iter().map(|link| (link, "another account has linked this directory"));

        files.chain(links).map(|(path, reason)| SourceState {
            job: JOB.to_owned(),
            name: name::display(path),
            id: None,
            skipped: Some(reason),
        })
    }

    /// The links that are neither followed nor excluded, and whose directory no job reads by another path.
    fn unfollowed_links(&self, paths: &[String], disk: &dyn Disk, health: &Health) -> Vec<String> {
        let is_unfollowed = |path: &&String| {
            disk.entry_kind(path) == EntryKind::UnfollowedLink
                && !self.covered.iter().any(|pattern| pattern.matches(path))
        };
        let mut links: Vec<String> = paths.iter().filter(is_unfollowed).take(LINKS_MAX).cloned().collect();
        if links.is_empty() {
            return links;
        }

        let sources = health.sources().into_iter().filter(|source| source.id.is_some());
        let directories: BTreeSet<String> = sources.map(|source| split(&source.name).0.to_owned()).collect();
        let read: BTreeSet<FileId> =
            directories.iter().filter_map(|path| Some(disk.stat(path).ok()?.id)).collect();
        links.retain(|link| disk.stat(link).is_ok_and(|directory| !read.contains(&directory.id)));
        links
    }

    /// The files that no job has, without rotated ones.
    fn find(&self, paths: &[String], disk: &dyn Disk, health: &Health) -> Vec<(String, Stat)> {
        let read: BTreeSet<FileId> = health.sources().iter().filter_map(|source| source.id).collect();
        let is_rotated = |path: &str| {
            let (directory, name) = split(path);
            let exists = |log: &str| paths.binary_search(&format!("{directory}/{log}")).is_ok();

            uncompressed(path).is_some()
                || original_names(name).iter().any(|(log, how)| *how == NameMatch::Certain && exists(log))
        };

        let others = paths.iter().filter(|path| {
            !path.starts_with(&self.own)
                && !self.covered.iter().any(|pattern| pattern.matches(path))
                && !is_rotated(path)
        });
        let files = others.filter_map(|path| Some((path.clone(), disk.stat(path).ok()?)));
        files.filter(|(_, stat)| stat.is_file && !read.contains(&stat.id)).take(FILES_MAX).collect()
    }

    fn update(&mut self, found: Vec<(String, Stat)>, disk: &dyn Disk) {
        let mut before = std::mem::take(&mut self.files);

        for (path, stat) in found {
            let old = before.remove(&path);
            let has_grown =
                old.as_ref().is_some_and(|old| old.stat.id == stat.id && old.stat.size < stat.size);
            let is_new = old.is_none() && self.scanned.is_some();
            let mut file = old.unwrap_or(Watched { stat, has_new_text: false, grown: None });
            file.stat = stat;

            if (has_grown || is_new)
                && (file.has_new_text || binary::ends_with_text(disk, &path).unwrap_or(false))
            {
                if !std::mem::replace(&mut file.has_new_text, true) {
                    tracing::warn!(
                        path = name::display(&path),
                        "a text file is written to, but no job reads it"
                    );
                }
                file.grown = has_grown.then(Instant::now);
            }
            self.files.insert(path, file);
        }
    }
}
