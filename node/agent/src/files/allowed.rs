//! Applies a job's `allow_unsafe_links`.

use std::io;
use std::sync::Arc;

use super::disk::{Access, Disk, EntryKind, OpenFile, Stat};
use super::pattern::Pattern;

/// A disk that follows all links on the paths that match a pattern, and on those of their rotated files.
#[derive(Debug)]
pub(crate) struct AllowingDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) patterns: Vec<Pattern>,
}

impl AllowingDisk {
    fn access(&self, path: &str, access: &Access) -> Access {
        let is_listed = |path: &str| self.patterns.iter().any(|pattern| pattern.matches(path));

        Access { is_allowed: is_listed(path) || is_listed(&access.log), ..access.clone() }
    }
}

impl Disk for AllowingDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.disk.list(directory)
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        self.disk.stat(path)
    }

    fn is_own_dir(&self, path: &str) -> bool {
        self.disk.is_own_dir(path)
    }

    fn entry_kind(&self, path: &str) -> EntryKind {
        match self.disk.entry_kind(path) {
            EntryKind::UnfollowedLink if self.access(path, &Access::default()).is_allowed => {
                EntryKind::FollowedLink
            }
            kind => kind,
        }
    }

    fn link(&self, path: &str) -> Option<String> {
        self.disk.link(path)
    }

    fn resolve(&self, path: &str) -> Option<String> {
        self.disk.resolve(path)
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        self.open_with(path, &Access::default())
    }

    fn open_with(&self, path: &str, access: &Access) -> io::Result<Box<dyn OpenFile>> {
        self.disk.open_with(path, &self.access(path, access))
    }

    fn check_links(&self, path: &str, access: &Access) -> io::Result<()> {
        self.disk.check_links(path, &self.access(path, access))
    }

    fn is_short_of_descriptors(&self) -> bool {
        self.disk.is_short_of_descriptors()
    }
}
