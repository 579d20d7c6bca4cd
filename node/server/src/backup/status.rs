//! What a node remembers of its backups and restores, and the problems that it reports about them.
//!
//! The status file is overwritten in place and never grows, so it can be updated on a full disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::config::units::Period;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::shell::quote;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::INCOMPLETE_RESTORE;
use grapevine_querier::gaps::Gap;
use grapevine_storage::durable;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::manifest::Snapshot;
use super::marker::{self, RESTORE_MARKER};

/// Nanoseconds in a second. Times in a backup are whole seconds since 1970.
pub(super) const SECOND: i64 = 1_000_000_000;
const STATUS_FILE: &str = "backup.status";
/// The size of the status file: a hexadecimal checksum, JSON and padding.
const STATUS_BYTES: usize = 4096;
const CHECKSUM_DIGITS: usize = 16;
/// The longest text in the status file, chosen so that all of them fit even if every byte is escaped.
const TEXT_BYTES_MAX: usize = 640;
/// Holds eight random bytes that identify the last restore of a hub. Its sites then check which of their lines it has lost.
pub(crate) const RESTORE_ID_FILE: &str = "restore.id";
const STALE_BACKUP: &str = "stale_backup";
const FAILED_BACKUP: &str = "failed_backup";
/// The default of `--keep`.
const DEFAULT_KEEP: Duration = Duration::from_secs(30 * 86_400);
/// How often a node rereads the status file.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The result of the backups of a node so far. A single run is described by the same type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The node's name in the backup and the time of the latest snapshot that it made or restored.
    pub snapshot: Option<(String, i64)>,
    /// The time of the latest complete snapshot, in seconds since 1970.
    pub(crate) last_success: Option<i64>,
    /// What went wrong in the latest run.
    pub(crate) failure: Option<String>,
    /// Where the latest run wrote to.
    pub place: String,
    /// What ends the failure.
    pub(super) remedy: Remedy,
    /// The `--keep` of the latest run in seconds, unless it was the default.
    pub(super) keep: Option<u64>,
}

/// What an operator must do about a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Remedy {
    /// Remove the cause that the failure names, and run the backup again.
    #[default]
    Repeat,
    Mount,
    ReachNode,
    ResolveDamage,
    Encrypt,
    AllowDeletion,
    /// Restore the node's snapshot with this number.
    Restore(u64),
}

impl Status {
    /// Records the `--keep` of a run. Advice without it would expire the snapshots that the operator wants to keep.
    pub fn keeping(self, keep: Duration) -> Self {
        Status { keep: (keep != DEFAULT_KEEP).then_some(keep.as_secs()), ..self }
    }

    /// Ends the failure if it asks for one of the restored snapshots.
    pub(super) fn on_restored(&mut self, restored: &[Snapshot]) {
        let is_wanted = |snapshot: &Snapshot| {
            self.remedy == Remedy::Restore(snapshot.number)
                && self.snapshot.as_ref().is_some_and(|(node, _)| *node == snapshot.node)
        };

        if restored.iter().any(is_wanted) {
            self.failure = None;
            self.remedy = Remedy::Repeat;
        }
    }

    /// The command that repeats the latest run, and the advice for its failure.
    fn advice(&self, data_dir: &str) -> (String, String) {
        let place = if self.place.is_empty() { "DESTINATION" } else { &self.place };
        let target = format!("--data-dir {} {}", quote(data_dir), quote(place));
        let keep = self.keep.map(|seconds| format!(" --keep {}", Period(Duration::from_secs(seconds))));
        let backup = format!("grapevine backup {target}{}", keep.unwrap_or_default());

        let comment = match self.remedy {
            Remedy::Repeat => "once the cause is removed",
            Remedy::Mount => "after mounting it; if it was emptied on purpose, add --start-over",
            Remedy::ReachNode => "while the node runs, with an administrator's credentials if it needs them",
            Remedy::ResolveDamage => {
                "first run `grapevine workers run scrub`, and restore or acknowledge what `grapevine damage` lists"
            }
            Remedy::Encrypt => "after correcting `s3.sse` or the bucket's encryption",
            Remedy::AllowDeletion => "after allowing deletions there; otherwise always use --keep 36500d",
            Remedy::Restore(number) => {
                let node = self.snapshot.as_ref().map_or("", |(node, _)| node.as_str());
                let advice = format!(
                    "grapevine restore {target} --at {} # with the node stopped; to give up the lines instead: {backup} \
                     --allow-smaller",
                    quote(&format!("{node}/{number}"))
                );
                return (backup, advice);
            }
        };
        let advice = format!("{backup} # {comment}");
        (backup, advice)
    }

