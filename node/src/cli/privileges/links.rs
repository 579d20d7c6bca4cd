//! Keeps root from following links that another account has put into a directory that it controls.
//!
//! As in systemd-tmpfiles, a symbolic link is safe if its owner is root or owns the target. A check alone would miss a link
//! that appears afterwards, and LMDB and the chunk store open their files by name. A command therefore mounts such a directory
//! with `nosymfollow` in its own mount namespace, and mounts each safe link over itself without that option. The kernel then
//! follows no other link there. Without `CAP_SYS_ADMIN`, or before Linux 5.10, only the check applies.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Mode, OFlags, open, openat, readlinkat, statvfs};

use super::mounts::{self, path_of};

/// The most links in one path, as in Linux.
const LINKS_MAX: usize = 40;
/// How many levels of a data directory are searched for links. It has fewer.
const DATA_DEPTH_MAX: usize = 16;
/// The levels of directories in a store or a backup. Its files are one level below.
const STORE_DEPTH_MAX: usize = 3;
/// The flag of `statvfs` for `nosymfollow`.
const ST_NOSYMFOLLOW: u64 = 0x2000;
const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

static GUARD: Mutex<Guard> =
    Mutex::new(Guard { can_mount: false, guarded: Vec::new(), allowed: BTreeSet::new() });

/// What this process has mounted.
struct Guard {
    can_mount: bool,
    /// The directories below which the kernel follows only the allowed links.
    guarded: Vec<PathBuf>,
    allowed: BTreeSet<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    /// Files that are changed in place, and that all belong to the node.
    Data,
    /// Objects that are written under new names and verified when they are read. Other programs may have files there too.
    Store,
}

/// Lets the other functions use mounts. It must be called before any thread is started.
pub(crate) fn isolate() {
    guard().can_mount = is_root() && mounts::unshare().is_ok() && mounts::list().is_ok();
}

/// The absolute path without symbolic links. It need not exist. For root, an unsafe link on the way is an error.
pub(crate) fn resolve(path: &Path) -> Result<PathBuf> {
    guard().resolve(path, &mut 0)
}

/// Makes a data directory safe for root to use, or fails. Its `packs` directory is left to [`protect_store`].
pub(crate) fn protect_data(directory: &Path) -> Result<()> {
    protect(directory, Content::Data)
}

/// Makes a chunk store or a backup safe for root to use, or fails.
pub(crate) fn protect_store(directory: &Path) -> Result<()> {
    protect(directory, Content::Store)
}

fn protect(directory: &Path, content: Content) -> Result<()> {
    if !is_root() {
        return Ok(());
    }

    let mut guard = guard();
    let directory = guard.resolve(directory, &mut 0)?;
    guard.search(&directory, content, 1, &mut BTreeSet::new())
}

