//! The simulated directory that the agent reads. Like a real one, it reuses inode numbers, has no creation
//! times, and returns short reads. It is kept in memory and is not affected by power loss.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, Weak};

use grapevine_agent::files::disk::{Disk, FileId, OpenFile, Stat};
use grapevine_base::runtime::exec::lock;

use crate::det;

/// The path of the directory.
pub const PATH: &str = "/logs/";
/// Maximum number of bytes that one read returns.
const READ_BYTES_MAX: usize = 700;

/// The simulated directory. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Folder(Arc<Mutex<Names>>);

#[derive(Debug, Default)]
struct Names {
    files: BTreeMap<String, File>,
    /// Indexed by inode number. A number is free once its file is unlinked and closed.
    inodes: Vec<Weak<Mutex<Inode>>>,
    is_forbidden: bool,
    is_short_of_descriptors: bool,
}

/// A handle to a file, independent of its name.
#[derive(Clone, Debug)]
pub struct File(Arc<Mutex<Inode>>);

#[derive(Debug)]
struct Inode {
    number: u64,
    bytes: Vec<u8>,
    modified: i64,
    /// Its last change was [`File::overwrite`]. A real file shows that by its access time.
    is_overwritten: bool,
}

impl Folder {
    /// Creates a file.
    pub(crate) fn create(&self, name: &str, bytes: Vec<u8>) -> File {
        let mut names = lock(&self.0);
        let free = names.inodes.iter().position(|inode| inode.strong_count() == 0);
        let number = free.unwrap_or(names.inodes.len());
        let file = File(Arc::new(Mutex::new(Inode {
            number: number as u64,
            bytes,
            modified: now(),
            is_overwritten: false,
        })));
        match free {
            Some(free) => names.inodes[free] = Arc::downgrade(&file.0),
            None => names.inodes.push(Arc::downgrade(&file.0)),
        }
        names.files.insert(name.to_owned(), file.clone());
        file
    }

    /// Looks up a file by name.
    pub(crate) fn file(&self, name: &str) -> Option<File> {
        lock(&self.0).files.get(name).cloned()
    }

    /// Renames a file if it exists.
    pub(crate) fn rename(&self, from: &str, to: &str) {
        let files = &mut lock(&self.0).files;
        if let Some(file) = files.remove(from) {
            files.insert(to.to_owned(), file);
        }
    }

    /// Unlinks a file.
    pub(crate) fn remove(&self, name: &str) {
        lock(&self.0).files.remove(name);
    }

    /// Revokes or restores the permission to open files.
    pub(crate) fn forbid(&self, is_forbidden: bool) {
        lock(&self.0).is_forbidden = is_forbidden;
    }

    /// Makes the agent read one file at a time, as it does at the descriptor limit.
    pub(crate) fn limit_descriptors(&self) {
        lock(&self.0).is_short_of_descriptors = true;
    }

    fn at(&self, path: &str) -> io::Result<File> {
        path.strip_prefix(PATH).and_then(|name| self.file(name)).ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl File {
    /// The contents of the file.
    pub fn bytes(&self) -> Vec<u8> {
        lock(&self.0).bytes.clone()
    }

    /// Modifies the contents of the file.
    pub fn write(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut inode = lock(&self.0);
        change(&mut inode.bytes);
        (inode.modified, inode.is_overwritten) = (now(), false);
    }

    /// Replaces the contents of the file, as `>` does.
    pub(super) fn overwrite(&self, text: Vec<u8>) {
        self.write(|bytes| *bytes = text);
        lock(&self.0).is_overwritten = true;
    }
}

fn now() -> i64 {
    det::wall_nanos(det::elapsed(), 0)
}

impl Disk for Folder {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let directory = format!("{}/", directory.trim_end_matches('/'));
        let prefix = directory.strip_prefix(PATH).ok_or(ErrorKind::NotFound)?;
        let names = lock(&self.0);
        let inside = names.files.keys().filter_map(|name| name.strip_prefix(prefix));
        let mut entries: Vec<&str> = inside.filter_map(|name| name.split('/').next()).collect();
        entries.dedup();
        Ok(entries.into_iter().map(str::to_owned).collect())
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        self.at(path)?.stat()
    }

    fn is_own_dir(&self, path: &str) -> bool {
        self.list(path).is_ok_and(|names| !names.is_empty())
    }

    fn link(&self, _: &str) -> Option<String> {
        None
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        if lock(&self.0).is_forbidden {
            return Err(ErrorKind::PermissionDenied.into());
        }
        Ok(Box::new(self.at(path)?))
    }

    fn is_short_of_descriptors(&self) -> bool {
        lock(&self.0).is_short_of_descriptors
    }
}

impl OpenFile for File {
    fn stat(&self) -> io::Result<Stat> {
        let inode = lock(&self.0);
        let id = FileId { inode: inode.number, ..FileId::default() };
        Ok(Stat {
            id,
            size: inode.bytes.len() as u64,
            modified: inode.modified,
            is_file: true,
            is_dir: false,
        })
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let inode = lock(&self.0);
        let rest = inode.bytes.get(offset as usize..).unwrap_or_default();
        let length = rest.len().min(buffer.len()).min(READ_BYTES_MAX);
        buffer[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn may_be_touched(&self) -> bool {
        !lock(&self.0).is_overwritten
    }
}
