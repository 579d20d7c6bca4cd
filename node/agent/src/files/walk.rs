//! Resolves a path one name at a time, and records the directories and symbolic links on the way.
//!
//! Each step starts from the descriptor of the step before, so the record describes the file that is opened, even if
//! another process changes the path meanwhile.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, openat, readlinkat};
use rustix::io::Errno;

/// The number of symbolic links that Linux follows in one path.
pub(super) const LINKS_MAX: usize = 40;
/// The maximum depth of a path. Each level holds a descriptor during the walk.
const DEPTH_MAX: usize = 128;

/// The device and the inode number.
pub(super) type Inode = (u64, u64);

/// A descriptor of a file of any type, with its metadata.
#[derive(Debug)]
pub(super) struct Handle {
    pub(super) file: File,
    pub(super) metadata: Metadata,
}

impl Handle {
    fn open(directory: impl AsFd, name: &OsStr, flags: OFlags) -> io::Result<Handle> {
        let file = File::from(openat(directory, name, flags | OFlags::CLOEXEC, Mode::empty())?);

        Ok(Handle { metadata: file.metadata()?, file })
    }

    pub(super) fn inode(&self) -> Inode {
        (self.metadata.dev(), self.metadata.ino())
    }

    pub(super) fn is_in_proc(&self) -> bool {
        fstatfs(&self.file).is_ok_and(|system| system.f_type == PROC_SUPER_MAGIC)
    }
}

/// A symbolic link that was followed.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
    pub(super) directory: Rc<Handle>,
    /// Whether it stands for the file, and not for a directory on the way to it.
    pub(super) is_last: bool,
    pub(super) is_in_proc: bool,
}

/// The state of a walk. After an error, it shows how far the walk came.
#[derive(Debug)]
pub(super) struct Walk {
    /// The current directory and its ancestors, outermost first.
    pub(super) directories: Vec<Rc<Handle>>,
    pub(super) links: Vec<Link>,
    /// The path of the current directory, for messages.
    reached: PathBuf,
    /// The remaining names, last first.
    pending: Vec<OsString>,
}

impl Walk {
    pub(super) fn new(path: &Path) -> io::Result<Walk> {
        let mut walk =
            Walk { directories: Vec::new(), links: Vec::new(), reached: PathBuf::new(), pending: Vec::new() };

        walk.prepend(std::path::absolute(path)?.as_os_str().as_bytes())?;
        Ok(walk)
    }

    pub(super) fn directory(&self) -> &Rc<Handle> {
        self.directories.last().expect("a walk starts at the root")
    }

    /// Whether the walk came as far as the last name.
    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// Walks to the end of the path, and opens the regular file there for reading.
    pub(super) fn open(&mut self) -> io::Result<Handle> {
        while let Some(name) = self.pending.pop() {
            if name == ".." {
                self.ascend()?;
                continue;
            }

            let mut found = self.look_up(&name, OFlags::NOFOLLOW)?;
            let mut follow = OFlags::NOFOLLOW;
            if found.metadata.is_symlink() {
                if !self.record_link(&name, &found)?.is_in_proc {
                    self.prepend(readlinkat(&found.file, "", Vec::new())?.as_bytes())?;
                    continue;
                }
                // Only the kernel can follow a link such as /proc/1/root, whose text is not a path of this process.
                follow = OFlags::empty();
                found = self.look_up(&name, follow)?;
            }

            if self.is_complete() {
                return self.open_file(&name, &found, follow);
            }
            self.descend(&name, found)?;
            if follow.is_empty() {
                // The ancestors of that directory are unknown.
                self.directories.drain(..self.directories.len() - 1);
            }
        }

        Err(not_regular())
    }

    fn prepend(&mut self, path: &[u8]) -> io::Result<()> {
        if path.starts_with(b"/") {
            self.directories = vec![Rc::new(Handle::open(CWD, "/".as_ref(), OFlags::PATH)?)];
            self.reached = "/".into();
        }

        let names = path.rsplit(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."));
        self.pending.extend(names.map(|name| OsStr::from_bytes(name).to_owned()));
        Ok(())
    }

    /// Gets a descriptor without opening the file itself, which could block or affect a device.
    fn look_up(&self, name: &OsStr, follow: OFlags) -> io::Result<Handle> {
        let open = |flags: OFlags| Handle::open(&self.directory().file, name, OFlags::PATH | follow | flags);
        if self.is_complete() {
            return open(OFlags::empty());
        }

        // Only a request for a directory triggers an automount.
        match open(OFlags::DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => open(OFlags::empty()),
            result => result,
        }
    }

    fn record_link(&mut self, name: &OsStr, link: &Handle) -> io::Result<&Link> {
        if self.links.len() == LINKS_MAX {
            return Err(Errno::LOOP.into());
        }

        self.links.push(Link {
            path: self.reached.join(name),
            metadata: link.metadata.clone(),
            directory: self.directory().clone(),
            is_last: self.is_complete(),
            is_in_proc: link.is_in_proc(),
        });
        Ok(&self.links[self.links.len() - 1])
    }

    fn descend(&mut self, name: &OsStr, directory: Handle) -> io::Result<()> {
        if !directory.metadata.is_dir() {
            return Err(Errno::NOTDIR.into());
        }
        if self.directories.len() == DEPTH_MAX {
            return Err(io::Error::other(format!("the path has more than {DEPTH_MAX} directories")));
        }

        self.directories.push(Rc::new(directory));
        self.reached.push(name);
        Ok(())
    }

    fn ascend(&mut self) -> io::Result<()> {
        if let [top] = &mut self.directories[..] {
            *top = Rc::new(Handle::open(&top.file, "..".as_ref(), OFlags::PATH)?);
        } else {
            self.directories.pop();
        }

        self.reached.pop();
        Ok(())
    }

    fn open_file(&self, name: &OsStr, found: &Handle, follow: OFlags) -> io::Result<Handle> {
        if !found.metadata.is_file() {
            return Err(not_regular());
        }

        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | follow;
        let opened = match Handle::open(&self.directory().file, name, flags) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => return Err(replaced()),
            result => result?,
        };

        // A hard link that is removed right after the open would leave a count of one.
        let after = self.look_up(name, follow)?;
        let state = |handle: &Handle| (handle.inode(), handle.metadata.nlink());
        if state(found) != state(&opened) || state(&after) != state(&opened) {
            return Err(replaced());
        }
        Ok(opened)
    }
}

fn not_regular() -> io::Error {
    io::Error::other("not a regular file")
}

/// Callers treat this like a file that was just rotated, and try again.
fn replaced() -> io::Error {
    io::ErrorKind::NotFound.into()
}
