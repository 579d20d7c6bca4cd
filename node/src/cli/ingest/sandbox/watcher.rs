//! Waits for a change of directories or mounts.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

/// The longest wait, which limits the delay of a change that inotify has missed.
const WAIT_MAX_MILLISECONDS: i32 = 30_000;
/// The wait on a host that has reached its limit of inotify instances.
const POLL_MILLISECONDS: i32 = 1000;

pub(super) struct Watcher {
    directories: Option<File>,
    mounts: File,
}

impl Watcher {
    pub(super) fn new() -> io::Result<Watcher> {
        let directories = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().map(File::from);

        Ok(Watcher { directories, mounts: File::open("/proc/self/mountinfo")? })
    }

    /// Watches a directory, if it exists.
    pub(super) fn add(&self, directory: &Path) {
        let events = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::CLOSE_WRITE;

        if let Some(directories) = &self.directories {
            let _ = inotify::add_watch(directories, directory, events);
        }
    }

    pub(super) fn wait(&self) {
        let directories = self.directories.as_ref();
        let timeout = if directories.is_some() { WAIT_MAX_MILLISECONDS } else { POLL_MILLISECONDS };
        let mut files = [
            libc::pollfd { fd: self.mounts.as_raw_fd(), events: libc::POLLPRI, revents: 0 },
            libc::pollfd { fd: directories.map_or(-1, File::as_raw_fd), events: libc::POLLIN, revents: 0 },
        ];

        // SAFETY: the array has two elements. An interrupted wait only causes an early update.
        unsafe { libc::poll(files.as_mut_ptr(), 2, timeout) };

        if let Some(mut events) = directories {
            while events.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0) {}
        }
    }
}