/// Opens a directory through safe links only, without the help of mounts.
pub(crate) fn open_directory(path: &Path) -> Result<File> {
    let mut directory = open("/", PATH_ONLY, Mode::empty())?;
    for name in resolve(path)?.iter().skip(1) {
        directory = openat(&directory, name, PATH_ONLY | OFlags::DIRECTORY, Mode::empty())?;
    }

    Ok(openat(&directory, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Whether root can write to a path that a file in `data_dir` names, without doing more than the directory's owner could.
pub(crate) fn is_within_reach(data_dir: &Path, path: &Path) -> Result<bool> {
    let owner = fs::metadata(data_dir).map_or(0, |directory| directory.uid());
    if !is_root() || owner == 0 {
        return Ok(true);
    }

    let nearest = resolve(path)?.ancestors().find_map(|path| fs::symlink_metadata(path).ok());
    Ok(nearest.is_some_and(|found| !found.is_symlink() && (found.uid() == owner || is_shared(&found))))
}

fn guard() -> MutexGuard<'static, Guard> {
    GUARD.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Whether its mode lets accounts other than its owner and root write to it.
fn is_shared(file: &Metadata) -> bool {
    file.mode() & 0o002 != 0 || (file.mode() & 0o020 != 0 && file.gid() != 0)
}

/// Whether an account other than root can add entries to a directory.
fn is_exposed(directory: &Metadata) -> bool {
    directory.uid() != 0 || is_shared(directory)
}

/// Whether an account other than root can create or replace an entry of a directory.
fn is_replaceable(directory: &Path, entry: &Path) -> bool {
    let Ok(directory) = fs::metadata(directory) else { return false };
    let is_sticky = directory.uid() == 0 && directory.mode() & 0o1000 != 0;

    is_exposed(&directory) && !(is_sticky && fs::symlink_metadata(entry).is_ok_and(|entry| entry.uid() == 0))
}

impl Guard {
    /// `links` counts the links that were followed.
    fn resolve(&mut self, path: &Path, links: &mut usize) -> Result<PathBuf> {
        let absolute = std::path::absolute(path).with_context(|| format!("resolve `{}`", path.display()))?;

        let mut resolved = PathBuf::from("/");
        for component in absolute.components() {
            match component {
                Component::Normal(name) => resolved = self.follow(&resolved, resolved.join(name), links)?,
                Component::ParentDir => _ = resolved.pop(),
                _ => {}
            }
        }
        Ok(resolved)
    }

    /// Resolves an entry of a directory whose own path is resolved.
    fn follow(&mut self, directory: &Path, entry: PathBuf, links: &mut usize) -> Result<PathBuf> {
        let needs_check = is_root() && is_replaceable(directory, &entry);
        if needs_check {
            self.forbid_links(directory)?;
        }

        // The command reports a missing or inaccessible file when it uses it.
        let Ok(file) = open(&entry, PATH_ONLY, Mode::empty()).map(File::from) else { return Ok(entry) };
        let link = file.metadata()?;
        if !link.is_symlink() {
            return Ok(entry);
        }

        *links += 1;
        ensure!(*links <= LINKS_MAX, "`{}` leads through too many symbolic links", entry.display());
        let text = readlinkat(&file, "", Vec::new())?;
        let target = self.resolve(&directory.join(OsStr::from_bytes(text.as_bytes())), links)?;

        let owns_target = || fs::symlink_metadata(&target).is_ok_and(|target| target.uid() == link.uid());
        ensure!(
            !needs_check || link.uid() == 0 || owns_target(),
            "the symbolic link `{}` is unsafe for root to follow, because its owner (user {}) does not own its target `{}`; \
             delete the link, or run `chown -h root` on it if you created it",
            entry.display(),
            link.uid(),
            target.display()
        );

        self.allow(&entry, &file).with_context(|| format!("follow the link `{}`", entry.display()))?;
        Ok(target)
    }

    /// Checks the links in a directory, and in the subdirectories that another account can change.
    fn search(
        &mut self,
        directory: &Path,
        content: Content,
        depth: usize,
        visited: &mut BTreeSet<PathBuf>,
    ) -> Result<()> {
        let Some(metadata) = fs::symlink_metadata(directory).ok().filter(Metadata::is_dir) else {
            return Ok(());
        };
        if is_exposed(&metadata) {
            self.forbid_links(directory)?;
        }

        // In a guarded store, the search only has to find the safe links to directories.
        let is_guarded = self.is_guarded(directory);
        let depth_max = match content {
            Content::Data => DATA_DEPTH_MAX,
            Content::Store => STORE_DEPTH_MAX + usize::from(!is_guarded),
        };
        let is_relevant = depth == 1 || is_guarded || is_exposed(&metadata);
        if !is_relevant || depth > depth_max || !visited.insert(directory.to_owned()) {
            return Ok(());
        }

        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(kind) = entry.file_type() else { continue };
            if content == Content::Data && depth == 1 && entry.file_name() == "packs" {
                continue;
            }

            if kind.is_dir() || kind.is_symlink() {
                match self.follow(directory, entry.path(), &mut 0) {
                    Ok(target) => {
                        let is_spool = depth == 1 && entry.file_name() == "spool";
                        self.search(
                            &target,
                            if is_spool { Content::Store } else { content },
                            depth + 1,
                            visited,
                        )?;
                    }
                    // The kernel rejects the link if the command ever needs it.
                    Err(_) if content == Content::Store && is_guarded => {}
                    Err(error) => return Err(error),
                }
            } else if content == Content::Data && is_exposed(&metadata) {
                check_hard_links(&entry, &metadata)?;
            }
        }
        Ok(())
    }

    fn is_guarded(&self, path: &Path) -> bool {
        self.guarded.iter().any(|directory| path.starts_with(directory))
    }

    /// Makes the kernel reject symbolic links below a directory, if it can.
    fn forbid_links(&mut self, directory: &Path) -> Result<()> {
        // A mount over the root directory has no effect.
        if !self.can_mount || self.is_guarded(directory) || directory.parent().is_none() {
            return Ok(());
        }

        match mounts::bind(directory, directory) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(()),
            bound => {
                bound.with_context(|| format!("mount `{}` without symbolic links", directory.display()))?
            }
        }
        for mount in mounts::list()? {
            if mount.path.starts_with(directory) && !self.allowed.contains(&mount.path) {
                // This fails for a mount that another one covers.
                let _ = mounts::remount(&mount.path, mount.flags | libc::MS_NOSYMFOLLOW);
            }
        }
        if statvfs(directory).is_ok_and(|mount| mount.f_flag.bits() & ST_NOSYMFOLLOW != 0) {
            self.guarded.push(directory.to_owned());
        } else {
            self.can_mount = false;
        }

        // Relative paths would otherwise still use the mount below.
        if let Some(current) = std::env::current_dir().ok().filter(|current| current.starts_with(directory)) {
            std::env::set_current_dir(current).context("enter the working directory")?;
        }
        Ok(())
    }

    /// Lets the kernel follow one link. A link that replaces it does not inherit that.
    fn allow(&mut self, path: &Path, link: &File) -> io::Result<()> {
        if !self.is_guarded(path) || self.allowed.contains(path) {
            return Ok(());
        }

        mounts::bind(&path_of(link), &path_of(link))?;
        let mounted = File::from(open(path, PATH_ONLY, Mode::empty())?);
        let identity = |file: &File| file.metadata().map(|file| (file.dev(), file.ino()));
        if identity(&mounted)? != identity(link)? {
            return Err(io::Error::other("it was replaced"));
        }

        mounts::remount(
            &path_of(&mounted),
            libc::MS_RDONLY | libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC,
        )?;
        self.allowed.insert(path.to_owned());
        Ok(())
    }
}

/// Unless `fs.protected_hardlinks` is set, an account can give any file a second name in its own directory.
fn check_hard_links(entry: &DirEntry, directory: &Metadata) -> Result<()> {
    let Ok(file) = entry.metadata() else { return Ok(()) };

    ensure!(
        file.nlink() <= 1 || (file.uid() == directory.uid() && file.uid() != 0),
        "`{}` is unsafe for root to use, because it is a hard link to a file that the directory's owner does not own; \
         delete it, or replace it with a copy",
        entry.path().display()
    );
    Ok(())
}
