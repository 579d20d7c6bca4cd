//! Remembers the last snapshot at each backup destination, so that neither an empty mount point nor a reverted node goes
//! unnoticed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use grapevine_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::create::BackupReport;
use super::manifest::Snapshot;
use super::status::Status;

const FILE: StateFile<Snapshots> = StateFile::json("backup.destinations", 4 << 20);
/// Limits the file for scripts that use a new directory every day. The least recently used names are forgotten.
const NAMES_MAX: usize = 256;

/// The last snapshots, by the names of their destinations.
type Snapshots = BTreeMap<String, LastSnapshot>;

/// The last snapshot that a node wrote to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSnapshot {
    pub(super) node: String,
    number: u64,
    /// In seconds since 1970.
    pub(super) time: i64,
}

/// The destination has no snapshots of a node that has written some there.
#[derive(Debug, thiserror::Error)]
#[error(
    "the earlier snapshots of `{0}` are gone from the destination, so it seems not to be mounted; mount it, or run the backup \
     once with --start-over if it was emptied or replaced on purpose"
)]
pub(super) struct SnapshotsGone(String);

impl LastSnapshot {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        LastSnapshot { node: snapshot.node.clone(), number: snapshot.number, time: snapshot.time }
    }

    /// `latest` is the node's highest snapshot number at the destination, or 0. A lower number only gives a warning,
    /// because several disks may take turns at one mount point.
    pub(super) fn check(&self, latest: u64) -> Result<Option<String>> {
        let LastSnapshot { node, number, .. } = self;
        ensure!(latest > 0, SnapshotsGone(node.clone()));

        Ok((latest < *number).then(|| {
            format!(
                "the last backup to this destination wrote snapshot {node}/{number}, but the latest one there was \
                 {node}/{latest}; unless you rotate disks, check that the destination is mounted"
            )
        }))
    }
}

/// What a node remembers of one destination. Its methods block.
#[derive(Debug)]
pub struct Destination {
    data_dir: PathBuf,
    names: Vec<String>,
    snapshots: Snapshots,
}

impl Destination {
    /// `place` is a URL or an absolute path.
    pub fn load(data_dir: &Path, place: &str) -> Result<Self> {
        let snapshots = FILE.read_blocking(data_dir).map_err(|error| {
            anyhow::anyhow!(
                "failed to read `{}` in the data directory: {error}; delete it to continue",
                FILE.name
            )
        })?;
        let snapshots = snapshots.unwrap_or_else(|| {
            // This run overwrites the status. A full disk must not prevent the backup.
            let snapshots = from_status(data_dir);
            let _ = FILE.write_blocking(data_dir, &snapshots);
            snapshots
        });

        Ok(Destination { data_dir: data_dir.to_owned(), names: names(place), snapshots })
    }

    /// The last snapshot that the node wrote there.
    pub fn last_snapshot(&self) -> Option<&LastSnapshot> {
        self.names.iter().find_map(|name| self.snapshots.get(name))
    }

    /// Fails if the destination is a directory that has had snapshots and does not exist, so that it is not created on a
    /// mount point.
    pub fn ensure_exists(&self) -> Result<()> {
        let path = Path::new(&self.names[0]);
        let is_gone = path.is_absolute() && matches!(path.try_exists(), Ok(false));

        self.last_snapshot().filter(|_| is_gone).map_or(Ok(()), |last| last.check(0).map(drop))
    }

    /// Records the snapshot that a run has written.
    pub fn record(self, report: &BackupReport) -> io::Result<()> {
        let last = LastSnapshot { node: report.node.clone(), number: report.number, time: report.time };

        let mut others = Vec::from_iter(self.snapshots);
        others.retain(|(name, _)| !self.names.contains(name));
        others.sort_by_key(|(_, snapshot)| std::cmp::Reverse(snapshot.time));

        let own = self.names.into_iter().map(|name| (name, last.clone()));
        FILE.write_blocking(&self.data_dir, &own.chain(others).take(NAMES_MAX).collect())
    }
}

/// Release 0.4.0 recorded only the destination of the latest run, and no snapshot number.
fn from_status(data_dir: &Path) -> Snapshots {
    let Status { snapshot: Some((node, time)), last_success: Some(_), failure: None, place, .. } =
        Status::read(data_dir)
    else {
        return Snapshots::new();
    };

    let last = LastSnapshot { node, number: 1, time };
    names(&place).into_iter().filter(|name| !name.is_empty()).map(|name| (name, last.clone())).collect()
}

/// The name of a destination as it was given, and for a directory also the one without symbolic links.
fn names(place: &str) -> Vec<String> {
    let path = Path::new(place.strip_prefix("file://").unwrap_or(place));
    if !path.is_absolute() {
        return vec![place.trim_end_matches('/').to_owned()];
    }

    let resolve = |parent: &Path| Some(parent.canonicalize().ok()?.join(path.strip_prefix(parent).ok()?));
    let paths = std::iter::once(path.to_owned()).chain(path.ancestors().find_map(resolve));
    paths.map(|path| PathBuf::from_iter(path.components()).display().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::{BackupReport, Destination, Status};

    fn report(number: u64) -> BackupReport {
        BackupReport { node: "n1".to_owned(), number, ..BackupReport::default() }
    }

    #[test]
    fn each_destination_is_remembered_under_all_of_its_spellings() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().display();
        let load = |place: &str| Destination::load(dir.path(), place).unwrap();
        std::os::unix::fs::symlink(".", dir.path().join("link")).unwrap();

        load(&format!("{root}/a")).record(&report(3)).unwrap();
        load("s3://logs/b").record(&report(7)).unwrap();

        for (place, number) in [
            (format!("{root}/a/"), Some(3)),
            (format!("file://{root}/link/a"), Some(3)),
            ("s3://logs/b/".to_owned(), Some(7)),
            (format!("{root}/b"), None),
        ] {
            assert_eq!(load(&place).last_snapshot().map(|last| last.number), number, "{place}");
        }

        let last = load("s3://logs/b").last_snapshot().cloned().unwrap();
        assert_eq!(
            [0, 6, 7].map(|latest| last.check(latest).ok().map(|warning| warning.is_some())),
            [None, Some(true), Some(false)]
        );
    }

    #[test]
    fn the_destination_in_the_status_of_an_older_release_outlasts_a_failed_run() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Destination::load(dir.path(), "s3://logs/a").unwrap();

        Status::of_run(&Ok(report(2)), "s3://logs/a").write(dir.path()).unwrap();
        assert!(load().last_snapshot().is_some());
        Status::of_run(&Err(anyhow::anyhow!("failed")), "s3://logs/a").write(dir.path()).unwrap();

        assert!(load().last_snapshot().is_some());
    }
}
