//! The lock that restricts a data directory to one process.

use std::path::Path;

use anyhow::{Context, Result};

use crate::cli::exit::{Exit, ExitError};

/// Locks a data directory. The lock is released when the process exits.
///
/// An existing file is not truncated, because even that fails on a full disk. It is opened for writing so
/// that a read-only disk is detected immediately.
pub(crate) fn lock(dir: &Path) -> Result<std::fs::File> {
    let path = dir.join("lock");
    let file = std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    let file = file.with_context(|| format!("open `{}`", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            let message = format!(
                "`{}` is in use by a node or a maintenance command; stop it, or choose another --data-dir",
                dir.display()
            );
            Err(ExitError { exit: Exit::Usage, message }.into())
        }
        Err(std::fs::TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("lock `{}`", path.display()))
        }
    }
}
