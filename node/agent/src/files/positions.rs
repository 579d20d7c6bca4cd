//! Saves read positions across restarts.
//!
//! There are two files. Promtail's positions file has an offset for each path, so that either agent can replace the
//! other. A second file has the fingerprints that identify a file after it is renamed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::ErrorKind::{CrossesDevices, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use grapevine_logql::quote::quote;
use grapevine_pipeline::yaml::{self, Content};
use serde::{Deserialize, Serialize};

use super::disk::FileId;
use super::summary::Summary;
use super::tail::{Position, Print};
use super::unchanged::Span;

const VERSION: u32 = 1;

/// The saved state of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The job that reads it.
    pub job: String,
    /// The path at which the file was last seen.
    pub path: String,
    /// The path under which the file was written, used for the `filename` label.
    pub log: String,
    /// Where that path led, if it had a symbolic link.
    pub link: Option<String>,
    /// Rotated files of this log are read only if they were modified after this time, in nanoseconds since the Unix
    /// epoch.
    pub since: i64,
    /// The file ID.
    pub id: FileId,
    /// The fingerprint of the file's beginning.
    pub head: Print,
    /// The position up to which lines are acknowledged.
    pub position: Position,
    /// The size and modification time when the file was read to its end, or `None` if it was not.
    pub end: Option<(u64, i64)>,
    /// The origin name, which identifies a line together with its line number.
    #[serde(default)]
    pub origin: String,
    /// For a compressed file, the number of leading lines that Promtail had already sent.
    #[serde(default)]
    pub sent_before: u64,
    /// The summary of the text before the position. A rotated file has none.
    #[serde(default, skip_serializing_if = "Summary::is_empty")]
    pub summary: Summary,
    /// The lines after the position that were sent before the file was edited.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchanged: Vec<Span>,
    /// Where the file was rotated to, if no pattern leads there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_dir: Option<OldDir>,
}

/// Another directory that has rotated files of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldDir {
    pub(super) path: String,
    /// The modification time of the first file that was found there. Earlier ones may be older than the job.
    pub(super) since: i64,
}

/// The read progress for one destination.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// The state of each file.
    pub files: Vec<Record>,
    /// The cursors of other sources, by name, each in the source's own format.
    pub cursors: BTreeMap<String, String>,
    /// The line number at each cursor. Names of the form `kind:subject` have other numbers, such as unreported losses.
    #[serde(default)]
    pub numbers: BTreeMap<String, u64>,
}

impl Progress {
    /// Returns the number of the last acknowledged line for each origin.
    pub fn reached(&self) -> BTreeMap<&str, u64> {
        let files = self.files.iter().map(|record| (record.origin.as_str(), record.position.lines));
        files.chain(self.numbers.iter().map(|(name, number)| (name.as_str(), *number))).collect()
    }
}

#[derive(Serialize, Deserialize)]
struct Written {
    version: u32,
    clients: BTreeMap<String, Progress>,
}

/// The content of both positions files.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Positions {
    /// The content of Promtail's file: an offset or a cursor for each path or name.
    pub known: BTreeMap<String, String>,
    /// The agent's own state, by destination.
    pub clients: BTreeMap<String, Progress>,
}

/// The path of the agent's own state file.
fn beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".agent");
    name.into()
}

/// Whether both files exist.
pub(crate) fn exist(path: &Path) -> bool {
    path.exists() && beside(path).exists()
}

fn read_if_there(path: &Path) -> Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("failed to read `{}`", path.display())),
    }
}

impl Positions {
    /// Loads the saved positions. A missing file is treated as empty.
    ///
    /// # Errors
    /// A file cannot be read, or neither can be understood and `ignores_damage` is not set.
    pub fn load(path: &Path, ignores_damage: bool) -> Result<Positions> {
        let own = read_if_there(&beside(path))?.map(|text| serde_json::from_str::<Written>(&text));
        let clients = match own {
            None => BTreeMap::new(),
            Some(Ok(written)) if written.version == VERSION => written.clients,
            Some(_) => {
                // Promtail's file is enough to resume.
                tracing::warn!(
                    path = %beside(path).display(),
                    "failed to parse the fingerprint file; identifying files by name only"
                );
                BTreeMap::new()
            }
        };

        let known = match read_known(&read_if_there(path)?.unwrap_or_default()) {
            Ok(known) => known,
            Err(error) if !clients.is_empty() => {
                tracing::warn!(
                    path = %path.display(),
                    %error,
                    "failed to parse the positions file; resuming from the fingerprint file next to it"
                );
                BTreeMap::new()
            }
            Err(error) if ignores_damage => {
                tracing::warn!(
                    path = %path.display(),
                    %error,
                    "failed to parse the positions file; reading all files from the start"
                );
                BTreeMap::new()
            }
            Err(error) => {
                let way = "fix it, delete it to read all files from the start, or set `ignore_invalid_yaml: \
                    true` under `positions`";
                return Err(error.context(format!("failed to parse `{}`; {way}", path.display())));
            }
        };
        Ok(Positions { known, clients })
    }

