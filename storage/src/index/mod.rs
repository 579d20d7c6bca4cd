//! The index: which streams exist, where their chunks are, and how far the heads have been flushed.
//!
//! Each UTC day has its own LMDB environment (`index/2026-11-23/`), so retention deletes a directory. Start reading at
//! [`Index`].
//!
//! Only streams, postings, chunks and pack records can be rebuilt from packs. The records in `catalog` cannot, so all
//! but the orphans have a second copy. A rebuild also loses the flush marks, the covers and the group Bloom filters.
//! That costs a longer WAL replay, some entries stored twice and slower searches, but no data.
//!
//! ```text
//! table    | key                                   | value
//! meta     | "schema", "incomplete"                | version u8; none
//!          | "checksum"                            | transaction ID, sum of all other entries
//!          | "lost/" pack, "orphan/" object key    | object key; when it was seen first
//!          | "erased/" tenant, "anew/" pack        | none; packs
//!          | "shared/" pack, no                    | last no, filter of chunks
//! streams  | tenant, stream                        | first and last time, labels
//! postings | tenant, name text, value text         | stream, many
//! chunks   | tenant, stream, first time, pack, no  | ChunkRecord
//! packs    | pack                                  | PackRecord
//! contents | pack                                  | stream, first time, no: many
//! flushed  | wal id, tenant, stream                | mark: sequence, entries
//! covers   | pack, stream                          | when, tenant, set of pushes
//! ```
//!
//! `keys` defines the layout of keys and `codec` that of values. A read runs in a closure, on one snapshot of one day,
//! and never across an `await`.

mod calendar;
mod candidates;
mod catalog;
mod checksum;
mod chunks;
mod codec;
mod covers;
#[cfg(test)]
mod damage_tests;
mod day;
mod days;
mod env;
mod file_system;
mod flushed;
mod group_filters;
mod indexed_ranges;
mod inherited_columns;
mod keys;
mod lock_file;
mod matcher;
mod memos;
mod overview;
mod overview_file;
mod packs;
mod pool;
mod postings;
mod search;
mod snapshot;
mod stored;
mod streams;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod verify;
mod walk;

use std::io;
use std::path::{Path, PathBuf};

use crate::error_text::NO_DISK_SPACE;

pub use self::calendar::{Day, NotADay};
pub use self::candidates::CandidateChunks;
pub use self::catalog::moved_packs::Whereabouts;
pub use self::catalog::recovery_attempts::RecoveryAttempt;
pub use self::catalog::status::{DayCatalog, PackStatus};
pub use self::chunks::{BlockRecord, ChunkRecord, Extent};
pub use self::covers::{Cover, KnownCover};
pub use self::day::{DayIndex, NewPack, NewStream};
pub use self::days::{Index, IndexOptions, Rebuilt, SetAside, Verification};
pub use self::file_system::network_fuse;
pub use self::flushed::FlushMark;
pub use self::indexed_ranges::{TokenRanges, difference, holds, intersection};
pub use self::keys::MAX_TENANT_BYTES;
pub use self::matcher::{Matcher, Test};
pub use self::overview::DayOverview;
pub use self::packs::{PackId, PackRecord, PackState};
pub use self::snapshot::{Among, Snapshot};
pub use self::streams::{StreamRecord, StreamRef};
pub use self::walk::ChunkWalk;

/// An inclusive time range in nanoseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    /// The first timestamp.
    pub first: i64,
    /// The last timestamp.
    pub last: i64,
}

impl TimeRange {
    /// The range of all timestamps.
    pub const ALL: TimeRange = TimeRange { first: i64::MIN, last: i64::MAX };
}

/// An error in reading or writing the index.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The day was dropped, or the index closed, while this call waited or before it began.
    #[error("this day of the index has been closed")]
    Closed,
    /// The environment is already open in this process, through a day handle of an earlier index.
    #[error("this day of the index is already open in this process")]
    AlreadyOpen,
    /// The data is damaged, or is not in a format that this release writes.
    #[error("the index is corrupt: {what}: {reason}; rebuild it with `grapevine index rebuild`")]
    Corrupt {
        /// What was read.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The directory must be moved to a local disk.
    #[error(
        "`{}` is on a network file system (`{name}`), which would corrupt the index; choose a local directory",
        path.display()
    )]
    NetworkFileSystem {
        /// The index directory.
        path: PathBuf,
        /// The file system.
        name: &'static str,
    },
    /// The disk is full, or the quota is exceeded.
    #[error("{NO_DISK_SPACE} the index; free disk space or enlarge the disk")]
    DiskFull,
    /// The environment has grown to the largest size allowed.
    #[error("this day's index reached its size limit of {limit} bytes")]
    MapFull {
        /// The size limit.
        limit: usize,
    },
    /// A name or value is too long for the index.
    #[error("{what} of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// A read found more items than the caller's limit.
    #[error("more than `{limit}` {what} match; narrow the selector or the time range")]
    TooMany {
        /// The kind of item.
        what: &'static str,
        /// The caller's limit.
        limit: usize,
    },
    /// A pack's summary is inconsistent.
    #[error("pack `{pack}` cannot be indexed: {reason}")]
    Invalid {
        /// The pack.
        pack: PackId,
        /// A description of the inconsistency.
        reason: String,
    },
    /// A value could not be encoded.
    #[error("cannot encode {what}: {reason}")]
    Unencodable {
        /// The kind of value.
        what: &'static str,
        /// The encoder's error message.
        reason: String,
    },
    /// Any other failure of the file system.
    #[error("cannot {action} `{}`", path.display())]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Any other failure of LMDB.
    #[error("the index could not be accessed")]
    Lmdb(#[source] heed::Error),
}

impl IndexError {
    fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => IndexError::DiskFull,
            _ => IndexError::Io { action, path: path.to_owned(), source },
        }
    }
}

impl From<heed::Error> for IndexError {
    fn from(error: heed::Error) -> Self {
        use heed::MdbError::{Corrupted, Incompatible, Invalid, MapFull, PageNotFound, VersionMismatch};
        match error {
            heed::Error::Mdb(MapFull) => IndexError::MapFull { limit: 0 },
            heed::Error::Mdb(
                fault @ (Corrupted | Incompatible | Invalid | PageNotFound | VersionMismatch),
            ) => IndexError::Corrupt { what: "index file", reason: fault.to_string() },
            heed::Error::EnvAlreadyOpened => IndexError::AlreadyOpen,
            heed::Error::Io(error) => match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => IndexError::DiskFull,
                _ => IndexError::Lmdb(heed::Error::Io(error)),
            },
            other => IndexError::Lmdb(other),
        }
    }
}
