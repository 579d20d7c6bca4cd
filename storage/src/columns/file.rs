//! Column files: `columns/<pack>-<key>` in the day's index directory, one for each pack and column.
//!
//! A file has a slot for each block of the pack. Records are appended as queries build them, so a file usually covers
//! only some blocks.
//!
//! ```text
//! file   := slot × 6 for each chunk | record*
//! slot   := u64: the record's offset << 24 | its length; 0 if there is none
//! record := payload | CRC-32C u32, seeded with the pack, the key, the chunk and the block
//! ```

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};

use crate::index::PackId;
use crate::pack::cursor::{with_crc, without_crc};
use crate::pack::limits::CHUNK_BLOCKS_MAX;

pub(super) const SLOT_BYTES: usize = size_of::<u64>();
pub(super) const LENGTH_BITS: u32 = 24;
/// Larger than any record. It limits what a damaged slot can allocate.
const RECORD_BYTES_MAX: usize = 2 << 20;

/// Identifies a column among those of a pack. It is a hash of everything that determines the column's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnKey(pub u128);

impl ColumnKey {
    /// The file that holds pages of the pack itself, for the read cache.
    pub const PAGES: ColumnKey = ColumnKey(0);
}

/// The column files of one day. Calls block.
#[derive(Clone, Debug)]
pub struct ColumnStore(PathBuf);

/// An open column file.
#[derive(Debug)]
pub struct ColumnFile {
    content: Content,
    /// The checksum of the pack and the key.
    seed: u32,
}

#[derive(Debug)]
enum Content {
    Open(File),
    /// What [`load_whole`] has read.
    Loaded(Bytes),
}

/// A column file on the disk.
#[derive(Clone, Debug)]
pub struct StoredColumn {
    /// The path of the file.
    pub path: PathBuf,
    /// The pack that it belongs to, or `None` if its name is invalid.
    pub pack: Option<PackId>,
    /// Its size.
    pub bytes: u64,
    /// When a record was last added.
    pub modified: SystemTime,
}

impl StoredColumn {
    /// Whether the file has this key.
    pub fn has_key(&self, key: ColumnKey) -> bool {
        self.key() == Some(key)
    }

    pub(crate) fn key(&self) -> Option<ColumnKey> {
        let (_, key) = self.path.file_name()?.to_str()?.split_once('-')?;

        u128::from_str_radix(key, 16).ok().map(ColumnKey)
    }
}

impl ColumnStore {
    pub(crate) fn of_day(folder: &Path) -> Self {
        ColumnStore(folder.join("columns"))
    }

    fn path(&self, pack: PackId, key: ColumnKey) -> PathBuf {
        self.0.join(format!("{pack}-{:032x}", key.0))
    }

    /// Opens a column for reading. Returns `None` if that fails, usually because it does not exist.
    pub fn open(&self, pack: PackId, key: ColumnKey) -> Option<ColumnFile> {
        Some(ColumnFile::new(File::open(self.path(pack, key)).ok()?, pack, key))
    }

    /// Opens or creates a column for writing.
    ///
    /// # Errors
    /// An I/O error, for example because the day has been deleted.
    pub fn create(&self, pack: PackId, key: ColumnKey) -> io::Result<ColumnFile> {
        let open = || {
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(self.path(pack, key))
        };
        let file = open().or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => fs::create_dir(&self.0).and_then(|()| open()),
            _ => Err(error),
        })?;

        // Eviction measures a directory again only if its times have changed, which an append does not do.
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        utimensat(CWD, &self.0, &Timestamps { last_access: now, last_modification: now }, AtFlags::empty())?;
        Ok(ColumnFile::new(file, pack, key))
    }

    /// Deletes a column.
    ///
    /// # Errors
    /// An I/O error, usually because the column does not exist.
    pub fn remove(&self, pack: PackId, key: ColumnKey) -> io::Result<()> {
        fs::remove_file(self.path(pack, key))
    }

    /// Lists the files, sorted by path. The list is empty if the directory cannot be read.
    pub fn list(&self) -> Vec<StoredColumn> {
        self.try_list().unwrap_or_default()
    }

    /// The directory, whether or not it exists. Its times change whenever a column is opened for writing.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// Like [`Self::list`], but fails if the directory cannot be read.
    pub fn try_list(&self) -> io::Result<Vec<StoredColumn>> {
        let stored = |entry: fs::DirEntry| {
            let (name, metadata) = (entry.file_name(), entry.metadata().ok()?);
            let id = name.to_str().and_then(|name| u128::from_str_radix(name.split_once('-')?.0, 16).ok());
            let (bytes, modified) = (metadata.len(), metadata.modified().ok()?);
            Some(StoredColumn { path: entry.path(), pack: id.map(PackId), bytes, modified })
        };
        let mut all: Vec<StoredColumn> = fs::read_dir(&self.0)?
            .filter_map(|entry| entry.map(stored).transpose())
            .collect::<io::Result<_>>()?;
        all.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(all)
    }
}

