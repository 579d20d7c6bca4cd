//! Reads and atomically replaces the small files of the cluster state.

use std::io;
use std::path::{Path, PathBuf};

use grapevine_base::state_file::{self, StateError};
use grapevine_storage::durable;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The maximum size of a file: several times what the largest lists of tokens and seeds take.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An error with a file of the cluster state.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be parsed.
    #[error(
        "`{path}` is damaged ({reason}); restore it, or remove the `cluster` directory and join again as a \
         new node"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The file cannot be read or written.
    #[error("failed to {action} `{path}`: {source}")]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

pub(super) fn create_dir(dir: &Path) -> Result<(), FileError> {
    durable::create_dir_all(dir).map_err(io("make", dir))
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    durable::replace(path, bytes).map_err(io("write", path))
}

pub(super) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), FileError> {
    let text = serde_json::to_vec_pretty(value).expect("texts and numbers can be written as JSON");
    state_file::write(path, &text).map_err(io("write", path))
}

/// Ignores that a write has failed for lack of space. A node must start on a full disk, to serve queries and to free space.
pub(super) fn unless_disk_is_full(written: Result<(), FileError>) -> Result<(), FileError> {
    match written {
        Err(FileError::Io { path, source, .. })
            if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
                && !injected::is("needs-space-to-start") =>
        {
            tracing::warn!(path = %path.display(), "failed to save the cluster state, because the disk is full");
            Ok(())
        }
        written => written,
    }
}

/// Reads a JSON file. Returns `None` if it does not exist.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    // Do not repair the file: commands read it alongside a running node, which rewrites it at startup.
    state_file::read(path, FILE_BYTES_MAX, |text| Ok(serde_json::from_slice(text)?)).map_err(|error| {
        match error {
            StateError::Io(source) => io("read", path)(source),
            StateError::Invalid(error) => damaged(path, &error),
        }
    })
}

/// Reads a text file. Returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<String>, FileError> {
    let Some(text) = durable::read(path, FILE_BYTES_MAX).map_err(io("read", path))? else { return Ok(None) };
    String::from_utf8(text).map(Some).map_err(|_| damaged(path, &"it is not valid UTF-8"))
}

fn damaged(path: &Path, reason: &dyn ToString) -> FileError {
    FileError::Damaged { path: path.to_owned(), reason: reason.to_string() }
}

fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |source| FileError::Io { action, path: path.to_owned(), source }
}
