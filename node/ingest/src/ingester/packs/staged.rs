//! The files of a batch that still have their temporary names.
//!
//! Small files are synced after all of them are written, so that the file system commits their metadata together.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use grapevine_storage::durable;

/// How many files stay open until their sync. A higher value saves disk writes, and takes more file descriptors.
const UNSYNCED_FILES_MAX: usize = 64;
/// A larger file is synced at once, which keeps it in the page cache.
const SMALL_FILE_BYTES: u64 = 1 << 20;

/// Files that are not renamed by the time it is dropped are removed.
#[derive(Debug, Default)]
pub(super) struct StagedFiles {
    /// The temporary path for each final one.
    paths: BTreeMap<PathBuf, PathBuf>,
    unsynced: Vec<File>,
    /// A sync reports an error only once, so the error must fail the whole batch.
    failure: Option<io::Error>,
}

impl StagedFiles {
    pub(super) fn add(&mut self, file: File, temporary: &Path, target: PathBuf) -> io::Result<()> {
        // The name is a hash of the content.
        if self.paths.contains_key(&target) {
            return fs::remove_file(temporary);
        }

        if file.metadata()?.len() > SMALL_FILE_BYTES {
            file.sync_all()?;
        } else {
            durable::start_writeback(&file);
            self.unsynced.push(file);
        }
        self.paths.insert(target, temporary.to_owned());

        if self.unsynced.len() == UNSYNCED_FILES_MAX {
            self.sync();
        }
        Ok(())
    }

    pub(super) fn temporary_path(&self, target: &Path) -> Option<PathBuf> {
        self.paths.get(target).cloned()
    }

    /// Syncs the files, and gives them their final names.
    pub(super) fn rename_all(mut self) -> io::Result<()> {
        self.sync();
        self.failure.take().map_or(Ok(()), Err)?;

        while let Some(entry) = self.paths.first_entry() {
            fs::rename(entry.get(), entry.key())?;
            entry.remove();
        }
        Ok(())
    }

    fn sync(&mut self) {
        if let Err(error) = self.unsynced.drain(..).try_for_each(|file| file.sync_all()) {
            self.failure.get_or_insert(error);
        }
    }
}

impl Drop for StagedFiles {
    fn drop(&mut self) {
        // A leftover is removed at the next start.
        self.paths.values().for_each(|temporary| drop(fs::remove_file(temporary)));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::{StagedFiles, UNSYNCED_FILES_MAX};

    #[test]
    fn no_file_gets_its_name_if_an_early_sync_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let mut staged = StagedFiles::default();
        // A device cannot be synced.
        staged
            .add(File::open("/dev/null").unwrap(), &dir.path().join("0.tmp"), dir.path().join("z.gz"))
            .unwrap();
        for number in 1..=UNSYNCED_FILES_MAX {
            let path = dir.path().join(format!("{number}.tmp"));
            staged.add(File::create(&path).unwrap(), &path, path.with_extension("gz")).unwrap();
        }

        staged.rename_all().unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
