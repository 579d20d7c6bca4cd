//! Durable, atomic writes to a directory. Reads use the local file system backend of `object_store`.
//!
//! That crate can also write durably, but only from memory. Here the object is already a durable file in the spool, so
//! it is hard-linked instead of copied if both are on the same file system.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use object_store::path::Path as Key;
use xxhash_rust::xxh3::Xxh3;

use crate::durable;

/// Atomically and durably stores the contents of `source` as `target`. The source must not change afterwards.
pub(super) fn put(target: &Path, source: &Path) -> io::Result<()> {
    let folder = target.parent().ok_or(io::ErrorKind::InvalidInput)?;
    durable::create_dir_all(folder)?;
    replace(target, source, false)?;
    durable::sync_dir(folder)
}

/// Like [`put`] for pairs of a target and a source that is already synced. Each folder is synced once, after all changes, so
/// that the file system commits them together.
pub(super) fn put_synced(files: &[(PathBuf, PathBuf)]) -> io::Result<()> {
    let mut changed = BTreeSet::new();
    for (target, source) in files {
        let folder = target.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = folder.parent().ok_or(io::ErrorKind::InvalidInput)?;

        durable::create_dir_all(parent)?;
        fs::create_dir_all(folder)?;
        replace(target, source, true)?;
        // A folder that exists may be from an attempt that failed before its sync.
        changed.extend([parent, folder]);
    }

    changed.into_iter().try_for_each(durable::sync_dir)
}

fn replace(target: &Path, source: &Path, is_source_synced: bool) -> io::Result<()> {
    let temporary = temporary(target, source)?;
    let placed = place(&temporary, source, is_source_synced).and_then(|()| fs::rename(&temporary, target));

    // If both names are links to the same file, the rename leaves both in place.
    match fs::remove_file(&temporary) {
        Err(error) if placed.is_ok() && error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => placed,
    }
}

/// Opens a new object and its private folders to those who may write to the root, because they run the other nodes.
pub(super) fn share(root: &Path, object: &Path) {
    const STICKY: u32 = 0o1000;
    let mode: u32 = fs::metadata(root).map_or(0, |root| root.mode());
    let writers: u32 = [0o070, 0o007].into_iter().filter(|class| mode & class & 0o222 != 0).sum();
    if writers == 0 || mode & STICKY != 0 {
        return;
    }

    for path in object.ancestors().take_while(|path| path.starts_with(root) && *path != root) {
        let Some(own) = fs::metadata(path).ok().filter(|own| own.mode() & 0o077 == 0) else { continue };
        let added: u32 = writers & if own.is_dir() { 0o777 } else { 0o666 };

        // Some shares have fixed modes.
        let _ = fs::set_permissions(path, fs::Permissions::from_mode(own.mode() | added));
    }
}

/// Makes the deletion of an object durable. Its folders may be gone too.
pub(super) fn sync_deletion(object: &Path) -> io::Result<()> {
    let mut synced = object.ancestors().skip(1).map(durable::sync_dir);
    synced
        .find(|result| !matches!(result, Err(error) if error.kind() == io::ErrorKind::NotFound))
        .unwrap_or(Ok(()))
}

/// The temporary name for an object: `key#` and a number, a form that `object_store` never lists. The number identifies
/// this source file on this host. Other nodes can therefore put the same object concurrently, and after a crash this
/// node finds its own leftover.
fn temporary(target: &Path, source: &Path) -> io::Result<PathBuf> {
    let (file, mut number) = (fs::metadata(source)?, Xxh3::new());
    number.update(rustix::system::uname().nodename().to_bytes());
    number.update(&fs::read("/etc/machine-id").unwrap_or_default()); // Not every container has one.
    number.update(source.as_os_str().as_bytes());
    number.update(&file.dev().to_le_bytes());
    number.update(&file.ino().to_le_bytes());
    let mut name = OsString::from(target);
    name.push(format!("#{}", number.digest()));
    Ok(name.into())
}

