//! Size limits for the parts of a pack. Writers observe them and readers reject anything larger, so that a damaged
//! length cannot cause an unbounded allocation.

/// The text size at which a block is sealed. Deflate's window is 32 KiB, so larger blocks gain almost nothing (128 KiB
/// blocks take 1.2 % more space, 512 KiB blocks 0.1 % less), and each search hit would decompress more.
pub(crate) const BLOCK_TEXT_BYTES: usize = 256 << 10;

/// The maximum text size of a block. Only a block with a single line above [`BLOCK_TEXT_BYTES`] can approach it.
pub(crate) const BLOCK_TEXT_BYTES_MAX: usize = 64 << 20;

/// The maximum number of entries in a block. It limits the column size when the lines are empty.
pub(crate) const BLOCK_ENTRIES_MAX: usize = 65_536;

/// The in-memory size of structured metadata at which a block is sealed.
pub(crate) const BLOCK_METADATA_BYTES: usize = 1 << 20;

/// The maximum inflated size of a column part. Only the metadata of one huge entry can approach it.
pub(crate) const COLUMN_PART_BYTES_MAX: usize = 64 << 20;

/// The maximum number of blocks in a chunk that readers accept.
pub(crate) const CHUNK_BLOCKS_MAX: usize = 6;

/// The number of blocks at which a chunk is closed. The blocks share one Bloom filter. Fewer blocks take more space.
/// More blocks mean more decompression: of the other blocks in a matching chunk, and of false positives when many
/// unique IDs saturate the filter.
pub const CHUNK_BLOCKS: usize = 4;

/// The text size at which a chunk is closed. A single block may be larger.
pub(crate) const CHUNK_TEXT_BYTES: usize = CHUNK_BLOCKS * BLOCK_TEXT_BYTES;

/// Chunks with less text get no Bloom filter. It would be large relative to the text and save only one small read.
pub const FILTER_TEXT_BYTES_MIN: usize = 64 << 10;

/// The maximum size of a directory. A pack whose directory would be larger cannot be finished.
pub(crate) const DIRECTORY_BYTES_MAX: u64 = 256 << 20;

/// The maximum size of the columns area, and of the filters area.
pub(crate) const AREA_BYTES_MAX: u64 = 8 << 30;

const _: () = assert!(BLOCK_TEXT_BYTES < BLOCK_TEXT_BYTES_MAX);
const _: () = assert!(BLOCK_TEXT_BYTES_MAX < u32::MAX as usize / 2, "offsets within a block are u32");
const _: () = assert!(CHUNK_BLOCKS <= CHUNK_BLOCKS_MAX);
const _: () =
    assert!(CHUNK_BLOCKS_MAX <= u8::MAX as usize, "the directory counts a chunk's blocks in a byte");
