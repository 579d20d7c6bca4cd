//! Lists the sources of an agent's jobs.

use std::collections::BTreeMap;

use super::SourceStatus;
use crate::config::{Files, Job, Source};
use crate::discovery;
use crate::files::disk::{Disk, has_directory};
use crate::files::pattern::Pattern;
use crate::files::positions::{Positions, Record};
use crate::files::rotation::uncompressed;
use crate::files::{COPY_ORIGIN, name};

/// The sources of all jobs. A job's files are those in its positions that still exist. This waits for the disk.
pub(crate) fn list(jobs: &[Job], positions: &Positions, disk: &dyn Disk) -> Vec<SourceStatus> {
    let of_job = |job: &Job| -> Vec<SourceStatus> {
        let named = |name: String| SourceStatus { job: job.name.clone(), name, ..SourceStatus::default() };
        let skipped =
            |reason: &str| SourceStatus { skipped: Some(reason.to_owned()), ..named(String::new()) };

        match &job.source {
            Source::Files(source) => match files(&job.name, &exclusion(job, source), positions, disk) {
                files if files.is_empty() => vec![skipped("it has no file to read")],
                files => files,
            },
            Source::Journal(journal) => {
                vec![named(journal.path.clone().unwrap_or_else(|| "the journal".into()))]
            }
            Source::Docker(daemons) => daemons.iter().map(|daemon| named(daemon.host.clone())).collect(),
            Source::Syslog(syslog) => vec![named(syslog.listen.clone())],
            Source::None => vec![skipped("its kind of source is not supported")],
        }
    };

    jobs.iter().flat_map(of_job).collect()
}

/// Tells whether the static targets of a job exclude a log. Its position is kept, for the time when it is included again.
fn exclusion(job: &Job, source: &Files) -> impl Fn(&str) -> bool {
    let directory = std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned();
    let compile = |text: &str| Pattern::new(text, &directory).ok().filter(|_| !text.is_empty());
    let targets = discovery::to_targets(&source.targets, &job.rules, &discovery::host_name());
    let patterns: Vec<(Pattern, Option<Pattern>)> = targets
        .iter()
        .filter_map(|target| Some((compile(&target.path)?, compile(&target.exclude))))
        .collect();

    move |log| {
        let mut matching = patterns.iter().filter(|(path, _)| path.matches(log)).peekable();

        matching.peek().is_some()
            && matching.all(|(_, exclude)| exclude.as_ref().is_some_and(|own| own.matches(log)))
    }
}

/// Each destination has its own record of a file. The one that is furthest behind counts.
fn files(
    job: &str,
    is_excluded: &dyn Fn(&str) -> bool,
    positions: &Positions,
    disk: &dyn Disk,
) -> Vec<SourceStatus> {
    let records = positions.clients.values().flat_map(|progress| &progress.files);
    let mut files: BTreeMap<&str, SourceStatus> = BTreeMap::new();

    for record in records.filter(|record| record.job == job) {
        let Some(stat) = disk.stat(&record.path).ok().filter(|stat| stat.id.inode == record.id.inode) else {
            continue;
        };
        // The link to its directory was removed.
        if record.link.is_some() && !has_directory(disk, &record.log) {
            continue;
        }

        let file = files.entry(&record.path).or_default();

        job.clone_into(&mut file.job);
        file.name = name::display(&record.path);
        if record.origin == COPY_ORIGIN {
            file.skipped = Some("it is a copy of a file that was sent".to_owned());
        } else if is_excluded(&record.log) {
            file.skipped = Some("it is excluded".to_owned());
        } else {
            file.unread_bytes = file.unread_bytes.max(unread_bytes(record, stat.size));
        }
    }
    files.into_values().collect()
}

/// A compressed file counts whole.
fn unread_bytes(record: &Record, size: u64) -> u64 {
    match record.end {
        Some((end, _)) if end == size => 0,
        _ if uncompressed(&record.path).is_some() => size,
        _ => size.checked_sub(record.position.offset).unwrap_or(size),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::files;
    use crate::files::disk::{Disk, SystemDisk};
    use crate::files::positions::{Positions, Record};

    #[test]
    fn the_file_of_an_earlier_release_is_listed_until_the_link_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", dir.path().display());
        for release in ["one", "two"] {
            fs::create_dir(path(release)).unwrap();
        }
        fs::write(path("one/a.log"), "line\n").unwrap();
        std::os::unix::fs::symlink("two", path("current")).unwrap();

        let mut positions = Positions::default();
        positions.clients.entry(String::new()).or_default().files.push(Record {
            id: SystemDisk.stat(&path("one/a.log")).unwrap().id,
            path: path("one/a.log"),
            link: Some(path("one/a.log")),
            log: path("current/a.log"),
            ..Record::default()
        });
        let unread = || {
            Vec::from_iter(
                files("", &|_| false, &positions, &SystemDisk).iter().map(|file| file.unread_bytes),
            )
        };
        assert_eq!(unread(), [5]);

        fs::remove_file(path("current")).unwrap();
        assert!(unread().is_empty());
    }
}
