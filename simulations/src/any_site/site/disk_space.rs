//! What takes space on a disk besides its gzip files: deleted files that are still open, and the files of other programs.

use std::fs;
use std::path::Path;

use grapevine_base::runtime::exec::lock;

use super::Site;
use super::hosts::name;
use crate::any_site::plan::{Action, NODES_MAX};
use crate::disk::DISK_BYTES;

/// How much of a large disk the file of another program takes. That is above the limit for eviction, but pushes go on.
const LARGE_FILE_PERCENT: u64 = 80;

impl Site {
    /// The bytes of the packs that a node has deleted and still has open. Only the kernel knows them.
    pub(super) fn deleted_open_bytes(&self, host: usize) -> u64 {
        let Ok(packs) = self.cluster.disk(host).data_dir().join("packs").canonicalize() else { return 0 };
        let is_deleted_pack =
            |file: &Path| file.starts_with(&packs) && file.to_string_lossy().ends_with(".gz (deleted)");

        let descriptors =
            fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().map(|entry| entry.path());
        let deleted = descriptors.filter(|link| fs::read_link(link).is_ok_and(|file| is_deleted_pack(&file)));
        deleted.filter_map(|link| fs::metadata(link).ok()).map(|file| file.len()).sum()
    }

    /// Describes a node that keeps the space of deleted packs.
    pub(super) fn unreleased_space(&self) -> Option<String> {
        let host = self.members().into_iter().find(|host| self.deleted_open_bytes(*host) > 0)?;

        Some(format!("{} keeps deleted packs open", name(host)))
    }

    /// The bytes of other programs on a disk. A disk that its logs nearly fill has no room for them.
    pub(super) fn foreign_bytes(&self, host: usize) -> u64 {
        let has_file =
            self.has_fault(host, Action::LargeFile) && lock(&self.hosts[host].process.usage).1 == DISK_BYTES;

        if has_file { DISK_BYTES / 100 * LARGE_FILE_PERCENT } else { 0 }
    }

    /// Sets the usage of the disks on which the logs take next to nothing.
    pub(super) fn measure_large_disks(&self) {
        for host in (0..NODES_MAX).filter(|host| !self.storage.limits.contains_key(host)) {
            let used = self.foreign_bytes(host);
            lock(&self.hosts[host].process.usage).0 = used;
        }
    }
}
