//! The spool: packs on the local disk that may not be in the chunk store yet.
//!
//! A pack is written under a temporary name, synced and renamed, and then its directory is synced, so a file
//! with a pack's name is complete and durable. Temporary files from a crash are removed at startup. The file
//! name encodes the pack's object key, so the index can be rebuilt from the spool alone.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::Day;
use grapevine_storage::pack::merge::MergeError;
use grapevine_storage::pack::seal::SealedChunk;
use grapevine_storage::pack::writer::{PackSummary, PackWriter, WriteError};
use grapevine_storage::pack::{
    DeletePredicate, Level, PackReader, StreamEntry, dedup_merge, filter_rewrite, merge, merge_recompressed,
};
use grapevine_storage::stream::{Labels, StreamId};

use super::records::object_key;
use super::staged::StagedFiles;
use crate::ingester::seal::with_sealer;

/// The size of the write buffer. The gzip members of low-volume streams are small.
const WRITE_BUFFER_BYTES: usize = 256 << 10;
const TEMPORARY: &str = "tmp";
/// The extension of packs that are being downloaded from other nodes.
const INCOMING: &str = "part";
/// Replaces `/` in file names. Tenant names cannot contain it.
const SEPARATOR: &str = "@";

/// The spool directory.
#[derive(Clone, Debug)]
pub struct Spool {
    dir: Arc<Path>,
    /// The counter for the names of temporary files.
    written: Arc<AtomicU64>,
    /// Set by [`Self::for_batch`].
    batch: Option<Arc<Mutex<StagedFiles>>>,
}

/// What a pack is written to.
type Output = BufWriter<File>;
/// The result of writing a pack.
type WriteResult = Result<(PackSummary, Output), SpoolError>;

/// One stream's chunks, in order of arrival; they may overlap in time.
#[derive(Debug)]
pub struct StreamChunks {
    /// The stream.
    pub id: StreamId,
    /// Its labels.
    pub labels: Labels,
    /// At least one.
    pub chunks: Vec<SealedChunk>,
}

