//! Creates directories and small files that survive a power loss. A new name is durable only after its parent directory
//! has been synced, even if the file itself was synced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// How often a read is tried. Each attempt on a bad sector can take many seconds.
const READ_ATTEMPTS: usize = 3;

/// Creates a directory and any missing parents, and makes each new name durable.
///
/// # Errors
/// A file system operation fails.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let Some(parent) = path.parent() else { return fs::create_dir_all(path) };
    // The parent of a relative path's first component is the empty path.
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    create_dir_all(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    sync_dir(parent)
}

/// Syncs a directory, so that the creation, renaming and removal of its files are durable.
///
/// # Errors
/// The directory cannot be opened or synced.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Asks the kernel to start writing a file, so that a later sync has less to do. It may drop the file from the page cache.
pub fn start_writeback(file: &File) {
    // The sync reports any error.
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Reads a small file, up to a size limit. Returns `None` if the file does not exist.
///
/// # Errors
/// The file cannot be read.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?.take(bytes_max),
    };

    // Most of these files are small, and an empty buffer would take several reads to grow.
    let mut content = Vec::with_capacity(4096);
    retry_read(|| file.read_to_end(&mut content).map(drop))?;
    Ok(Some(content))
}

/// Repeats a read after an I/O error, so that a brief failure of a cable or a controller does not count as damage.
pub(crate) fn retry_read(mut read: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    if injected::is("never-retries-reads") {
        return read();
    }

    for _ in 1..READ_ATTEMPTS {
        match read() {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {}
            outcome => return outcome,
        }
    }
    read()
}

/// Atomically replaces a small file, making it readable only by its owner. The content is written under a temporary
/// name, synced and renamed, so a crash leaves either the old file or the new one.
///
/// # Errors
/// A file system operation fails. The file is unchanged, unless only the final directory sync failed.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), sync_dir)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::{create_dir_all, read, replace};

    #[test]
    fn a_replaced_file_is_whole_and_its_owners_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file.json");
        replace(&path, b"long before").unwrap();
        replace(&path, b"after").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"after");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        replace(&dir.path().join("none/file.json"), b"").unwrap_err();
    }

    #[test]
    fn a_file_that_is_not_there_is_none_and_a_long_one_is_cut() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file.json");
        assert_eq!(read(&path, 9).unwrap(), None);
        replace(&path, b"content").unwrap();
        assert_eq!(read(&path, 7).unwrap().unwrap(), b"content");
        assert_eq!(read(&path, 4).unwrap().unwrap(), b"cont");
        read(dir.path(), 9).unwrap_err();
    }

    #[test]
    fn folders_are_created_once_and_files_in_the_way_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b/c");
        create_dir_all(&deep).unwrap();
        create_dir_all(&deep).unwrap();
        assert!(deep.is_dir());
        std::fs::write(dir.path().join("file"), "").unwrap();
        create_dir_all(&dir.path().join("file/x")).unwrap_err();
        create_dir_all(&dir.path().join("file")).unwrap_err();
    }
}
