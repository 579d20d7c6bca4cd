//! Sidecars: skip-index files for single packs, stored as `<kind>/<pack>` in the day's index directory.
//!
//! They are a cache. They are not synced, a reader deletes a damaged one, and queries return the same results without
//! them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::bit_sliced::BitSlicedSidecars;
use super::escapes::EscapeSidecars;
use super::metadata_names::{self, MetadataNameSidecars};
use super::metadata_values::MetadataValueSidecars;
use super::ngram::NgramSidecars;
use super::{Condition, RemainingChunks, SkipIndex, prune};
use crate::index::PackId;
use crate::pack::PackError;
use crate::pack::reader::FixedFile;
use crate::scan::LineFilter;

const WRITE_BUFFER_BYTES: usize = 1 << 20;

/// The kinds of sidecar that a pack can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SidecarKind {
    /// Its [bit-sliced Bloom filters](crate::skip_index::bit_sliced).
    Sliced,
    /// Its [n-gram index](crate::skip_index::ngram).
    Inverted,
    /// Its [escape index](crate::skip_index::escapes).
    Escapes,
    /// Its [metadata name index](crate::skip_index::metadata_names).
    Names,
    /// Its [metadata value index](crate::skip_index::metadata_values).
    Values,
}

impl SidecarKind {
    /// Every kind, in the order in which a pack's sidecars are built.
    pub const ALL: &[SidecarKind] = &[Self::Sliced, Self::Inverted, Self::Escapes, Self::Names, Self::Values];

    /// The name of the directory for this kind.
    pub fn name(self) -> &'static str {
        match self {
            SidecarKind::Sliced => "sliced",
            SidecarKind::Inverted => "inverted",
            SidecarKind::Escapes => "escapes",
            SidecarKind::Names => "names",
            SidecarKind::Values => "values",
        }
    }
}

/// The sidecars of one day. Calls block.
#[derive(Clone, Debug)]
pub struct Sidecars(PathBuf);

impl Sidecars {
    pub(crate) fn of_day(folder: &Path) -> Self {
        Sidecars(folder.to_owned())
    }

    /// The sidecars of one kind.
    pub fn of_kind(&self, kind: SidecarKind) -> SidecarDirectory {
        SidecarDirectory(self.0.join(kind.name()))
    }

    /// Calls `visit` with the skip index of every kind of sidecar, in the order in which pruning applies them.
    pub(crate) fn with_indexes<T>(&self, visit: impl FnOnce(&[&dyn SkipIndex]) -> T) -> T {
        // The Bloom filters come first: they are cheaper, and for a long search term they usually leave no chunk.
        visit(&[
            &BitSlicedSidecars(self),
            &NgramSidecars(self),
            &EscapeSidecars(self),
            &MetadataNameSidecars(self),
            &MetadataValueSidecars(self),
        ])
    }

    /// Removes the chunks of a pack that certainly contain no matching line.
    pub fn rule_out(&self, pack: PackId, sought: &LineFilter, remaining: &mut RemainingChunks) {
        let pruned =
            self.with_indexes(|indexes| prune::apply(indexes, pack, Condition::Text(sought), remaining));
        assert!(pruned.is_ok(), "sidecars do not read the index");
    }

    /// The chunks of a pack whose structured metadata may produce `label`, or `None` if that is unknown.
    pub(crate) fn chunks_with_metadata(&self, pack: PackId, label: &str) -> Option<Vec<RangeInclusive<u32>>> {
        self.read(SidecarKind::Names, pack, |file| metadata_names::chunks_with(&file, label))
    }

    /// Runs a lookup in a sidecar. Returns `None` if the sidecar is missing or damaged; a damaged one is deleted.
    pub(super) fn read<T>(
        &self,
        kind: SidecarKind,
        pack: PackId,
        lookup: impl FnOnce(FixedFile) -> Result<T, PackError>,
    ) -> Option<T> {
        let directory = self.of_kind(kind);
        let result = lookup(File::open(directory.path(pack)).and_then(FixedFile::new).ok()?);
        if let Err(error) = &result {
            let removed = directory.remove(pack);
            tracing::info!(
                %pack,
                %error,
                ?removed,
                kind = kind.name(),
                "failed to read a sidecar; discarding it so that it is rebuilt"
            );
        }
        result.ok()
    }
}

/// The sidecars of one kind and one day. Calls block.
#[derive(Clone, Debug)]
pub struct SidecarDirectory(PathBuf);

impl SidecarDirectory {
    /// The path of a sidecar, whether or not it exists.
    pub fn path(&self, pack: PackId) -> PathBuf {
        self.0.join(pack.to_string())
    }

    /// The size of each sidecar, by pack. It is empty if the directory cannot be read.
    pub fn list(&self) -> BTreeMap<PackId, u64> {
        self.try_list().unwrap_or_default()
    }

    /// The directory, whether or not it exists.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// Like [`Self::list`], but fails if the directory cannot be read.
    pub fn try_list(&self) -> io::Result<BTreeMap<PackId, u64>> {
        let pack = |entry: fs::DirEntry| {
            let id = u128::from_str_radix(entry.file_name().to_str()?, 16).ok()?;
            Some((PackId(id), entry.metadata().ok()?.len()))
        };
        fs::read_dir(&self.0)?.filter_map(|entry| entry.map(pack).transpose()).collect()
    }

    /// Starts writing a sidecar. Only one may be written at a time.
    ///
    /// # Errors
    /// An I/O error, for example because the day has been deleted.
    pub fn create(&self, pack: PackId) -> io::Result<NewSidecar> {
        let folder = &self.0;
        if !folder.is_dir() {
            fs::create_dir(folder)?;
        }
        let temporary = folder.join("new");
        let output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, File::create(&temporary)?);
        Ok(NewSidecar { output, temporary, path: self.path(pack) })
    }

    /// Deletes a sidecar if it exists.
    ///
    /// # Errors
    /// An I/O error.
    pub fn remove(&self, pack: PackId) -> io::Result<()> {
        fs::remove_file(self.path(pack))
            .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}

/// A sidecar that is being written. It is deleted on drop unless [`Self::keep`] is called.
#[derive(Debug)]
pub struct NewSidecar {
    output: BufWriter<File>,
    temporary: PathBuf,
    path: PathBuf,
}

impl NewSidecar {
    /// Makes the sidecar visible to queries.
    ///
    /// # Errors
    /// An I/O error.
    pub fn keep(mut self) -> io::Result<()> {
        self.output.flush()?;
        fs::rename(&self.temporary, &self.path)
    }
}

impl Write for NewSidecar {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

impl Drop for NewSidecar {
    fn drop(&mut self) {
        // After `keep`, the file no longer exists. If the removal fails, the next sidecar overwrites the leftover.
        let _ = fs::remove_file(&self.temporary);
    }
}
