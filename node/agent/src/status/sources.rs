//! Lists the sources of an agent's jobs.

use std::collections::BTreeMap;

use super::SourceStatus;
use crate::config::{Job, Source};
use crate::files::disk::Disk;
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
            Source::Files(_) => match files(&job.name, positions, disk) {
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

/// Each destination has its own record of a file. The one that is furthest behind counts.
fn files(job: &str, positions: &Positions, disk: &dyn Disk) -> Vec<SourceStatus> {
    let records = positions.clients.values().flat_map(|progress| &progress.files);
    let mut files: BTreeMap<&str, SourceStatus> = BTreeMap::new();

    for record in records.filter(|record| record.job == job) {
        let Some(stat) = disk.stat(&record.path).ok().filter(|stat| stat.id.inode == record.id.inode) else {
            continue;
        };
        let file = files.entry(&record.path).or_default();

        job.clone_into(&mut file.job);
        file.name = name::display(&record.path);
        if record.origin == COPY_ORIGIN {
            file.skipped = Some("it is a copy of a file that was sent".to_owned());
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