    /// Returns an empty status if there is no file, and a failure if it is damaged.
    pub fn read(data_dir: &Path) -> Self {
        match durable::read(&data_dir.join(STATUS_FILE), STATUS_BYTES as u64) {
            Ok(None) => Status::default(),
            // Creating the file on a full disk leaves it empty.
            Ok(Some(bytes)) if bytes.is_empty() => Status::default(),
            read => read.ok().flatten().and_then(|bytes| Self::decode(&bytes)).unwrap_or_else(|| Status {
                failure: Some(format!("its result is unknown, because `{STATUS_FILE}` is damaged")),
                ..Status::default()
            }),
        }
    }

    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let file =
            File::options().write(true).create(true).truncate(false).open(data_dir.join(STATUS_FILE))?;
        file.write_all_at(&self.encode(), 0)?;
        file.sync_all()
    }

    /// The status after one more run.
    pub fn after(&self, run: Status) -> Self {
        let shorten = |text: String| {
            let printable: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
            let end =
                (0..=TEXT_BYTES_MAX.min(printable.len())).rev().find(|end| printable.is_char_boundary(*end));
            printable[..end.unwrap_or(0)].to_owned()
        };
        Status {
            snapshot: run
                .snapshot
                .or_else(|| self.snapshot.clone())
                .map(|(name, time)| (shorten(name), time)),
            last_success: run.last_success.or(self.last_success),
            failure: run.failure.map(shorten),
            place: shorten(run.place),
            remedy: run.remedy,
            keep: run.keep,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec(self).unwrap_or_default();
        json.resize(STATUS_BYTES - CHECKSUM_DIGITS, b' ');
        [format!("{:016x}", xxh3_64(&json)).into_bytes(), json].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (checksum, json) = bytes.split_at_checked(CHECKSUM_DIGITS)?;
        (checksum == format!("{:016x}", xxh3_64(json)).as_bytes())
            .then(|| serde_json::from_slice(json).ok())?
    }
}

/// Reports a stale or failed backup and an incomplete restore.
#[derive(Debug)]
pub(crate) struct BackupMonitor {
    env: Env,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
    /// Keeps a check from reading the file while it is overwritten.
    file: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State {
    /// It is newer than the file if the file could not be written.
    status: Status,
    last_read: Status,
    /// Since when this process has known of the last success. A clock that was set back does not hide that age.
    known_since: Instant,
}

impl State {
    fn set(&mut self, status: Status) {
        if status.last_success != self.status.last_success {
            self.known_since = Instant::now();
        }
        self.status = status;
    }
}

impl BackupMonitor {
    pub(crate) fn new(env: Env, metrics: Arc<Metrics>) -> Self {
        let state =
            State { status: Status::default(), last_read: Status::default(), known_since: Instant::now() };
        BackupMonitor { env, metrics, state: Mutex::new(state), file: tokio::sync::Mutex::default() }
    }

    /// Records the result of a run.
    pub(crate) async fn record(&self, run: Status, age_max: Duration) {
        self.check(age_max).await;
        {
            let _file = self.file.lock().await;
            let (status, dir) = (lock(&self.state).status.after(run), self.env.data_dir.clone());
            lock(&self.state).set(status.clone());
            if let Err(error) = self.env.exec.run(Lane::Disk, move || status.write(&dir)).await {
                tracing::warn!(%error, "failed to write the backup status; keeping it in memory");
            }
        }
        self.check(age_max).await;
    }

    /// Rereads the files, which a command may have changed, and updates the problems and the metric. Returns the gap of an
    /// interrupted restore.
    pub(crate) async fn check(&self, age_max: Duration) -> Option<Gap> {
        let (_file, dir) = (self.file.lock().await, self.env.data_dir.clone());
        let read = move || (Status::read(&dir), marker::gap(&dir));
        let (read, restore_gap) = self.env.exec.run(Lane::Disk, read).await;
        let (status, known_for) = {
            let mut state = lock(&self.state);
            if read != state.last_read {
                state.last_read = read.clone();
                state.set(read);
            }
            (state.status.clone(), state.known_since.elapsed())
        };
        self.metrics.backup_last_success.set(status.last_success.unwrap_or(0));

        let dir = std::path::absolute(&self.env.data_dir).unwrap_or_default().display().to_string();
        let (repeat, fix) = status.advice(&dir);
        let age = status.last_success.map(|time| {
            let seconds = (self.env.clock.now() / SECOND).saturating_sub(time);
            Duration::from_secs(u64::try_from(seconds).unwrap_or(0)).max(known_for)
        });
        let stale = age.filter(|age| *age > age_max).map(|age| {
            let hours = age.as_secs() / 3600;
            format!(
                "the last complete backup is {hours} hours old, which exceeds `housekeeping.backup_age_max`"
            )
        });
        self.show(STALE_BACKUP, stale.filter(|_| !age_max.is_zero()), &repeat);
        let failed =
            status.failure.as_ref().map(|failure| format!("the last backup needs attention: {failure}"));
        self.show(FAILED_BACKUP, failed.filter(|_| !age_max.is_zero()), &fix);

        let fix = format!(
            "grapevine restore BACKUP # only if the backup is lost: rm {}/{RESTORE_MARKER}",
            quote(&dir)
        );
        self.show(INCOMPLETE_RESTORE, restore_gap.as_ref().map(Gap::to_string), &fix);
        restore_gap
    }

    fn show(&self, kind: &'static str, description: Option<String>, fix: &str) {
        if self.metrics.problems.set(kind, description.clone(), fix) {
            tracing::warn!("{}", description.unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Remedy, STATUS_BYTES, Status};

    proptest! {
        #[test]
        fn any_status_fits_the_file_and_a_flipped_bit_is_detected(
            text in "[\"\\\\\u{1}ä]{0,900}",
            time: i64,
            bit in 0..8 * STATUS_BYTES,
        ) {
            let snapshot = Some((text.clone(), time));
            let run = Status {
                snapshot,
                last_success: Some(time),
                failure: Some(text.clone()),
                place: text,
                remedy: Remedy::Restore(u64::MAX),
                keep: Some(u64::MAX),
            };
            let status = Status::default().after(run);
            let mut bytes = status.encode();
            prop_assert_eq!((bytes.len(), Status::decode(&bytes)), (STATUS_BYTES, Some(status)));
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Status::decode(&bytes), None);
        }
    }
}
