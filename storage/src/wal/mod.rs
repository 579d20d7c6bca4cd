//! The write-ahead log (WAL): acknowledged entries that have not been flushed yet.
//!
//! It is a directory of segments, each with a header and a sequence of records. One [`Writer`] on one thread appends
//! and syncs, and [`replay()`] reads everything back after a restart. Every holder of an unflushed record holds its
//! [`SegmentRef`], and a segment is deleted when no reference remains.
//!
//! ```text
//! segment := magic "GVWS" | version u8 | 0 u8 × 3 | number u64 | wal id u128 | first sequence u64
//!            | crc32c u32 of these 40 bytes | record*
//! record  := magic "GVWR" | version u8 | kind u8 | 0 u16 | payload length u32 | crc32c u32 of the payload
//!            | sequence u64 | wal id u128 | crc32c u32 of these 40 bytes | payload
//! ```
//!
//! All numbers are little-endian. A record has two checksums, so that a reader can trust the length before it reads the
//! payload. Each record includes the WAL ID. It can therefore be read without its segment's header, and a payload that
//! quotes another WAL is not mistaken for a record after damage.
//!
//! **Each [`Writer`] gets a new WAL ID**, and its sequence numbers start at 1. If the ID survived a restart, a WAL that
//! had lost its end or all its files would reuse sequence numbers, and an old flush mark would hide the new records.

mod contents;
mod loss;
mod marker;
mod record;
mod replay;
mod segment;
mod window;
mod writer;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::durable;
use crate::error_text::NO_DISK_SPACE;

pub use self::contents::Contents;
pub use self::loss::Loss;
pub use self::record::MAX_RECORD_BYTES;
pub use self::replay::{Damage, MAX_DAMAGES, Record, Replayed, find_losses, replay, scan, scan_segment};
pub use self::segment::{SegmentNumber, SegmentRef};
pub use self::writer::{Appended, Options, Reclaimed, Writer};

/// Identifies the WAL of one writer: 128 random bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WalId(pub u128);

impl fmt::Debug for WalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for WalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The position of a record within one [`WalId`]. It starts at 1, increases strictly and is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

impl Sequence {
    /// The position before the first record.
    pub const ZERO: Sequence = Sequence(0);
}

/// The WAL position up to which one stream and day is covered: all records before `sequence`, and the first `entries`
/// entries of that record's push, counted across all its streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    /// The record's sequence number.
    pub sequence: Sequence,
    /// The number of covered entries in the record's push.
    pub entries: u32,
}

/// An error in writing or reading the WAL.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The record is larger than [`MAX_RECORD_BYTES`]; nothing was written.
    #[error("a WAL record of {bytes} bytes exceeds the limit of {MAX_RECORD_BYTES}; send smaller batches")]
    RecordTooLarge {
        /// The payload's length.
        bytes: u64,
    },
    /// The disk is full, or the quota is exceeded.
    #[error("{NO_DISK_SPACE} the write-ahead log at `{}`; free disk space or enlarge the disk", path.display())]
    DiskFull {
        /// The segment or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Any other file system error.
    #[error("cannot {action} `{}`", path.display())]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The segment or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A newer release wrote this file. It is left unchanged, so that the newer release can still replay it.
    #[error("`{}` has format version `{version}`, which this release does not support; run a newer release", path.display())]
    UnknownVersion {
        /// The segment.
        path: PathBuf,
        /// The version in the file.
        version: u8,
    },
    /// The caller passed an ID that a segment in the directory already uses.
    #[error("WAL ID `{0}` is already in use; generate a new one for each writer")]
    WalIdReused(WalId),
}

impl WalError {
    fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => WalError::DiskFull { path, source },
            _ => WalError::Io { action, path, source },
        }
    }
}

/// Makes the creation or removal of files in `dir` survive a power loss.
fn sync_dir(dir: &Path) -> Result<(), WalError> {
    durable::sync_dir(dir).map_err(|error| WalError::io("sync directory", dir, error))
}