    /// Writes both files, replacing each atomically where possible.
    ///
    /// # Errors
    /// Returns file system errors.
    pub fn save(&self, path: &Path) -> Result<()> {
        let mut known = String::from("positions:\n");
        for (name, value) in &self.known {
            // Writing to a String cannot fail.
            let _ = writeln!(known, "  {}: {}", quote(name), quote(value));
        }
        if self.known.is_empty() {
            known = "positions: {}\n".into();
        }
        let own = serde_json::to_vec(&Written { version: VERSION, clients: self.clients.clone() })?;
        if let Some(directory) = path.parent() {
            // If this fails, the write below reports the error.
            let _ = create_directory(directory);
        }
        replace(&beside(path), &own)?;
        replace(path, known.as_bytes())
    }
}

fn read_known(text: &str) -> Result<BTreeMap<String, String>> {
    let document = yaml::read(text)?;
    let Content::Map(pairs) = document.content else {
        if document.content == Content::Null {
            return Ok(BTreeMap::new());
        }
        bail!("the `positions` key is missing");
    };
    match pairs.into_iter().find(|(_, name, _)| name == "positions") {
        Some((_, _, positions)) => Ok(positions.labels()?),
        None => bail!("the `positions` key is missing"),
    }
}

/// Syncs a directory so that its entries survive a power failure.
///
/// # Errors
/// Returns file system errors.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path.as_os_str().is_empty() { Path::new(".") } else { path })?.sync_all()
}

/// Creates a directory and its parents, and syncs them so that they survive a power failure.
///
/// # Errors
/// Returns file system errors.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let new = path.ancestors().take_while(|above| !above.as_os_str().is_empty() && !above.is_dir()).count();
    fs::create_dir_all(path)?;
    path.ancestors().skip(1).take(new).try_for_each(sync_directory)
}

/// Replaces a file atomically. If that is impossible, as with a single file mounted into a container, writes in place.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let new = PathBuf::from(name);
    let write = |path: &Path| {
        let mut file = File::create(path)?;
        file.write_all(bytes)?;
        file.sync_data()
    };
    let replaced = write(&new).and_then(|()| fs::rename(&new, path));
    let replaced = replaced.and_then(|()| path.parent().map_or(Ok(()), sync_directory));
    let written = replaced.or_else(|error| {
        // The temporary file may not exist.
        let _ = fs::remove_file(&new);
        match error.kind() {
            PermissionDenied | ReadOnlyFilesystem | ResourceBusy | CrossesDevices => write(path),
            // On a full or failing disk, writing in place would destroy the current content.
            _ => Err(error),
        }
    });
    written.with_context(|| format!("failed to write `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{FileId, OldDir, Positions, Print, Progress, Record, Summary, beside};
    use crate::files::summary::LineHash;
    use crate::files::tail::Position;

    #[test]
    fn what_is_written_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("positions.yaml");
        assert_eq!(Positions::load(&path, false).unwrap(), Positions::default());
        let record = Record {
            log: "/a".into(),
            link: None,
            since: 3,
            job: "a".into(),
            path: "/var/log/a \"b\": c.log".into(),
            id: FileId { device: u64::MAX, inode: 2, born: 3 },
            head: Print { length: 3, hash: u64::MAX },
            position: Position { offset: 7, lines: 1, before: Print::default() },
            end: Some((7, 8)),
            origin: "a/1".into(),
            sent_before: 0,
            unchanged: Vec::new(),
            summary: Summary {
                lines: [LineHash::of(b"a\n")].into(),
                checksum: Some(9),
                ..Summary::default()
            },
            old_dir: Some(OldDir { path: "/var/log/old".into(), since: 8 }),
        };
        let progress = Progress {
            files: vec![record],
            cursors: [("journal-x".into(), "s=1;i=2".into())].into(),
            numbers: [("journal-x".into(), 2)].into(),
        };
        assert_eq!(progress.reached(), [("a/1", 1), ("journal-x", 2)].into());
        let known = [("/var/log/a \"b\": c.log".to_owned(), "7".to_owned())].into();
        let positions = Positions { known, clients: [("c".into(), progress)].into() };
        positions.save(&path).unwrap();
        assert_eq!(Positions::load(&path, false).unwrap(), positions);
        fs::write(&path, [0; 40]).unwrap();
        assert_eq!(Positions::load(&path, false).unwrap().clients, positions.clients);
        positions.save(&path).unwrap();
        fs::write(beside(&path), "{").unwrap();
        assert_eq!(Positions::load(&path, false).unwrap().known, positions.known);
    }

    #[test]
    fn files_of_promtail_are_read_and_damaged_ones_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("positions.yaml");
        fs::write(&path, "positions:\n  /var/log/a.log: \"12\"\n  cursor-x: s=1\n").unwrap();
        let known = Positions::load(&path, false).unwrap().known;
        assert_eq!((known["/var/log/a.log"].as_str(), known["cursor-x"].as_str()), ("12", "s=1"));
        for text in ["x", "positions: [1]", "a: b", "positions:\n  a: 'b"] {
            fs::write(&path, text).unwrap();
            assert!(Positions::load(&path, false).is_err(), "{text}");
            assert!(Positions::load(&path, true).unwrap().known.is_empty(), "{text}");
        }
        fs::write(&path, "").unwrap();
        Positions::load(&path, false).unwrap();
    }
}
