//! What the agent asks of a disk, so that a test or a simulation can be one; and the real one.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::UNIX_EPOCH;

/// What a file is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The device and the number of the file there: the same under another name, and given anew when the file is gone.
    pub id: FileId,
    /// Its bytes.
    pub size: u64,
    /// When it was last written, ns since the Unix epoch.
    pub modified: i64,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// A device, the number of a file there, and when the file was made: numbers are given again.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct FileId {
    /// The device.
    pub device: u64,
    /// The number.
    pub inode: u64,
    /// When it was made, ns since the Unix epoch; 0 where the file system does not know.
    pub born: i64,
}

/// A disk.
pub trait Disk: Debug + Send + Sync {
    /// Names in a directory.
    ///
    /// # Errors
    /// Those of the disk, here and below.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    /// What stands at a path; links are followed.
    fn stat(&self, path: &str) -> io::Result<Stat>;

    /// Whether there is a directory itself, not a link to one.
    fn is_own_dir(&self, path: &str) -> bool;

    /// Where a path leads in the end, if it is a link.
    fn link(&self, path: &str) -> Option<String>;

    /// Opens a file to read it.
    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>>;
}

/// A file that is open; it stays readable when its name is gone.
pub trait OpenFile: Debug + Send {
    /// What it is now.
    ///
    /// # Errors
    /// Those of the disk, here and below.
    fn stat(&self) -> io::Result<Stat>;

    /// Reads from an offset; as much as it likes to give, nothing at the end. Offsets never go back by more than was last
    /// read.
    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// Reads until the buffer is full or the file ends: a network disk may give less than is there.
///
/// # Errors
/// Those of the disk.
pub fn read_full(file: &mut dyn OpenFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// The operating system's.
#[derive(Debug)]
pub struct SystemDisk;

fn to_stat(metadata: &std::fs::Metadata) -> Stat {
    let born = metadata.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    let born = born.and_then(|born| i64::try_from(born.as_nanos()).ok()).unwrap_or(0);
    Stat {
        id: FileId { device: metadata.dev(), inode: metadata.ino(), born },
        size: metadata.len(),
        modified: metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec()),
        is_file: metadata.is_file(),
        is_dir: metadata.is_dir(),
    }
}

impl Disk for SystemDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            // A name that is no text cannot be a label either.
            names.extend(entry?.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        std::fs::metadata(path).map(|metadata| to_stat(&metadata))
    }

    fn is_own_dir(&self, path: &str) -> bool {
        std::fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
    }

    fn link(&self, path: &str) -> Option<String> {
        let led_to = std::fs::read_link(path).and_then(|_| std::fs::canonicalize(path));
        led_to.ok()?.into_os_string().into_string().ok()
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(File::open(path)?))
    }
}

impl OpenFile for File {
    fn stat(&self) -> io::Result<Stat> {
        self.metadata().map(|metadata| to_stat(&metadata))
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, offset)
    }
}