/// Links or copies a file to this node's temporary name, and syncs it.
fn place(temporary: &Path, source: &Path, is_source_synced: bool) -> io::Result<()> {
    let mut linked = fs::hard_link(source, temporary);
    if linked.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
        fs::remove_file(temporary)?;
        linked = fs::hard_link(source, temporary);
    }
    if linked.is_ok() {
        return if is_source_synced { Ok(()) } else { File::open(temporary)?.sync_all() };
    }
    // The target is on another file system, or one without links. An NFS client reports that before it checks whether
    // the name exists.
    if let Err(error) = fs::remove_file(temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let (mut from, mut to) = (File::open(source)?, File::create_new(temporary)?);
    let copied = io::copy(&mut from, &mut to)?;
    to.sync_all()?;
    match (from.metadata()?.len(), to.metadata()?.len()) == (copied, copied) {
        true => Ok(()),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// The mount point of the file system that contains a directory, or `None` for the root file system.
pub(super) fn mount_of(root: &Path) -> Option<PathBuf> {
    root.ancestors().find(|folder| is_mount(folder)).map(Path::to_owned)
}

/// Whether a directory other than the root is a mount point.
pub(super) fn is_mount(folder: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev());
    let Some(parent) = folder.parent() else { return false };
    matches!((device(folder), device(parent)), (Ok(here), Ok(above)) if here != above)
}

/// The keys of the folders directly below `parent`, sorted. `object_store` would fail at the first entry that is a broken
/// link or has a name that no key can have, and other programs may have such entries.
pub(super) fn folders(root: &Path, parent: &Key) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(root.join(parent.as_ref())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory && root.is_dir() => {
            return Ok(Vec::new());
        }
        entries => entries?,
    };

    let mut folders = Vec::new();
    for entry in entries {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() || (kind.is_symlink() && entry.path().is_dir()) {
            let key = entry.file_name().to_str().and_then(|name| Key::parse(format!("{parent}/{name}")).ok());
            folders.extend(key.map(String::from));
        }
    }
    folders.sort_unstable();
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::path::Path;

    use super::{is_mount, mount_of, place, put, share, temporary};

    fn names(folder: &Path) -> Vec<String> {
        let names = fs::read_dir(folder).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn put_leaves_the_object_and_nothing_else_and_may_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let (source, target) = (dir.path().join("source"), dir.path().join("a/b/key"));
        fs::write(&source, "contents").unwrap();
        for _ in 0..2 {
            put(&target, &source).unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"contents");
            assert_eq!(names(&dir.path().join("a/b")), ["key"]);
        }
        fs::remove_file(&source).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"contents");
    }

    #[test]
    fn what_a_crash_left_behind_neither_stops_a_put_nor_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (source, target) = (dir.path().join("source"), dir.path().join("x/key"));
        fs::write(&source, "contents").unwrap();
        fs::create_dir(dir.path().join("x")).unwrap();
        fs::write(temporary(&target, &source).unwrap(), "torn").unwrap();
        put(&target, &source).unwrap();
        assert_eq!(names(&dir.path().join("x")), ["key"]);
        assert_eq!(fs::read(&target).unwrap(), b"contents");
    }

    /// Two nodes may compact the same packs concurrently. A network share is on a different file system from the spool,
    /// so both copy. `/dev/shm` plays the role of the share.
    #[test]
    fn nodes_that_copy_the_same_object_at_once_do_not_touch_each_others_file() {
        let (dir, share) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let target = share.path().join("key");
        let spooled = ["a", "b"].map(|node| dir.path().join(node));
        for source in &spooled {
            fs::write(source, "contents").unwrap();
        }
        let [mine, others] = spooled.each_ref().map(|source| temporary(&target, source).unwrap());
        assert_ne!(mine, others);
        // The other node is halfway through its copy.
        fs::write(&others, "cont").unwrap();
        put(&target, &spooled[0]).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"contents");
        assert_eq!(fs::read(&others).unwrap(), b"cont");
        place(&others, &spooled[1], false).unwrap();
        assert_eq!(fs::read(&others).unwrap(), b"contents");
    }

    #[test]
    fn place_where_a_share_is_mounted_is_known_by_its_device() {
        let share = tempfile::tempdir_in("/dev/shm").unwrap();
        assert_eq!(mount_of(share.path()).as_deref(), Some(Path::new("/dev/shm")));
        assert!(is_mount(Path::new("/dev/shm")) && !is_mount(share.path()) && !is_mount(Path::new("/")));
    }

    #[test]
    fn only_those_who_may_write_to_a_store_get_access_to_its_new_objects() {
        for (of_root, expected) in [
            (0o755, [0o700, 0o600]),
            (0o2775, [0o770, 0o660]),
            (0o777, [0o777, 0o666]),
            (0o1777, [0o700, 0o600]),
        ] {
            let root = tempfile::tempdir().unwrap();
            let paths = [root.path().join("day"), root.path().join("day/pack")];
            fs::create_dir(&paths[0]).unwrap();
            fs::write(&paths[1], "lines").unwrap();
            for (path, mode) in [(root.path(), of_root), (&paths[0], 0o700), (&paths[1], 0o600)] {
                fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
            }

            share(root.path(), &paths[1]);

            assert_eq!(paths.map(|path| path.metadata().unwrap().mode() & 0o777), expected, "{of_root:o}");
        }
    }

    #[test]
    fn missing_source_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        put(&dir.path().join("x/key"), &dir.path().join("absent")).unwrap_err();
        assert_eq!(names(&dir.path().join("x")), Vec::<String>::new());
    }
}
