//! Makes all mounts read-only, except for the agent's state.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::cli::privileges::mounts::{self, Mount};

pub(super) struct ReadOnly {
    writable: Vec<PathBuf>,
    /// The mounts of the last pass. One that another covers stays writable, and must not be tried forever.
    tried: BTreeSet<Mount>,
}

impl ReadOnly {
    pub(super) fn apply(writable: &[PathBuf]) -> io::Result<ReadOnly> {
        writable.iter().try_for_each(|directory| mounts::bind(directory, directory))?;

        let mut read_only = ReadOnly { writable: writable.to_vec(), tried: BTreeSet::new() };
        read_only.remount(|mount, directory| mount.starts_with(directory))?;
        Ok(read_only)
    }

    /// Handles the mounts that the host has added. One above a writable directory replaces it, so it stays writable too.
    pub(super) fn update(&mut self) -> io::Result<()> {
        self.remount(|mount, directory| mount.starts_with(directory) || directory.starts_with(mount))
    }

    fn remount(&mut self, is_exempt: fn(&Path, &Path) -> bool) -> io::Result<()> {
        let mut pending = mounts::list()?;
        pending.retain(|mount| mount.flags & libc::MS_RDONLY == 0);
        pending.retain(|mount| !self.writable.iter().any(|directory| is_exempt(&mount.path, directory)));

        for mount in pending.iter().filter(|mount| !self.tried.contains(mount)) {
            // Other mounts may be gone, covered or closed to root.
            let remounted = mounts::remount(&mount.path, mount.flags | libc::MS_RDONLY);
            if mount.path.parent().is_none() {
                remounted?;
            }
        }

        self.tried = pending.into_iter().collect();
        Ok(())
    }
}
