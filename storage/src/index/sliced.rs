//! Where a day keeps the [sliced filters](crate::pack::sliced) of its packs: `sliced/<pack>` in its folder.
//!
//! They are a cache. Nothing is synced, what is damaged is deleted by who notices, and without them a search finds the same.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use super::packs::PackId;
use crate::pack::Filter;
use crate::pack::sliced::{self, SlicedFilters};
use crate::scan::LineFilter;

/// The sliced filters of one day. Calls block.
#[derive(Clone, Debug)]
pub struct SlicedFolder(PathBuf);

impl SlicedFolder {
    pub(super) fn of_day(folder: &Path) -> Self {
        SlicedFolder(folder.join("sliced"))
    }

    fn path(&self, pack: PackId) -> PathBuf {
        self.0.join(pack.to_string())
    }

    /// Whether the day has ever had any.
    pub(super) fn exists(&self) -> bool {
        self.0.is_dir()
    }

    /// The packs that have them, ascending; none where the folder cannot be read.
    pub fn packs(&self) -> Vec<PackId> {
        let pack =
            |entry: fs::DirEntry| u128::from_str_radix(entry.file_name().to_str()?, 16).ok().map(PackId);
        let mut packs: Vec<PackId> =
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(pack).collect();
        packs.sort_unstable();
        packs
    }

    /// Keeps the filters of a pack's chunks, by the chunks' numbers. One at a time.
    ///
    /// # Errors
    /// Those of the disk; the day may have been dropped.
    pub fn put(&self, pack: PackId, filters: &BTreeMap<u32, Filter>) -> io::Result<()> {
        if !self.exists() {
            fs::create_dir(&self.0)?;
        }
        let new = self.0.join("new");
        let written = sliced::write(filters, BufWriter::with_capacity(1 << 20, File::create(&new)?));
        written.and_then(|()| fs::rename(&new, self.path(pack))).inspect_err(|_| drop(fs::remove_file(&new)))
    }

    /// Deletes those of a pack, if it has any.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn remove(&self, pack: PackId) -> io::Result<()> {
        fs::remove_file(self.path(pack))
            .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    /// The numbers of a pack's chunks that surely hold no line which is sought, ascending.
    pub fn ruled_out(&self, pack: PackId, sought: &LineFilter) -> Vec<u32> {
        let Ok(file) = File::open(self.path(pack)) else { return Vec::new() };
        SlicedFilters::open(file).and_then(|filters| sought.rules_out(filters)).unwrap_or_else(|error| {
            let removed = self.remove(pack);
            tracing::info!(%pack, %error, ?removed, "sliced filters are made anew");
            Vec::new()
        })
    }
}
