//! Files beside a day's index that make searches in its packs fast: `<kind>/<pack>` in the day's folder.
//!
//! They are a cache. Nothing is synced, what is damaged is deleted by who notices, and without them a search finds the same.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use super::packs::PackId;
use crate::pack::inverted::InvertedIndex;
use crate::pack::reader::FixedFile;
use crate::pack::sliced::SlicedFilters;
use crate::pack::{PackError, Remaining};
use crate::scan::LineFilter;

const WRITE_BUFFER_BYTES: usize = 1 << 20;

/// What can be kept of a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sidecar {
    /// Its [sliced filters](crate::pack::sliced).
    Sliced,
    /// Its [inverted index](crate::pack::inverted).
    Inverted,
}

impl Sidecar {
    /// In the order in which they are asked: of a long needle the first leaves nothing, for less.
    pub const ALL: [Sidecar; 2] = [Sidecar::Sliced, Sidecar::Inverted];

    /// The name of their folder.
    pub fn name(self) -> &'static str {
        match self {
            Sidecar::Sliced => "sliced",
            Sidecar::Inverted => "inverted",
        }
    }

    fn can_tell(self, sought: &LineFilter) -> bool {
        match self {
            Sidecar::Sliced => sought.has_demands(),
            Sidecar::Inverted => sought.has_keys(),
        }
    }

    fn rule_out(
        self,
        file: FixedFile,
        sought: &LineFilter,
        remaining: &mut Remaining,
    ) -> Result<(), PackError> {
        match self {
            Sidecar::Sliced => sought.ask_sliced(SlicedFilters::open(file)?, remaining),
            Sidecar::Inverted => sought.ask_inverted(&InvertedIndex::open(file)?, remaining),
        }
    }
}

/// The sidecars of one day. Calls block.
#[derive(Clone, Debug)]
pub struct Sidecars(PathBuf);

impl Sidecars {
    pub(super) fn of_day(folder: &Path) -> Self {
        Sidecars(folder.to_owned())
    }

    /// Where one lies, if it is there.
    pub fn path(&self, kind: Sidecar, pack: PackId) -> PathBuf {
        self.0.join(kind.name()).join(pack.to_string())
    }

    /// The packs that have one of a kind, and its bytes; none where the folder cannot be read.
    pub fn list(&self, kind: Sidecar) -> BTreeMap<PackId, u64> {
        let pack = |entry: fs::DirEntry| {
            let id = u128::from_str_radix(entry.file_name().to_str()?, 16).ok()?;
            Some((PackId(id), entry.metadata().ok()?.len()))
        };
        fs::read_dir(self.0.join(kind.name())).into_iter().flatten().flatten().filter_map(pack).collect()
    }

    /// Begins one. One of a kind at a time.
    ///
    /// # Errors
    /// Those of the disk; the day may have been dropped.
    pub fn create(&self, kind: Sidecar, pack: PackId) -> io::Result<NewSidecar> {
        let folder = self.0.join(kind.name());
        if !folder.is_dir() {
            fs::create_dir(&folder)?;
        }
        let temporary = folder.join("new");
        let output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, File::create(&temporary)?);
        Ok(NewSidecar { output, temporary, path: self.path(kind, pack) })
    }

    /// Deletes one, if it is there.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn remove(&self, kind: Sidecar, pack: PackId) -> io::Result<()> {
        fs::remove_file(self.path(kind, pack))
            .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    /// Rules out chunks of a pack that surely hold no line which is sought.
    pub fn rule_out(&self, pack: PackId, sought: &LineFilter, remaining: &mut Remaining) {
        for kind in Sidecar::ALL {
            if remaining.count() > 0
                && kind.can_tell(sought)
                && let Ok(file) = File::open(self.path(kind, pack)).and_then(FixedFile::new)
                && let Err(error) = kind.rule_out(file, sought, remaining)
            {
                let removed = self.remove(kind, pack);
                tracing::info!(%pack, %error, ?removed, kind = kind.name(), "a sidecar is made anew");
            }
        }
    }
}

/// A sidecar that is being written; nothing is left of it unless it is kept.
#[derive(Debug)]
pub struct NewSidecar {
    output: BufWriter<File>,
    temporary: PathBuf,
    path: PathBuf,
}

impl NewSidecar {
    /// From now on searches ask it.
    ///
    /// # Errors
    /// Those of the disk.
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
        // One that was kept is not there any more, and the next takes the place of a leftover.
        let _ = fs::remove_file(&self.temporary);
    }
}
