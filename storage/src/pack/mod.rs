//! Packs: immutable files of gzip members that contain the blocks of many streams and everything needed to read them.
//!
//! ```text
//! pack := block* | slice of columns* | slice of filters* | slice of the directory* | footer
//! ```
//!
//! **Invariant:** `zcat` of a pack prints its log lines, grouped by stream and ordered by time, and nothing else.
//! [`block`] describes the members with text and [`area`] those without. Streams are ordered by ID. A chunk is a run of
//! at most six blocks of one stream that share a [Bloom filter](crate::skip_index::bloom). The [`directory`] records
//! where each one is.
//!
//! [`text`] collects entries, [`seal`] compresses them, [`mod@dedup_merge`] sorts overlapping blocks and drops
//! duplicates, [`writer`] writes packs, and [`reader`] and [`sealed`] read them. [`mod@merge`] compacts small packs
//! into one, [`mod@filter_rewrite`] removes deleted entries, [`mod@verify`] checks a whole pack, and [`salvage`]
//! recovers the intact parts of a damaged one.

pub mod area;
pub mod block;
pub mod column;
pub(crate) mod cursor;
pub mod dedup_merge;
pub mod directory;
pub mod error;
pub mod filter_rewrite;
pub mod gzip;
pub mod limits;
mod line_ends;
pub mod merge;
pub mod metadata;
pub mod reader;
mod recover;
pub mod salvage;
pub mod seal;
pub mod sealed;
mod short;
pub mod text;
pub(crate) mod timestamps;
pub mod verify;
pub mod writer;

pub use area::{AreaRange, Footer};
pub use block::BlockHeader;
pub use dedup_merge::dedup_merge;
pub use directory::{BlockEntry, ChunkEntry, Directory, StreamEntry};
pub use error::{FormatError, PackError};
pub use filter_rewrite::{DeletePredicate, StreamDecision, filter_rewrite, matches_any_entry};
pub use merge::{merge, merge_recompressed};
pub use metadata::Metadata;
pub use reader::{PackReader, ReadAt};
pub use seal::{ChunkBuilder, Level, SealedChunk, Sealer};
pub use sealed::{BlockReader, SealedBlock, TextBuffer};
pub use text::{Append, BlockText, Lines};
pub use verify::verify;
pub use writer::{PackSummary, PackWriter};

#[cfg(test)]
mod damage_test;
#[cfg(test)]
mod tests;
