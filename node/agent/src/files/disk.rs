//! The file system interface of the agent, which tests and the simulator replace, and its real implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::links::{self, Referrer};
use super::name::{from_os, to_os};
use super::shares::Share;

/// The soft limit on file descriptors is raised to this value if the hard limit allows it.
const DESCRIPTORS_WANTED: u64 = 65_536;
/// Descriptors that the process needs for itself, regardless of its configuration.
const DESCRIPTORS_RESERVED: u64 = 32;

/// Number of files that [`SystemDisk`] has open in this process.
static OPEN_FILES: AtomicU64 = AtomicU64::new(0);
/// Log files may use half of the descriptors. The others are for sockets, positions and batches.
static OPEN_FILES_MAX: LazyLock<u64> = LazyLock::new(|| {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(DESCRIPTORS_WANTED, |most| most.min(DESCRIPTORS_WANTED));
    let mut limit = current.unwrap_or(DESCRIPTORS_WANTED);
    if limit < wanted && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok() {
        limit = wanted;
    }
    limit.saturating_sub(DESCRIPTORS_RESERVED) / 2
});

/// File metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The device and inode. They survive a rename, and may be reused after the file is deleted.
    pub id: FileId,
    /// The size in bytes.
    pub size: u64,
    /// The modification time, in nanoseconds since the Unix epoch.
    pub modified: i64,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// Identifies a file by device, inode and creation time. The creation time is needed because inodes are reused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct FileId {
    /// The device.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
    /// The creation time, in nanoseconds since the Unix epoch, or 0 if the file system does not record it.
    pub born: i64,
}

/// What the agent knows about a file that it opens, for the check of the links on its path.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The path of the log that the file belongs to, or empty.
    pub(super) log: String,
    /// The file is the present or former target of the log's symbolic link, or was rotated from that target.
    pub(super) is_link_target: bool,
    /// The file was read before as part of this log, so its hard links were added later, for example by a backup.
    pub(super) is_known: bool,
    /// The configuration allows any link.
    pub(super) is_allowed: bool,
}

/// What an entry of a directory is to `**` in a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A directory that is not a link.
    Directory,
    /// A symbolic link to a directory, which only root or the directory's owner can have made.
    FollowedLink,
    /// Any other symbolic link to a directory. It could make the agent search any part of the host.
    UnfollowedLink,
    /// A file, or an entry that cannot be examined.
    Other,
}

/// A file system.
pub trait Disk: Debug + Send + Sync {
    /// Lists the names in a directory.
    ///
    /// # Errors
    /// Returns file system errors, as do the methods below.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    /// Returns the metadata of a path, following symbolic links.
    fn stat(&self, path: &str) -> io::Result<Stat>;

    /// Whether the path is a directory and not a symbolic link to one.
    fn is_own_dir(&self, path: &str) -> bool;

    /// Tells directories and the links to them from other entries.
    fn entry_kind(&self, path: &str) -> EntryKind {
        if self.is_own_dir(path) { EntryKind::Directory } else { EntryKind::Other }
    }

    /// Returns the final target of a path if it is a symbolic link.
    fn link(&self, path: &str) -> Option<String>;

    /// Returns where a path leads if it has a symbolic link, in its last name or in a directory.
    fn resolve(&self, path: &str) -> Option<String> {
        self.link(path)
    }

    /// Opens a file for reading.
    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>>;

    /// Like [`Self::open`], for a file of a known log.
    fn open_with(&self, path: &str, _access: &Access) -> io::Result<Box<dyn OpenFile>> {
        self.open(path)
    }

    /// Fails if [`Self::open_with`] would refuse the path because of a link. Other errors are left to that method.
    fn check_links(&self, _path: &str, _access: &Access) -> io::Result<()> {
        Ok(())
    }

    /// Whether so many files are open that readers must close idle files and take turns.
    fn is_short_of_descriptors(&self) -> bool {
        false
    }
}

/// An open file. It stays readable after it is unlinked.
pub trait OpenFile: Debug + Send {
    /// Returns the current metadata.
    ///
    /// # Errors
    /// Returns file system errors, as do the methods below.
    fn stat(&self) -> io::Result<Stat>;

