//! Reads a pack: the footer, then the directory, then the blocks and Bloom filters that it lists.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::area::{Area, AreaRange, FOOTER_BYTES, Footer};
use super::directory::{ChunkEntry, Directory};
use super::error::{FormatError, PackError};
use super::seal::SealedChunk;
use super::sealed::SealedBlock;
use crate::skip_index::bloom::BloomFilter;

/// A source of bytes with random access.
pub trait ReadAt {
    /// The total length in bytes.
    ///
    /// # Errors
    /// The length cannot be determined.
    fn length(&self) -> io::Result<u64>;

    /// Reads exactly `length` bytes at `offset`.
    ///
    /// # Errors
    /// The read fails, or the range extends beyond the end.
    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes>;
}

/// Reads without copying.
impl ReadAt for Bytes {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let start = usize::try_from(offset).ok();
        let end = start.and_then(|start| start.checked_add(length)).filter(|end| *end <= self.len());
        match (start, end) {
            (Some(start), Some(end)) => Ok(self.slice(start..end)),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl ReadAt for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length];
        self.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

/// An immutable file. Its length is cached, which saves a system call on each read.
#[derive(Debug)]
pub struct FixedFile {
    file: File,
    length: u64,
}

impl FixedFile {
    /// Wraps an open file.
    ///
    /// # Errors
    /// The file's length cannot be determined.
    pub fn new(file: File) -> io::Result<Self> {
        Ok(FixedFile { length: file.length()?, file })
    }
}

impl ReadAt for FixedFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        ReadAt::read_at(&self.file, offset, length)
    }
}

impl<R: ReadAt + ?Sized> ReadAt for &R {
    fn length(&self) -> io::Result<u64> {
        (**self).length()
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        (**self).read_at(offset, length)
    }
}

/// A pack with a known footer. Every length is checked against the pack's size before memory is allocated for it.
#[derive(Clone, Debug)]
pub struct PackReader<R> {
    source: R,
    footer: Footer,
}

impl<R: ReadAt> PackReader<R> {
    /// Opens a pack by reading its footer, the last 62 bytes.
    ///
    /// # Errors
    /// The footer cannot be read, is damaged, or does not match the pack's size.
    pub fn open(source: R) -> Result<Self, PackError> {
        let length = source.length().map_err(|source| PackError::Read { offset: 0, length: 0, source })?;
        let Some(start) = length.checked_sub(FOOTER_BYTES as u64) else {
            return Err(FormatError::new("footer", 0, "the pack is shorter than a footer").into());
        };
        let bytes = read(&source, start..length)?;
        let footer = Footer::parse(&bytes).map_err(|error| error.within(start))?;
        if footer.pack_bytes() != length {
            return Err(FormatError::new(
                "footer",
                0,
                "the recorded length does not match the size of the pack",
            )
            .within(start)
            .into());
        }
        Ok(PackReader { source, footer })
    }

    /// Opens a pack whose footer is already known, for example from the index. Nothing is read.
    pub fn with_footer(source: R, footer: Footer) -> Self {
        PackReader { source, footer }
    }

    /// The footer, which locates the pack's areas.
    pub fn footer(&self) -> &Footer {
        &self.footer
    }

    /// Reads the directory.
    ///
    /// # Errors
    /// The directory cannot be read, is damaged, or does not match the footer.
    pub fn directory(&self) -> Result<Directory, PackError> {
        let directory = Directory::parse(&self.area(self.footer.directory())?)?;
        if directory.footer(self.footer.directory_bytes) != self.footer {
            let start = self.footer.directory().start;
            return Err(FormatError::new("directory", 0, "it does not match the footer")
                .within(start)
                .into());
        }
        Ok(directory)
    }

    /// Reads a whole area and verifies each slice. This fetches, for example, all Bloom filters of a pack in one read.
    ///
    /// # Errors
    /// The area cannot be read or is damaged.
    pub fn area(&self, area: Area) -> Result<Vec<u8>, PackError> {
        Ok(area.read(&read(&self.source, area.file_range())?)?)
    }

    fn piece(&self, area: Area, piece: AreaRange) -> Result<Bytes, PackError> {
        let range = area.file_range_of(piece);
        let range = range
            .ok_or_else(|| FormatError::new("area", 0, "a range is out of bounds").within(area.start))?;
        Ok(area.piece(&read(&self.source, range)?, piece)?)
    }

