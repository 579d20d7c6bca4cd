//! The state of an agent, for `grapevine agent status` and `grapevine agent leave`.
//!
//! A running agent describes itself through a local [`socket`]. For a stopped one, its files are read.

pub mod socket;
pub(crate) mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::files::binary::is_binary_file;
use crate::files::disk::SystemDisk;
use crate::files::positions::Positions;
use crate::files::{shares, uncollected};
use crate::host::alterations::REPORTED_FOR;
use crate::host::health::SourceState;
use crate::host::lag::Backlog;
use crate::host::losses;
use crate::metrics::Metrics;
use crate::send::Lane;
use crate::send::outbox::WAITING;

/// What an agent reads, and what it has not delivered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The sources that are read or skipped.
    pub sources: Vec<SourceStatus>,
    /// The bytes that are not read yet, or read and not delivered. The size of unread journal entries is unknown.
    pub backlog_bytes: u64,
    /// How long the oldest line of the backlog has waited.
    pub backlog_age_seconds: u64,
    /// The time since the moment up to which all lines are delivered, if that is known.
    pub delay_milliseconds: Option<u64>,
    /// The number of lost lines or files, by reason.
    pub losses: BTreeMap<String, u64>,
    /// The number of lines that this process has skipped because they are older than the server accepts.
    pub lines_before_retention: u64,
    /// What currently keeps lines from being read or delivered.
    pub problems: Vec<String>,
    /// What else is wrong.
    pub warnings: Vec<String>,
    /// The number of reloads that a running agent has finished, with or without success.
    pub reloads: Option<u64>,
    /// Why the last reload has not applied all changes.
    pub reload_error: Option<String>,
}

/// A file, a journal, a container daemon or a listener.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceStatus {
    /// The name of its job.
    pub job: String,
    /// The path or the address.
    pub name: String,
    /// The bytes of a file that are not delivered.
    pub unread_bytes: u64,
    /// Why the source is not read.
    pub skipped: Option<String>,
}

impl Status {
    /// Reads the files of an agent that does not run.
    ///
    /// # Errors
    /// The positions cannot be read.
    pub fn of_stopped(config: &Config) -> Result<Status> {
        let saved = &config.positions;
        let positions = Positions::load(&saved.path, saved.ignores_damage)?;
        let mut sources = sources::list(&config.jobs, &positions, &SystemDisk);
        // The positions do not say which files are binary.
        for file in sources.iter_mut().filter(|source| source.name.starts_with('/')) {
            if is_binary_file(&SystemDisk, &file.name).unwrap_or(false) {
                file.skipped = Some("it is a binary file".to_owned());
                file.unread_bytes = 0;
            }
        }

        let unread: u64 = sources.iter().map(|source| source.unread_bytes).sum();

        let losses =
            positions.clients.values().flat_map(|progress| losses::saved(&progress.numbers)).collect();

        Ok(Status { sources, backlog_bytes: unread + unsent_bytes(&saved.path), losses, ..Status::default() })
    }

    /// Describes the queues and the readers. Of the sources, it has only the skipped files. It never blocks.
    pub(crate) fn of_running(lanes: &[Arc<Lane>], metrics: &Metrics) -> Status {
        let health = &metrics.health;
        let mut status = Status::default();
        let mut delay = health.reading_delay();
        let is_loss_recent: bool =
            health.with_losses(|losses| losses.latest).is_some_and(|time| time.elapsed() < REPORTED_FOR);
        let mut has_lost: bool = is_loss_recent && !lanes.iter().any(|lane| lane.is_loss_acknowledged());

        for lanes in lanes.chunk_by(|one, next| one.name() == next.name()) {
            let client = lanes[0].name();
            let mut backlogs: Vec<Backlog> = lanes.iter().map(|lane| lane.backlog()).collect();
            delay = delay.map(|delay| backlogs.iter().fold(delay, |delay, queue| delay.max(queue.age)));
            backlogs.extend(health.backlogs(client).into_iter().map(|(_, backlog)| backlog));

            for backlog in backlogs {
                status.backlog_bytes = status.backlog_bytes.saturating_add(backlog.bytes);
                status.backlog_age_seconds = status.backlog_age_seconds.max(backlog.age.as_secs());
            }
            status.losses.extend(health.with_losses(|losses| losses.totals(client)));
            has_lost |= !health.with_losses(|losses| losses.unconfirmed(client)).is_empty();
            status.problems.extend(lanes.iter().flat_map(|lane| lane.problems()));
            status.warnings.extend(lanes[0].warnings());
        }

        let (uncollected, problems): (Vec<String>, Vec<String>) =
            health.problems().into_iter().partition(|problem| problem.starts_with(uncollected::ADVICE));
        status.problems.extend(shares::unresponsive().iter().map(ToString::to_string).chain(problems));
        status.problems.dedup();
        status.warnings.extend(uncollected);
        status.warnings.extend(health.alterations());
        status.warnings.extend(
            has_lost.then(|| "lines were lost recently; the agent's log explains each loss".to_owned()),
        );

        let skipped = |source: SourceState| {
            let skipped = Some(source.skipped?.to_owned());
            Some(SourceStatus { job: source.job, name: source.name, unread_bytes: 0, skipped })
        };
        let too_old = [("effect", "dropped"), ("reason", "before_retention")];
        status.sources = health.sources().into_iter().filter_map(skipped).collect();
        status.lines_before_retention =
            metrics.value("grapevine_input_losses_total", &too_old).unwrap_or(0.0) as u64;
        status.delay_milliseconds = delay.and_then(|delay| delay.as_millis().try_into().ok());
        status
    }

    /// Adds the sources that are not listed as skipped.
    pub(crate) fn add_sources(&mut self, mut sources: Vec<SourceStatus>) {
        let skipped: BTreeSet<(&String, &String)> =
            self.sources.iter().map(|source| (&source.job, &source.name)).collect();
        sources.retain(|source| !skipped.contains(&(&source.job, &source.name)));

        // The readers have not seen what was written since their last scan.
        self.backlog_bytes = self.backlog_bytes.max(sources.iter().map(|source| source.unread_bytes).sum());
        sources.append(&mut self.sources);
        self.sources = sources;
    }
}

/// The size of the undelivered batches that are saved beside a positions file, including those of removed clients.
pub fn unsent_bytes(positions: &Path) -> u64 {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries(positions.with_added_extension("unsent")).flat_map(|outbox| entries(outbox.path()));
    let batches = files.filter(|file| file.path().extension().is_some_and(|ending| ending == WAITING));

    batches.map(|file| file.metadata().map_or(0, |found| found.len()).max(1)).sum()
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::syslog::record::INVALID_BYTES;

    use super::Status;
    use crate::files::losses::{INVALID_ENCODING, NUL_BYTES};
    use crate::metrics::Metrics;

    #[test]
    fn a_source_with_invalid_bytes_is_named_with_its_setting() {
        let metrics = Metrics::default();
        for (loss, source) in
            [(INVALID_ENCODING, "/a.log"), (NUL_BYTES, "/b.log"), (INVALID_BYTES, "10.0.0.7")]
        {
            metrics.report(&loss, source, 1, &"");
        }

        let mut warnings = Status::of_running(&[], &metrics).warnings;
        warnings.sort();
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].starts_with("/a.log: ") && warnings[0].contains("`encoding`"));
        assert!(warnings[1].starts_with("10.0.0.7: ") && warnings[1].contains("`syslog.encoding`"));
    }
}