fn slot_offset(chunk: u32, block: usize) -> u64 {
    (u64::from(chunk) * CHUNK_BLOCKS_MAX as u64 + block as u64) * SLOT_BYTES as u64
}

/// Reads a file of at most `bytes_max` at once and closes it, for a caller that needs most of its records. It then sees no later
/// ones. Returns the size of the file if it was read.
pub fn load_whole(column: &mut ColumnFile, bytes_max: u64) -> Option<usize> {
    let length = Some(column.file().ok()?.metadata().ok()?.len()).filter(|length| *length <= bytes_max)?;

    column.content = Content::Loaded(column.read_at(0..length)?);
    Some(length as usize)
}

impl ColumnFile {
    fn new(file: File, pack: PackId, key: ColumnKey) -> Self {
        let seed = crc32c::crc32c_append(crc32c::crc32c(&pack.0.to_le_bytes()), &key.0.to_le_bytes());
        ColumnFile { content: Content::Open(file), seed }
    }

    pub(super) fn file(&self) -> io::Result<&File> {
        match &self.content {
            Content::Open(file) => Ok(file),
            Content::Loaded(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    pub(super) fn seed(&self, chunk: u32, block: usize) -> u32 {
        crc32c::crc32c_append(self.seed, &slot_offset(chunk, block).to_le_bytes())
    }

    pub(super) fn read_at(&self, range: Range<u64>) -> Option<Bytes> {
        if let Content::Loaded(loaded) = &self.content {
            return (range.end <= loaded.len() as u64)
                .then(|| loaded.slice(range.start as usize..range.end as usize));
        }

        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file().ok()?.read_exact_at(&mut bytes, range.start).ok()?;
        Some(bytes.into())
    }

    /// Reads the records of a chunk's blocks. Returns `None` if any of them is missing or damaged.
    pub fn read(&self, chunk: u32, blocks: Range<usize>) -> Option<Vec<Bytes>> {
        if blocks.start > blocks.end || blocks.end > CHUNK_BLOCKS_MAX {
            return None;
        }

        let slots = self.read_at(slot_offset(chunk, blocks.start)..slot_offset(chunk, blocks.end))?;
        let place = |slot: &[u8; SLOT_BYTES]| {
            let slot = u64::from_le_bytes(*slot);
            let (offset, length) = (slot >> LENGTH_BITS, slot % (1 << LENGTH_BITS));
            (1..=RECORD_BYTES_MAX as u64).contains(&length).then_some(offset..offset + length)
        };
        let places: Vec<Range<u64>> = slots.as_chunks().0.iter().map(place).collect::<Option<_>>()?;
        let mut records = Vec::with_capacity(places.len());
        // Records that were written together are read together.
        for run in places.chunk_by(|one, next| one.end == next.start) {
            let mut bytes = self.read_at(run[0].start..run[run.len() - 1].end)?;
            for place in run {
                let record = bytes.split_to((place.end - place.start) as usize);
                let seed = self.seed(chunk, blocks.start + records.len());
                records.push(without_crc("derived column", &record, seed).ok()?);
            }
        }
        Some(records)
    }

    /// Appends the records of a chunk's blocks from `first_block` on, and returns by how much the file has grown.
    /// `chunks` is the number of chunks in the pack. Only one thread may write to a file at a time.
    ///
    /// # Errors
    /// An I/O error, or the file has no slot for a record.
    pub fn write(&self, chunks: u32, chunk: u32, first_block: usize, records: &[Bytes]) -> io::Result<u64> {
        let fits = records.iter().all(|record| record.len() + size_of::<u32>() <= RECORD_BYTES_MAX);
        if !fits || chunk >= chunks || first_block + records.len() > CHUNK_BLOCKS_MAX {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let file = self.file()?;
        let length = file.metadata()?.len();
        let start = length.max(slot_offset(chunks, 0));
        let (mut body, mut slots) = (Vec::new(), Vec::new());
        for (block, record) in (first_block..).zip(records) {
            let record = with_crc(record.to_vec(), self.seed(chunk, block));
            slots.extend(((start + body.len() as u64) << LENGTH_BITS | record.len() as u64).to_le_bytes());
            body.extend(record);
        }
        file.write_all_at(&body, start)?;
        file.write_all_at(&slots, slot_offset(chunk, first_block))?;
        Ok(start + body.len() as u64 - length)
    }
}