/// Why a pack could not be written.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    /// A file system operation failed.
    #[error("failed to {action} `{}`", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The pack writer rejected the data, or failed to write it.
    #[error("failed to write a pack to the spool")]
    Write(#[from] WriteError),
    /// A block in memory is damaged.
    #[error("an unflushed block is damaged")]
    Damaged(#[from] grapevine_storage::pack::FormatError),
    /// Packs cannot be merged.
    #[error("failed to merge packs")]
    Merge(#[from] MergeError),
}

impl Spool {
    /// Opens the directory, creates it if necessary, and removes temporary files left by a crash.
    ///
    /// # Errors
    /// The directory cannot be created or read.
    pub fn open(dir: &Path) -> Result<Self, SpoolError> {
        let fail = |action| move |source| SpoolError::Io { action, path: dir.to_owned(), source };
        fs::create_dir_all(dir).map_err(fail("create"))?;
        for entry in fs::read_dir(dir).map_err(fail("read"))? {
            let path = entry.map_err(fail("read"))?.path();
            if has_own_name(&path, TEMPORARY) {
                fs::remove_file(&path).map_err(fail("clean up"))?;
            }
        }
        Ok(Spool { dir: dir.into(), written: Arc::default(), batch: None })
    }

    /// A handle whose new packs become durable and visible to other handles together, with [`Self::sync`].
    #[must_use]
    pub fn for_batch(&self) -> Self {
        Spool { batch: Some(Arc::default()), ..self.clone() }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of the pack with this object key.
    pub fn path(&self, object_key: &str) -> PathBuf {
        let path = self.final_path(object_key);

        self.batch.as_ref().and_then(|batch| lock(batch).temporary_path(&path)).unwrap_or(path)
    }

    fn final_path(&self, object_key: &str) -> PathBuf {
        self.dir.join(object_key.replace('/', SEPARATOR))
    }

    /// The object keys of all packs in the spool, sorted.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn keys(&self) -> io::Result<Vec<String>> {
        let names =
            fs::read_dir(&self.dir)?.map(|entry| Ok(entry?.file_name().into_string().unwrap_or_default()));
        let names = names.collect::<io::Result<Vec<String>>>()?;
        let packs = names.iter().filter(|name| name.ends_with(".gz"));
        let mut keys: Vec<String> = packs.map(|name| name.replace(SEPARATOR, "/")).collect();
        keys.sort_unstable();
        Ok(keys)
    }

    /// Returns a unique path for a temporary file, which is removed at the next start.
    pub fn temporary(&self) -> PathBuf {
        let number = self.written.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("{number}.{TEMPORARY}"))
    }

    /// The path for a pack that is being downloaded from another node. The partial file survives a restart, so that
    /// the download can resume.
    pub fn incoming(&self, object_key: &str) -> PathBuf {
        let name = object_key.rsplit('/').next().unwrap_or(object_key);
        self.dir.join(format!("{name}.{INCOMING}"))
    }

    /// Removes the partial downloads, once they are no longer needed.
    ///
    /// # Errors
    /// The directory cannot be read, or a file cannot be removed.
    pub fn forget_incoming(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if has_own_name(&path, INCOMING) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// Sorts and deduplicates the chunks of each stream, and writes them as one durable pack. `streams` must be
    /// sorted by ID.
    ///
    /// # Errors
    /// The pack cannot be written. At worst this leaves a temporary file, which the next start removes.
    pub fn write(
        &self,
        tenant: &str,
        day: Day,
        streams: Vec<StreamChunks>,
        level: Level,
    ) -> Result<PackSummary, SpoolError> {
        self.written(tenant, day, |output| {
            let mut pack = PackWriter::new(output);
            for stream in streams {
                let chunks = with_sealer(level, |sealer| dedup_merge(stream.id, stream.chunks, sealer))?;
                for chunk in &chunks {
                    pack.chunk(stream.id, &stream.labels, chunk)?;
                }
            }
            Ok(pack.finish()?)
        })
    }

    /// Compacts packs, in the arrival order of their entries, into one durable pack with the streams that `keep`
    /// selects. With a compression level other than the default, all blocks are recompressed.
    ///
    /// # Errors
    /// As [`Self::write`]; also if a pack cannot be read.
    pub fn merge(
        &self,
        tenant: &str,
        day: Day,
        packs: &[PackReader<File>],
        keep: impl Fn(StreamId) -> bool,
        level: Level,
    ) -> Result<PackSummary, SpoolError> {
        self.written(tenant, day, |output| {
            Ok(with_sealer(level, |sealer| match level == Level::default() {
                true => merge(packs, keep, output, sealer),
                false => merge_recompressed(packs, keep, output, sealer),
            })?)
        })
    }

    /// Copies some streams of a pack, sorted by ID, to a new durable pack. Nothing is recompressed, so the same streams
    /// give the same bytes on every node.
    ///
    /// # Errors
    /// As [`Self::merge`].
    pub fn extract(
        &self,
        tenant: &str,
        day: Day,
        source: &PackReader<File>,
        streams: &[StreamEntry],
    ) -> Result<PackSummary, SpoolError> {
        self.written(tenant, day, |output| {
            let mut pack = PackWriter::new(output);
            for stream in streams {
                for chunk in &stream.chunks {
                    let chunk =
                        source.chunk(chunk).map_err(|source| MergeError::Read { number: 0, source })?;
                    pack.chunk(stream.id, &stream.labels, &chunk)?;
                }
            }
            Ok(pack.finish()?)
        })
    }

    /// Copies a pack to one with the same entries and another ID. Each stream changes, so its parts get other IDs too.
    ///
    /// # Errors
    /// As [`Self::merge`].
    pub fn pad(&self, tenant: &str, day: Day, source: &PackReader<File>) -> Result<PackSummary, SpoolError> {
        let unreadable = |source| MergeError::Read { number: 0, source };

        self.written(tenant, day, |output| {
            let mut pack = PackWriter::new(output);
            for stream in source.directory().map_err(unreadable)?.streams {
                for entry in &stream.chunks {
                    let mut chunk = source.chunk(entry).map_err(unreadable)?;
                    if let Some(first) = chunk.blocks.first_mut() {
                        *first = first.padded()?;
                    }
                    pack.chunk(stream.id, &stream.labels, &chunk)?;
                }
            }
            Ok(pack.finish()?)
        })
    }

    /// Rewrites a pack without the entries that the predicate deletes. Returns `None` if no entries remain.
    ///
    /// # Errors
    /// As [`Self::merge`].
    pub fn sift(
        &self,
        tenant: &str,
        day: Day,
        pack: &PackReader<File>,
        sieve: &mut dyn DeletePredicate,
        level: Level,
    ) -> Result<Option<PackSummary>, SpoolError> {
        let summary = self.written(tenant, day, |output| {
            Ok(with_sealer(level, |sealer| filter_rewrite(pack, sieve, output, sealer))?)
        })?;
        Ok((!summary.directory.streams.is_empty()).then_some(summary))
    }

    fn written(
        &self,
        tenant: &str,
        day: Day,
        write: impl FnOnce(Output) -> WriteResult,
    ) -> Result<PackSummary, SpoolError> {
        let temporary = self.temporary();
        let written = self.write_to(&temporary, tenant, day, write);
        if written.is_err() {
            // The error of the write is the one to report; a leftover is removed at the next start.
            let _ = fs::remove_file(&temporary);
        }
        written
    }

    fn write_to(
        &self,
        temporary: &Path,
        tenant: &str,
        day: Day,
        write: impl FnOnce(Output) -> WriteResult,
    ) -> Result<PackSummary, SpoolError> {
        let fail = |action| move |source| SpoolError::Io { action, path: temporary.to_owned(), source };
        let file = File::create(temporary).map_err(fail("create"))?;
        let (summary, output) = write(BufWriter::with_capacity(WRITE_BUFFER_BYTES, file))?;
        if summary.directory.streams.is_empty() {
            fs::remove_file(temporary).map_err(fail("remove"))?;
            return Ok(summary);
        }
        let file = output.into_inner().map_err(|error| fail("write")(error.into_error()))?;

        self.keep(file, temporary, &object_key(tenant, day, &summary)).map_err(fail("store"))?;
        Ok(summary)
    }

    /// Makes a completely written file a pack, now or with its batch.
    fn keep(&self, file: File, temporary: &Path, object_key: &str) -> io::Result<()> {
        match &self.batch {
            Some(batch) => lock(batch).add(file, temporary, self.final_path(object_key)),
            None => file.sync_all().and_then(|()| self.adopt(temporary, object_key)),
        }
    }

    /// Moves a complete, synced pack from a [temporary](Self::temporary) path to its final one.
    ///
    /// # Errors
    /// The rename or the directory sync failed.
    pub fn adopt(&self, temporary: &Path, object_key: &str) -> io::Result<()> {
        fs::rename(temporary, self.path(object_key))?;
        self.sync()
    }

    /// Stores a pack of another node.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, object_key: &str, content: &[u8]) -> io::Result<()> {
        let temporary = self.temporary();
        let write = || {
            let mut file = File::create(&temporary)?;
            file.write_all(content)?;
            self.keep(file, &temporary, object_key)
        };

        // The error of the write is the one to report; a leftover is removed at the next start.
        write().inspect_err(|_| drop(fs::remove_file(&temporary)))
    }

    /// Removes a pack that has been uploaded. A missing file is not an error.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self, object_key: &str) -> io::Result<()> {
        match fs::remove_file(self.path(object_key)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Makes all packs and their names durable.
    ///
    /// # Errors
    /// A file or the directory cannot be synced. No pack of the batch may be indexed then.
    pub fn sync(&self) -> io::Result<()> {
        if let Some(batch) = &self.batch {
            std::mem::take(&mut *lock(batch)).rename_all()?;
            if injected::is("indexes-unsynced-batch") {
                return Ok(());
            }
        }

        File::open(&self.dir)?.sync_all()
    }
}

/// Whether a file has this extension after a number or the name of a pack.
fn has_own_name(path: &Path, extension: &str) -> bool {
    let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    path.extension().is_some_and(|found| found == extension)
        && stem.trim_end_matches(".gz").bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::Spool;

    #[test]
    fn the_packs_of_a_batch_get_their_names_with_its_sync() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::open(dir.path()).unwrap();
        spool.for_batch().store("t/abandoned.gz", b"").unwrap();

        let batch = spool.for_batch();
        for key in ["t/a.gz", "t/b.gz", "t/a.gz"] {
            batch.store(key, key.as_bytes()).unwrap();
            assert_eq!(std::fs::read(batch.path(key)).unwrap(), key.as_bytes());
        }
        assert!(spool.keys().unwrap().is_empty());

        batch.sync().unwrap();
        assert_eq!(spool.keys().unwrap(), ["t/a.gz", "t/b.gz"]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn only_own_temporary_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::open(dir.path()).unwrap();
        let files = [
            spool.temporary(),
            spool.incoming("fake/2026-01-01/0000-ffff/0a.gz"),
            dir.path().join("my.tmp"),
            dir.path().join("my.part"),
        ];
        files.iter().for_each(|path| std::fs::write(path, "").unwrap());

        Spool::open(dir.path()).unwrap().forget_incoming().unwrap();
        assert_eq!(files.map(|path| path.exists()), [false, false, true, true]);
    }
}
