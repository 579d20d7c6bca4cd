//! Markers: `<number>.synced` records how much of a segment was synced, so that replay can distinguish lost records
//! from the unacknowledged writes that a crash leaves behind.
//!
//! ```text
//! marker := magic "GVWA" | version u8 = 1 | flags u8 (1 sole copy) | 0 u16 | wal id u128 | synced bytes u64
//!           | first timestamp i64 | last timestamp i64 | crc32c u32 of these 48 bytes
//! ```
//!
//! A marker is overwritten after each sync of its segment and is not synced itself. After a power loss it can therefore
//! be out of date or empty, but it never claims more than was synced. It is deleted before its segment.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{SegmentNumber, WalId, segment};

pub(super) const EXTENSION: &str = "synced";
const MAGIC: [u8; 5] = *b"GVWA\x01";
const FIELD_BYTES: usize = 48;
const BYTES: usize = FIELD_BYTES + 4;

/// The synced part of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) wal_id: WalId,
    /// Length of the segment at its last successful sync.
    pub(super) bytes: u64,
    /// The earliest and latest timestamp of the entries in the segment, if the writer's caller reported them.
    pub(super) timestamps: Option<(i64, i64)>,
    /// Whether a record was acknowledged while no other node had a copy.
    pub(super) has_sole_copy: bool,
}

impl Marker {
    /// The marker of an empty segment.
    pub(super) fn new(wal_id: WalId) -> Self {
        Marker { wal_id, bytes: 0, timestamps: None, has_sole_copy: false }
    }

    /// Reads the marker of a segment. Returns `None` if it is missing, unreadable or damaged.
    pub(super) fn read(dir: &Path, number: SegmentNumber) -> Option<Self> {
        let mut bytes = [0; BYTES];
        File::open(path_of(dir, number)).ok()?.read_exact_at(&mut bytes, 0).ok()?;
        let (fields, crc) = bytes.split_at(FIELD_BYTES);
        if fields[..MAGIC.len()] != MAGIC || crc != crc32c::crc32c(fields).to_le_bytes() {
            return None;
        }
        let at = |at: usize| -> [u8; 8] { std::array::from_fn(|n| fields[at + n]) };
        let (first, last) = (i64::from_le_bytes(at(32)), i64::from_le_bytes(at(40)));
        Some(Marker {
            wal_id: WalId(u128::from_le_bytes(std::array::from_fn(|n| fields[8 + n]))),
            bytes: u64::from_le_bytes(at(24)),
            timestamps: (first <= last).then_some((first, last)),
            has_sole_copy: fields[5] & 1 != 0,
        })
    }

    /// Writes the marker in place, without a sync, and returns its file.
    pub(super) fn write(&self, dir: &Path, number: SegmentNumber) -> io::Result<File> {
        let (first, last) = self.timestamps.unwrap_or((i64::MAX, i64::MIN));
        let mut bytes = [0; BYTES];
        bytes[..5].copy_from_slice(&MAGIC);
        bytes[5] = u8::from(self.has_sole_copy);
        bytes[8..24].copy_from_slice(&self.wal_id.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        bytes[32..40].copy_from_slice(&first.to_le_bytes());
        bytes[40..48].copy_from_slice(&last.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..FIELD_BYTES]);
        bytes[FIELD_BYTES..].copy_from_slice(&crc.to_le_bytes());
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path_of(dir, number))?;
        file.write_all_at(&bytes, 0)?;
        Ok(file)
    }
}

/// Deletes the marker of a segment, if there is one.
pub(super) fn remove(dir: &Path, number: SegmentNumber) -> io::Result<()> {
    match fs::remove_file(path_of(dir, number)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(super) fn path_of(dir: &Path, number: SegmentNumber) -> PathBuf {
    segment::path_of(dir, number).with_extension(EXTENSION)
}
