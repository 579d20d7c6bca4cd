//! Measures a node's file system through the kernel, and writes the files of other programs to it.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use super::ledger::Day;
use crate::harness::disk::{SmallDisk, allocated, walk};

/// The bytes by which two measurements may differ, because a node rewrites small state files at any time.
pub const TOLERANCE: i64 = 128 << 10;

#[derive(Clone, Copy, Debug)]
pub enum FileSystem {
    Tmpfs,
    Ext4,
}

/// A file system with a node's data directory and foreign files. Sizes are signed, so that they can be subtracted.
pub struct Volume {
    disk: SmallDisk,
    /// The space in use that belongs to no file when the file system is new.
    overhead: i64,
}

impl Volume {
    /// Mounts a file system with about 32 MiB of free space.
    pub fn mount(file_system: FileSystem) -> Self {
        let disk = match file_system {
            FileSystem::Tmpfs => SmallDisk::mount(32).expect("this test needs permission to mount"),
            FileSystem::Ext4 => SmallDisk::mount_ext4(40),
        };

        let mut volume = Volume { disk, overhead: 0 };
        std::fs::create_dir(volume.data_dir()).unwrap();
        volume.overhead = volume.unaccounted();

        volume
    }

    pub fn data_dir(&self) -> PathBuf {
        self.disk.path().join("data")
    }

    /// The bytes in use, as `df` reports them.
    pub fn used(&self) -> i64 {
        let usage = rustix::fs::statvfs(self.disk.path()).unwrap();

        ((usage.f_blocks - usage.f_bfree) * usage.f_frsize) as i64
    }

    /// The bytes in use at which `df` reports this percentage.
    pub fn percent(&self, percent: u64) -> i64 {
        let usage = rustix::fs::statvfs(self.disk.path()).unwrap();

        ((usage.f_blocks - usage.f_bfree + usage.f_bavail) * usage.f_frsize * percent / 100) as i64
    }

    /// The bytes in use that belong to no file with a name.
    pub fn unaccounted(&self) -> i64 {
        self.used() - self.overhead - allocated(self.disk.path(), "")
    }

    pub fn foreign_bytes(&self) -> i64 {
        ["small", "large", "ballast"].iter().map(|name| allocated(&self.disk.path().join(name), "")).sum()
    }

    /// The bytes of a day's packs, index and caches.
    pub fn day_bytes(&self, day: Day) -> i64 {
        allocated(&self.data_dir(), &format!("{day:?}"))
    }

    pub fn has_packs(&self, day: Day) -> bool {
        let date = format!("{day:?}");
        let is_pack = |path: &str| path.contains(&date) && path.ends_with(".gz");

        walk(&self.data_dir().join("packs")).iter().any(|path| is_pack(path.to_str().unwrap()))
    }

    /// Makes a foreign file longer or shorter by this many bytes.
    pub fn resize_file(&self, name: &str, change: i64) {
        let mut file = File::options().create(true).append(true).open(self.disk.path().join(name)).unwrap();

        match usize::try_from(change) {
            Ok(growth) => file.write_all(&vec![0; growth]).unwrap(),
            Err(_) => file.set_len(file.metadata().unwrap().len().saturating_add_signed(change)).unwrap(),
        }
    }

    pub fn fill(&self) {
        // Ext4 releases reserved and recently freed blocks when it commits its journal.
        for _ in 0..2 {
            rustix::fs::syncfs(File::open(self.disk.path()).unwrap()).unwrap();
            self.disk.fill();
        }
    }

    /// Whether the file of [`Self::fill`] exists.
    pub fn was_filled(&self) -> bool {
        self.disk.path().join("ballast").exists()
    }

    /// Removes the foreign files other than `small`.
    pub fn remove_large_files(&self) {
        let paths = ["large", "ballast"].map(|name| self.disk.path().join(name));

        for path in paths.iter().filter(|path| path.exists()) {
            std::fs::remove_file(path).unwrap();
        }
    }

    /// The deleted files of this file system that a process has open or mapped.
    pub fn deleted_files_held_by(&self, pid: u32) -> Vec<String> {
        let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        let open = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
        let root = self.disk.path().canonicalize().unwrap();

        open.map(|path| path.display().to_string())
            .chain(maps.lines().map(str::to_owned))
            .filter(|entry| entry.contains(root.to_str().unwrap()) && entry.ends_with(" (deleted)"))
            .collect()
    }
}