    /// Reads a chunk's Bloom filter, if it has one.
    ///
    /// # Errors
    /// The filter cannot be read or is damaged.
    pub fn filter(&self, chunk: &ChunkEntry) -> Result<Option<BloomFilter>, PackError> {
        let Some(range) = chunk.filter else { return Ok(None) };
        let bytes = self.piece(self.footer.filters(), range)?;
        Ok(Some(BloomFilter::parse(&bytes).map_err(|error| error.within(range.offset))?))
    }

    /// Reads the gzip members of adjacent chunks in one read.
    pub(crate) fn members_within(&self, range: Range<u64>) -> Result<Bytes, PackError> {
        read(&self.source, range)
    }

    /// Reads the columns of all blocks of a chunk. [`ChunkEntry::column_range`] locates each block's column.
    ///
    /// # Errors
    /// The columns cannot be read.
    pub fn columns(&self, chunk: &ChunkEntry) -> Result<Bytes, PackError> {
        self.piece(self.footer.columns(), chunk.columns)
    }

    /// Reads a range of a chunk's blocks, with one read for the members and one for the columns.
    ///
    /// # Errors
    /// The blocks cannot be read, a header is damaged, or a block does not match the directory.
    pub fn blocks(&self, chunk: &ChunkEntry, blocks: Range<usize>) -> Result<Vec<SealedBlock>, PackError> {
        let outside = || FormatError::new("chunk", 0, "the block number is out of range").within(chunk.start);
        if blocks.is_empty() {
            return Ok(Vec::new());
        }
        let start = chunk.block_range(blocks.start).ok_or_else(outside)?.start;
        let end = chunk.block_range(blocks.end - 1).ok_or_else(outside)?.end;
        if end > self.footer.columns_start {
            return Err(FormatError::new("chunk", 0, "it extends beyond the last block")
                .within(chunk.start)
                .into());
        }
        let members = read(&self.source, start..end)?;
        let columns = self.columns(chunk)?;
        blocks
            .map(|n| {
                let range = chunk.block_range(n).ok_or_else(outside)?;
                let member = members.slice((range.start - start) as usize..(range.end - start) as usize);
                let misplaced =
                    || FormatError::new("chunk", 0, "a column is out of bounds").within(chunk.start);
                let column = columns.slice(chunk.column_range(n).ok_or_else(misplaced)?);
                let block =
                    SealedBlock::from_parts(member, column).map_err(|error| error.within(range.start))?;
                let (header, entry) = (block.header(), &chunk.blocks[n]);
                let agrees = (header.entries, header.first, header.last, block.text_bytes())
                    == (entry.entries, entry.first, entry.last, entry.text_bytes);
                if !agrees {
                    return Err(FormatError::new("block", 0, "it does not match the directory")
                        .within(range.start)
                        .into());
                }
                Ok(block)
            })
            .collect()
    }

    /// Reads a whole chunk, as it was written.
    ///
    /// # Errors
    /// The blocks or the Bloom filter cannot be read or are damaged.
    pub fn chunk(&self, chunk: &ChunkEntry) -> Result<SealedChunk, PackError> {
        let blocks = self.blocks(chunk, 0..chunk.blocks.len())?;
        let filter = match chunk.filter {
            Some(range) => {
                let bytes = self.piece(self.footer.filters(), range)?;
                BloomFilter::parse(&bytes).map_err(|error| error.within(range.offset))?;
                Some(bytes)
            }
            None => None,
        };
        Ok(SealedChunk { blocks, filter, digest: chunk.digest })
    }
}

pub(crate) fn read(source: &impl ReadAt, range: Range<u64>) -> Result<Bytes, PackError> {
    let Some(length) = range.end.checked_sub(range.start) else {
        return Err(FormatError::new("pack", 0, "a range ends before it starts").within(range.start).into());
    };
    let failed = |source| PackError::Read { offset: range.start, length, source };
    let total = source.length().map_err(failed)?;
    if range.end > total {
        return Err(FormatError::new("pack", 0, "unexpected end of data").within(total).into());
    }
    source.read_at(range.start, length as usize).map_err(failed)
}
