//! Reads and writes the files of `grapevine setup`, with permissions that do not depend on the umask.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use anyhow::{Context, Result};
use grapevine_base::config::FILE_BYTES_MAX;
use grapevine_storage::durable;

use crate::cli::access::user::file::Locked;
use crate::cli::privileges::links;

/// Who may read a file.
#[derive(Clone, Copy, Debug)]
pub(super) enum Readers {
    Owner,
    /// The owner and the group with this ID.
    Group(u32),
    Everyone,
}

impl Readers {
    pub(super) fn apply(self, path: &Path) -> Result<()> {
        let (group, mode) = match self {
            Readers::Owner => (None, 0o600),
            Readers::Group(group) => (Some(group), 0o640),
            Readers::Everyone => (None, 0o644),
        };

        links::resolve(path)?;
        chown(path, None, group)
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
            .with_context(|| format!("set the permissions of `{}`", path.display()))
    }
}

/// Returns `None` if the file does not exist.
pub(super) fn read(path: &Path) -> Result<Option<String>> {
    links::resolve(path)?;

    let action = || format!("read `{}`", path.display());
    let bytes = durable::read(path, FILE_BYTES_MAX).with_context(action)?;

    bytes.as_deref().map(grapevine_base::tls::text::decode).transpose().with_context(action)
}

/// Creates or atomically replaces a file. An existing file keeps its owner and permissions.
pub(super) fn write(path: &Path, text: &str, readers: Readers) -> Result<()> {
    let before = read(path)?;
    if before.as_deref() == Some(text) {
        return Ok(());
    }

    path.parent().map_or(Ok(()), create_dir)?;
    Locked::open(path)?.replace(text)?;
    if before.is_none() { readers.apply(path) } else { Ok(()) }
}

/// Creates a directory that everyone can list, unless it exists.
pub(super) fn create_dir(path: &Path) -> Result<()> {
    if links::resolve(path)?.is_dir() {
        return Ok(());
    }

    durable::create_dir_all(path)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))
        .with_context(|| format!("create the directory `{}`", path.display()))
}