    /// Reads from an offset. The read may be short, and returns 0 at the end of the file. Callers never seek back by
    /// more than the length of the last read.
    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Whether the file is known to still have a name, in any directory.
    fn is_linked(&self) -> bool {
        false
    }

    /// Whether the last change of the modification time may have come from `touch` or rsync. Reading the file erases that sign.
    fn may_be_touched(&self) -> bool {
        true
    }

    /// For a compressed file, the error that ended its text early, once reading has reached it.
    fn damage(&self) -> Option<&str> {
        None
    }
}

/// Reads until the buffer is full or the file ends. A network file system may return short reads.
///
/// # Errors
/// Returns file system errors.
pub fn read_full(file: &mut dyn OpenFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Whether the directory of a path exists.
pub(crate) fn has_directory(disk: &dyn Disk, path: &str) -> bool {
    disk.stat(&path[..path.rfind('/').map_or(0, |slash| slash + 1)]).is_ok()
}

/// Whether a path is on a share that does not respond.
pub(crate) fn is_unresponsive(disk: &dyn Disk, path: &str) -> bool {
    disk.stat(path).is_err_and(|error| error.kind() == ErrorKind::TimedOut)
}

/// The real file system. Calls to a network file system that does not respond fail with `TimedOut`.
///
/// It opens only regular files, and fails with `PermissionDenied` if an account that can have made a link on the path
/// cannot read the file.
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

/// Makes a call for a path, on the thread of its share if it has one.
fn call<R: Send + 'static>(
    path: &str,
    call: impl FnOnce(&Path) -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    let path = to_os(path).into_owned();

    match Share::of(&path) {
        Some(share) => share.call(move || call(&path)),
        None => call(&path),
    }
}

fn open_checked(path: &str, access: &Access) -> io::Result<File> {
    // The link and its target can be on different shares.
    let referrer = if access.is_link_target { call(&access.log, Referrer::of)? } else { Referrer::default() };
    let access = access.clone();

    call(path, move |path| links::open(path, &access, referrer))
}

impl Disk for SystemDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = call(directory, |path| {
            std::fs::read_dir(path)?.map(|entry| Ok(from_os(&entry?.file_name()))).collect()
        })?;

        names.sort_unstable();
        Ok(names)
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        call(path, Path::metadata).map(|metadata| to_stat(&metadata))
    }

    fn is_own_dir(&self, path: &str) -> bool {
        call(path, Path::symlink_metadata).is_ok_and(|metadata| metadata.is_dir())
    }

    fn entry_kind(&self, path: &str) -> EntryKind {
        call(path, links::entry_kind).unwrap_or(EntryKind::Other)
    }

    fn link(&self, path: &str) -> Option<String> {
        let led_to = call(path, |path| path.read_link().and_then(|_| path.canonicalize()));
        Some(from_os(led_to.ok()?.as_os_str()))
    }

    fn resolve(&self, path: &str) -> Option<String> {
        let real: String = from_os(call(path, Path::canonicalize).ok()?.as_os_str());

        (real != path).then_some(real)
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        self.open_with(path, &Access::default())
    }

    fn check_links(&self, path: &str, access: &Access) -> io::Result<()> {
        self.open_with(path, access).err().filter(links::is_refusal).map_or(Ok(()), Err)
    }

    fn open_with(&self, path: &str, access: &Access) -> io::Result<Box<dyn OpenFile>> {
        let file = open_checked(path, access)?;
        OPEN_FILES.fetch_add(1, Ordering::Relaxed);
        let file = CountedFile(file);

        Ok(match Share::of(&to_os(path)) {
            Some(share) => Box::new(RemoteFile { share, file: Some(Arc::new(file)) }),
            None => Box::new(file),
        })
    }

    fn is_short_of_descriptors(&self) -> bool {
        OPEN_FILES.load(Ordering::Relaxed) >= *OPEN_FILES_MAX
    }
}

/// A file that is counted in [`OPEN_FILES`].
#[derive(Debug)]
struct CountedFile(File);

