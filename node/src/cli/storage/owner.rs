//! Gives the files that root creates in a data directory to the directory's owner. The service runs as its
//! own user, and systemd changes ownership only if the directory itself belongs to another user.

use std::ffi::CStr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use grapevine_base::runtime::env::{SystemClock, WallClock};
use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, StatxFlags, Uid, chownat, fchown, fstat, mkdirat, open,
    openat, statx,
};
use rustix::io::Result;

/// The maximum directory depth that is visited. A data directory is shallower.
const DEPTH_MAX: usize = 16;

/// The flags for opening a directory.
const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// When dropped, gives the files that root created to the owner of the directory.
#[derive(Debug)]
pub(crate) struct Owner {
    folder: OwnedFd,
    user: Uid,
    group: Gid,
    /// The second before the command began to create files.
    began: i64,
}

impl Owner {
    fn new(folder: OwnedFd, user: Uid, group: Gid) -> Self {
        Owner { folder, user, group, began: SystemClock.now() / 1_000_000_000 - 1 }
    }

    /// The owner of a directory. Returns `None` if this process is not root, or if root owns the directory.
    pub(crate) fn of(dir: &Path) -> Option<Self> {
        open_foreign(dir).map(|(folder, user, group)| Owner::new(folder, user, group))
    }

    /// Creates the directory if it does not exist, with the owner of its parent and for that account only.
    pub(crate) fn making(dir: &Path) -> std::io::Result<Option<Self>> {
        let path = std::path::absolute(dir)?;
        let there = path.ancestors().find(|folder| folder.is_dir()).unwrap_or(&path);
        let Some((mut folder, user, group)) = open_foreign(there) else {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            return Ok(Self::of(&path));
        };
        for name in path.strip_prefix(there).into_iter().flatten() {
            mkdirat(&folder, name, Mode::RWXU)?;
            folder = openat(&folder, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())?;
            fchown(&folder, Some(user), Some(group))?;
        }
        Ok(Some(Owner::new(folder, user, group)))
    }

    /// Behind a symbolic link, only new files are given. The owner could otherwise use one to gain other files of root.
    fn give(&self, folder: &OwnedFd, depth: usize, is_linked: bool) -> Result<()> {
        for entry in Dir::read_from(folder)? {
            let entry = entry?;
            let name = entry.file_name();
            if [c".", c".."].contains(&name) {
                continue;
            }
            self.give_one(folder, name, depth, is_linked)?;
        }
        Ok(())
    }

    fn give_one(&self, folder: &OwnedFd, name: &CStr, depth: usize, is_linked: bool) -> Result<()> {
        // The owner can replace the entry at any time, so it is checked and changed through one descriptor.
        let file = openat(folder, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        let found = fstat(&file)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        let is_folder = kind == FileType::Directory;
        if is_folder && depth < DEPTH_MAX {
            self.give(&openat(&file, c".", FOLDER, Mode::empty())?, depth + 1, is_linked)?;
        }

        // A chunk store can hang, and has an `Owner` of its own.
        if kind == FileType::Symlink
            && depth == 0
            && name != c"packs"
            && let Ok(target) = openat(folder, name, FOLDER, Mode::empty())
            && fstat(&target)?.st_uid == self.user.as_raw()
        {
            self.give(&target, 1, true)?;
        }

        // A hard link may refer to a file that does not belong to the node. A symbolic link is trusted while root owns it.
        let has_one_name = is_folder || (kind == FileType::RegularFile && found.st_nlink == 1);
        if found.st_uid == 0 && has_one_name && (!is_linked || self.is_new(&file)?) {
            chownat(&file, c"", Some(self.user), Some(self.group), AtFlags::EMPTY_PATH)?;
        }
        Ok(())
    }

    /// Uses the time of the last write if the file system does not record that of the creation.
    fn is_new(&self, file: &OwnedFd) -> Result<bool> {
        let found = statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::BTIME | StatxFlags::MTIME)?;
        let has_creation = found.stx_mask & StatxFlags::BTIME.bits() != 0;
        let time = if has_creation { found.stx_btime } else { found.stx_mtime };

        Ok(time.tv_sec >= self.began)
    }
}

/// Opens a directory and returns it with its owner, if this process is root and the owner is not.
fn open_foreign(dir: &Path) -> Option<(OwnedFd, Uid, Gid)> {
    let folder = rustix::process::geteuid().is_root().then(|| open(dir, FOLDER, Mode::empty()))?.ok()?;
    let found = fstat(&folder).ok().filter(|found| found.st_uid != 0)?;

    Some((folder, Uid::from_raw(found.st_uid), Gid::from_raw(found.st_gid)))
}

impl Drop for Owner {
    fn drop(&mut self) {
        if let Err(error) = self.give(&self.folder, 0, false) {
            eprintln!(
                "warning: failed to change the owner of the new files: {error}; `chown` them to the \
                 node's user, or the node may be unable to read them"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, chown, symlink};

    use super::Owner;

    /// Only root can give files away; elsewhere there is nothing to be seen but that nothing is done.
    #[test]
    fn what_root_makes_goes_to_the_owner_of_the_directory_and_nothing_outside_does() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        if !rustix::process::geteuid().is_root() {
            assert!(Owner::of(dir.path()).is_none());
            return;
        }
        assert!(Owner::of(dir.path()).is_none(), "root's own directory");
        chown(dir.path(), Some(4711), Some(4712)).unwrap();
        let owner = Owner::of(dir.path()).unwrap();
        std::fs::create_dir_all(dir.path().join("index/day")).unwrap();
        std::fs::write(dir.path().join("index/day/data.mdb"), "").unwrap();
        symlink(outside.path(), dir.path().join("link")).unwrap();
        std::fs::hard_link(outside.path(), dir.path().join("second name")).unwrap();
        drop(owner);
        let owner = |path: &std::path::Path| (path.metadata().unwrap().uid(), path.metadata().unwrap().gid());
        for made in ["index", "index/day", "index/day/data.mdb"] {
            assert_eq!(owner(&dir.path().join(made)), (4711, 4712), "{made}");
        }
        assert_eq!(owner(outside.path()), (0, 0));
        let new = dir.path().join("data/of a node");
        drop(Owner::making(&new).unwrap());
        assert_eq!((owner(&new), owner(&dir.path().join("data"))), ((4711, 4712), (4711, 4712)));
    }
}
