//! A small file system that tests can fill: tmpfs, or btrfs or ext4 in a file. It needs permission to mount.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::{NamedTempFile, TempDir};

use super::tools::skipped;

/// A mounted file system. Dropping it unmounts it.
#[derive(Debug)]
pub struct SmallDisk(TempDir);

/// Somewhat more than the minimum size of a btrfs.
const BTRFS_BYTES: u64 = 160 << 20;

impl SmallDisk {
    /// Mounts a tmpfs of `mib` MiB. If that is not permitted, reports a skip and returns `None`.
    pub fn mount(mib: u32) -> Option<Self> {
        let disk = SmallDisk(TempDir::new().unwrap());
        let size = format!("size={mib}m");
        match disk.run("mount", &["-t", "tmpfs", "-o", &size, "none"]) {
            true => Some(disk),
            false => {
                skipped("mounting a tmpfs is not permitted");
                None
            }
        }
    }

    /// Mounts a small btrfs. If that is not possible, reports a skip and returns `None`.
    pub fn mount_btrfs() -> Option<Self> {
        Self::mount_btrfs_with(BTRFS_BYTES, "--metadata=single")
    }

    /// The same with 32 MiB, which data and metadata share.
    pub fn mount_small_btrfs() -> Option<Self> {
        Self::mount_btrfs_with(32 << 20, "--mixed")
    }

    fn mount_btrfs_with(bytes: u64, option: &str) -> Option<Self> {
        let (disk, image) = (SmallDisk(TempDir::new().unwrap()), NamedTempFile::new().unwrap());
        image.as_file().set_len(bytes).unwrap();
        let made = Command::new("mkfs.btrfs").args(["--quiet", option]).arg(image.path()).output();
        if !made.is_ok_and(|made| made.status.success()) {
            skipped("there is no `mkfs.btrfs`; run `cargo xtask tools`");
            return None;
        }
        // The mount keeps the image open after it is unlinked.
        match disk.run("mount", &["-t", "btrfs", "-o", "loop", &image.path().display().to_string()]) {
            true => Some(disk),
            false => {
                skipped("mounting a btrfs is not permitted, or the kernel has none");
                None
            }
        }
    }

    /// Mounts an ext4 of `mib` MiB that reserves no blocks for root.
    ///
    /// # Panics
    /// Panics if that is not possible.
    pub fn mount_ext4(mib: u32) -> Self {
        let image = NamedTempFile::new().unwrap();
        image.as_file().set_len(u64::from(mib) << 20).unwrap();

        let made = Command::new("mkfs.ext4").args(["-q", "-m0", "-b4096"]).arg(image.path()).output();
        let made = made.expect("there is no `mkfs.ext4`; run `cargo xtask tools`");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));

        let disk = SmallDisk(TempDir::new().unwrap());
        let is_mounted = disk.run("mount", &["-t", "ext4", "-o", "loop", image.path().to_str().unwrap()]);
        assert!(is_mounted, "mounting an ext4 is not permitted, or there is no loop device");

        disk
    }

    fn run(&self, program: &str, arguments: &[&str]) -> bool {
        let output = Command::new(program).args(arguments).arg(self.path()).output();
        output.is_ok_and(|output| output.status.success())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }

    /// Fills the disk completely with a ballast file.
    pub fn fill(&self) {
        let mut ballast = File::options().create(true).append(true).open(self.ballast()).unwrap();
        let zeros = vec![0; 1 << 20];
        let full = loop {
            if let Err(error) = ballast.write_all(&zeros) {
                break error;
            }
        };
        assert_eq!(full.kind(), ErrorKind::StorageFull);
    }

    /// Removes the ballast file.
    pub fn relieve(&self) {
        std::fs::remove_file(self.ballast()).unwrap();
    }

    /// Makes all writes wait without an error until the result is dropped. A tmpfs cannot be frozen.
    pub fn freeze(&self) -> Frozen<'_> {
        assert!(self.run("fsfreeze", &["--freeze"]));
        Frozen(self)
    }

    /// Remounts the disk read-only or writable. No file may be open for writing.
    pub fn set_read_only(&self, read_only: bool) {
        assert!(self.run("mount", &["-o", if read_only { "remount,ro" } else { "remount,rw" }]));
    }
}

/// A disk that hangs.
pub struct Frozen<'a>(&'a SmallDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.run("fsfreeze", &["--unfreeze"]);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a failed test may leave files open.
        self.run("umount", &["--lazy"]);
    }
}

/// The bytes that are allocated to the files and directories under `root` whose path contains `text`.
pub fn allocated(root: &Path, text: &str) -> i64 {
    let paths = walk(root).into_iter().filter(|path| path.to_str().unwrap().contains(text));

    paths.filter_map(|path| path.symlink_metadata().ok()).map(|file| file.blocks() as i64 * 512).sum()
}

/// A path and everything under it. A running node can delete any of them during the walk.
pub fn walk(root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();

    entries.flat_map(|entry| walk(&entry.path())).chain([root.to_owned()]).collect()
}