impl Drop for CountedFile {
    fn drop(&mut self) {
        OPEN_FILES.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenFile for CountedFile {
    fn stat(&self) -> io::Result<Stat> {
        self.0.stat()
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        OpenFile::read_at(&mut self.0, buffer, offset)
    }

    fn is_linked(&self) -> bool {
        self.0.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
    }

    fn may_be_touched(&self) -> bool {
        let Ok(metadata) = self.0.metadata() else { return true };
        let accessed = (metadata.atime(), metadata.atime_nsec());
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        let changed = (metadata.ctime(), metadata.ctime_nsec());

        // rsync sets the source's modification time together with the present access time.
        accessed == modified || accessed == changed && modified < changed
    }
}

/// A file on a share.
#[derive(Debug)]
struct RemoteFile {
    share: Arc<Share>,
    /// It is taken out to be closed, which can block too.
    file: Option<Arc<CountedFile>>,
}

impl RemoteFile {
    fn call<R: Send + 'static>(
        &self,
        call: impl FnOnce(&CountedFile) -> io::Result<R> + Send + 'static,
    ) -> io::Result<R> {
        let file = self.file.clone().expect("the file is open until it is dropped");

        self.share.call(move || call(&file))
    }
}

impl Drop for RemoteFile {
    fn drop(&mut self) {
        let file = self.file.take();
        // Without the thread, the file is closed here.
        let _ = self.share.submit(move || drop(file));
    }
}

impl OpenFile for RemoteFile {
    fn stat(&self) -> io::Result<Stat> {
        self.call(CountedFile::stat)
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut copy = vec![0; buffer.len()];
        let (length, copy) =
            self.call(move |file| Ok((FileExt::read_at(&file.0, &mut copy, offset)?, copy)))?;

        buffer[..length].copy_from_slice(&copy[..length]);
        Ok(length)
    }

    fn is_linked(&self) -> bool {
        // A file must not count as deleted because its share does not respond.
        self.call(|file| Ok(file.is_linked())).unwrap_or(true)
    }
}

/// Wraps a disk and collects the errors of `list` and `stat`, which a scan skips over.
#[derive(Debug)]
pub(super) struct ErrorCollector<'a> {
    disk: &'a dyn Disk,
    errors: Mutex<BTreeMap<String, io::Error>>,
    /// The paths of devices, FIFOs and sockets.
    special: Mutex<BTreeSet<String>>,
}

impl<'a> ErrorCollector<'a> {
    pub(super) fn new(disk: &'a dyn Disk) -> Self {
        ErrorCollector { disk, errors: Mutex::default(), special: Mutex::default() }
    }

    /// Returns the errors so far, by path.
    pub(super) fn take_errors(&self) -> BTreeMap<String, io::Error> {
        std::mem::take(&mut *self.errors.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the paths so far that are neither files nor directories.
    pub(super) fn take_special(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.special.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn note(&self, path: &str, error: &io::Error) {
        if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
            let copy = io::Error::new(error.kind(), error.to_string());
            let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
            errors.insert(path.strip_suffix('/').unwrap_or(path).to_owned(), copy);
        }
    }
}

impl Disk for ErrorCollector<'_> {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.disk.list(directory).inspect_err(|error| self.note(directory, error))
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        let stat = self.disk.stat(path).inspect_err(|error| self.note(path, error))?;
        if !stat.is_file && !stat.is_dir {
            self.special.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned());
        }
        Ok(stat)
    }

    fn is_own_dir(&self, path: &str) -> bool {
        self.disk.is_own_dir(path)
    }

    fn entry_kind(&self, path: &str) -> EntryKind {
        self.disk.entry_kind(path)
    }

    fn link(&self, path: &str) -> Option<String> {
        self.disk.link(path)
    }

    fn resolve(&self, path: &str) -> Option<String> {
        self.disk.resolve(path)
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        self.disk.open(path)
    }

    fn open_with(&self, path: &str, access: &Access) -> io::Result<Box<dyn OpenFile>> {
        self.disk.open_with(path, access)
    }

    fn check_links(&self, path: &str, access: &Access) -> io::Result<()> {
        self.disk.check_links(path, access)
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
