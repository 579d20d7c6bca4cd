//! Tracks whether a full scan of the chunk store is pending, because the index may lack packs that no other node knows
//! either. A marker file beside the days preserves this across restarts.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use super::IndexError;
use crate::durable;

const FILE: &str = "unsearched";

/// Counts the requested and the completed scans.
#[derive(Debug)]
pub(super) struct Search {
    path: PathBuf,
    wanted: AtomicU64,
    done: AtomicU64,
    /// Keeps the end of one scan from deleting the marker of the next.
    changing: Mutex<()>,
}

impl Search {
    pub(super) fn open(root: &Path) -> Self {
        let path = root.join(FILE);
        let wanted = u64::from(path.exists());
        Search { path, wanted: AtomicU64::new(wanted), done: AtomicU64::new(0), changing: Mutex::default() }
    }

    pub(super) fn is_due(&self) -> bool {
        self.done.load(Ordering::Relaxed) < self.wanted()
    }

    pub(super) fn wanted(&self) -> u64 {
        self.wanted.load(Ordering::Relaxed)
    }

    pub(super) fn want(&self) -> Result<(), IndexError> {
        let _changing = self.changing.lock();

        // Count first, so that this process remembers the request even if the write fails.
        self.wanted.fetch_add(1, Ordering::Relaxed);
        durable::replace(&self.path, &[]).map_err(|error| IndexError::io("write", &self.path, error))
    }

    pub(super) fn finish(&self, wanted: u64) -> Result<(), IndexError> {
        let _changing = self.changing.lock();
        let before = self.done.fetch_max(wanted, Ordering::Relaxed);
        if self.is_due() || before >= wanted {
            return Ok(());
        }

        match fs::remove_file(&self.path) {
            // The marker could not be written.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(|error| IndexError::io("delete", &self.path, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::index::Index;
    use crate::index::tests::OPTIONS;

    #[test]
    fn a_scan_whose_marker_was_not_written_can_finish() {
        let dir = tempfile::tempdir().unwrap();
        let search = super::Search::open(&dir.path().join("missing"));

        search.want().unwrap_err();
        search.finish(search.wanted()).unwrap();
        assert!(!search.is_due());
    }

    #[test]
    fn a_search_is_due_until_one_that_was_begun_afterwards_is_over_whoever_restarts_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Index::open(dir.path(), OPTIONS).unwrap();
        let index = open();
        index.finish_search(index.searches_wanted()).unwrap();
        assert!(!index.is_search_due());
        let begun = index.searches_wanted();
        index.want_search().unwrap();
        index.finish_search(begun).unwrap();
        assert!(index.is_search_due(), "it was begun before");
        drop(index);
        let index = open();
        assert!(index.is_search_due(), "after a restart");
        assert_eq!(index.days().unwrap(), []);
        index.finish_search(index.searches_wanted()).unwrap();
        assert!(!index.is_search_due());
        drop(index);
        assert!(!open().is_search_due());
    }
}
