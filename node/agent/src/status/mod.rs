//! The state of an agent, for `grapevine agent status` and `grapevine agent leave`.
//!
//! A running agent describes itself through a local [`socket`]. For a stopped one, its files are read.

pub mod socket;
pub(crate) mod sources;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::config::Setup;
use crate::files::disk::SystemDisk;
use crate::files::positions::Positions;
use crate::files::shares;
use crate::host::health::Health;
use crate::host::lag::Backlog;
use crate::send::Lane;
use crate::send::outbox::WAITING;

/// What an agent reads, and what it has not delivered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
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
    /// What currently keeps lines from being read or delivered.
    pub problems: Vec<String>,
}

/// A file, a journal, a container daemon or a listener.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SourceStatus {
    /// The job, or an empty text if none reads the source.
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
    pub fn of_stopped(setup: &Setup) -> Result<Status> {
        let saved = &setup.config.positions;
        let positions = Positions::load(&saved.path, saved.ignores_damage)?;
        let sources = sources::list(&setup.config.jobs, &positions, &SystemDisk);
        let unread: u64 = sources.iter().map(|source| source.unread_bytes).sum();

        Ok(Status { sources, backlog_bytes: unread + unsent_bytes(&saved.path), ..Status::default() })
    }

    /// Describes the queues and the readers. It never blocks.
    pub(crate) fn of_running(lanes: &[Arc<Lane>], health: &Health) -> Status {
        let mut status = Status::default();
        let mut delay = health.reading_delay();

        for lanes in lanes.chunk_by(|one, next| one.name() == next.name()) {
            let mut backlogs: Vec<Backlog> = lanes.iter().map(|lane| lane.backlog()).collect();
            delay = delay.map(|delay| backlogs.iter().fold(delay, |delay, queue| delay.max(queue.age)));
            backlogs.extend(health.backlogs(lanes[0].name()).into_iter().map(|(_, backlog)| backlog));

            for backlog in backlogs {
                status.backlog_bytes = status.backlog_bytes.saturating_add(backlog.bytes);
                status.backlog_age_seconds = status.backlog_age_seconds.max(backlog.age.as_secs());
            }
            status.losses.extend(health.with_losses(|losses| losses.totals(lanes[0].name())));
            status.problems.extend(lanes.iter().flat_map(|lane| lane.problems()));
        }

        status.problems.extend(shares::unresponsive().iter().map(ToString::to_string));
        status.problems.extend(health.problems());
        status.problems.dedup();
        status.delay_milliseconds = delay.and_then(|delay| delay.as_millis().try_into().ok());
        status
    }
}

/// The size of the undelivered batches that are saved beside a positions file, including those of removed clients.
pub fn unsent_bytes(positions: &Path) -> u64 {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries(positions.with_added_extension("unsent")).flat_map(|outbox| entries(outbox.path()));
    let batches = files.filter(|file| file.path().extension().is_some_and(|ending| ending == WAITING));

    batches.map(|file| file.metadata().map_or(0, |found| found.len()).max(1)).sum()
}
