//! A sealed block and how it is read: text, timestamps, metadata and line ends, each on its own.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use libdeflater::Decompressor;

use super::block::{BLOCK_HEADER_BYTES, BLOCK_OVERHEAD_BYTES, BlockHeader};
use super::column::{Column, PartOf};
use super::cursor::Cursor;
use super::error::FormatError;
use super::limits::BLOCK_TEXT_BYTES_MAX;
use super::metadata::Metadata;
use super::text::BlockText;
use super::{gzip, line_ends, timestamps};

const PART: &str = "block";

/// A compressed block and its column. It is immutable and cheap to clone, and has the same form in a head and in a
/// pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedBlock {
    header: BlockHeader,
    text_bytes: u32,
    member: Bytes,
    column: Bytes,
}

impl SealedBlock {
    /// Builds a block from exactly its gzip member and its column. The text is verified when it is inflated, and the
    /// column when it is parsed.
    ///
    /// # Errors
    /// The header is damaged, or does not match the member's length.
    pub fn from_parts(member: Bytes, column: Bytes) -> Result<Self, FormatError> {
        let header = BlockHeader::parse(&member)?;
        let text_bytes = text_length(&member, &header)?;
        Ok(SealedBlock { header, text_bytes, member, column })
    }

    /// The block's header.
    pub fn header(&self) -> &BlockHeader {
        &self.header
    }

    /// The size of the text, including newlines.
    pub fn text_bytes(&self) -> u32 {
        self.text_bytes
    }

    /// The gzip member.
    pub fn member(&self) -> &Bytes {
        &self.member
    }

    /// The bytes of the column.
    pub fn column_bytes(&self) -> &Bytes {
        &self.column
    }

    /// The same entries in other bytes: the compressed text starts with an empty stored block (RFC 1951, section 3.2.4).
    ///
    /// # Errors
    /// The block would be too large.
    pub fn padded(&self) -> Result<Self, FormatError> {
        const EMPTY_BLOCK: [u8; 5] = [0, 0, 0, 0xFF, 0xFF];

        let member_length = self.header.member_length.saturating_add(EMPTY_BLOCK.len() as u32);
        let header = BlockHeader { member_length, ..self.header }.to_bytes();
        let member = [&header[..], &EMPTY_BLOCK, &self.member[BLOCK_HEADER_BYTES..]].concat();
        Self::from_parts(member.into(), self.column.clone())
    }

    /// Parses the column and verifies its CRC.
    ///
    /// # Errors
    /// The column is damaged.
    pub fn column(&self) -> Result<Column<'_>, FormatError> {
        Column::parse(&self.column)
    }
}

/// Reads the text length from the trailer, and checks that it is plausible for the member's size.
fn text_length(member: &[u8], header: &BlockHeader) -> Result<u32, FormatError> {
    if member.len() != header.member_length as usize {
        return Err(FormatError::new(PART, 0, "its length does not match its header"));
    }
    let (_, length) = gzip::trailer(member)?;
    let deflated = member.len() - BLOCK_OVERHEAD_BYTES;
    // Deflate compresses by a factor of at most 1,032. A damaged length must not cause a huge allocation.
    if length as usize > BLOCK_TEXT_BYTES_MAX || length as usize / 1_032 > deflated || length < header.entries
    {
        return Err(FormatError::new(PART, member.len() - 4, "invalid text length"));
    }
    Ok(length)
}

/// A buffer that never shrinks, so that it need not be zeroed before each use.
#[derive(Debug, Default)]
pub struct TextBuffer {
    bytes: Vec<u8>,
    length: usize,
}

impl TextBuffer {
    /// Replaces the contents with the text of an open block.
    pub fn copy_from(&mut self, block: &BlockText) {
        self.sized(block.text_bytes()).copy_from_slice(block.text());
    }

    fn sized(&mut self, length: usize) -> &mut [u8] {
        if self.bytes.len() < length {
            self.bytes.resize(length, 0);
        }
        self.length = length;
        &mut self.bytes[..length]
    }
}

impl Deref for TextBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl DerefMut for TextBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}

/// Reads blocks. Use one per thread, because it holds libdeflate's tables.
pub struct BlockReader {
    inflater: Decompressor,
    part: Vec<u8>,
}

impl Default for BlockReader {
    fn default() -> Self {
        BlockReader { inflater: Decompressor::new(), part: Vec::new() }
    }
}

impl std::fmt::Debug for BlockReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlockReader").finish_non_exhaustive()
    }
}

impl BlockReader {
    /// Creates a reader.
    pub fn new() -> Self {
        BlockReader::default()
    }

    /// Inflates the text of a block's member into a buffer and verifies its CRC.
    ///
    /// # Errors
    /// The member is damaged. The buffer's content must then not be used.
    pub fn inflate(&mut self, member: &[u8], text: &mut TextBuffer) -> Result<BlockHeader, FormatError> {
        let header = BlockHeader::parse(member)?;
        let length = text_length(member, &header)? as usize;
        let deflated = &member[BLOCK_HEADER_BYTES..member.len() - gzip::TRAILER_BYTES];
        let inflated = self.inflater.deflate_decompress(deflated, text.sized(length));
        let whole = matches!(inflated, Ok(inflated) if inflated == length)
            && libdeflater::crc32(text) == gzip::trailer(member)?.0
            && text.last() == Some(&b'\n');
        if !whole {
            text.sized(0);
            return Err(FormatError::new(
                PART,
                BLOCK_HEADER_BYTES,
                "the text cannot be decompressed or does not match its CRC",
            ));
        }
        Ok(header)
    }

    /// Inflates consecutive members into `text`, one at a time, and visits the text of each.
    pub(crate) fn for_each_text(
        &mut self,
        members: &[u8],
        text: &mut TextBuffer,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), FormatError> {
        let mut cursor = Cursor::new("chunk", members);
        while cursor.remaining() > 0 {
            let header = BlockHeader::parse(&members[cursor.position()..])?;
            self.inflate(cursor.take(header.member_length as usize)?, text)?;
            visit(text);
        }
        Ok(())
    }

    /// Decodes the timestamps of a block, replacing the content of `out`. The text is not read.
    ///
    /// # Errors
    /// The column is damaged or belongs to another block.
    pub fn timestamps(
        &mut self,
        header: &BlockHeader,
        column: &Column<'_>,
        out: &mut Vec<i64>,
    ) -> Result<(), FormatError> {
        let packed = column.part(PartOf::Timestamps, &mut self.inflater, &mut self.part)?;
        timestamps::decode(packed, header.entries as usize, out)?;
        if out.first() != Some(&header.first) || out.last() != Some(&header.last) {
            return Err(FormatError::new("timestamps", 0, "they belong to another block"));
        }
        Ok(())
    }

    /// The metadata of a block's entries.
    ///
    /// # Errors
    /// The column is damaged.
    pub fn metadata(&mut self, header: &BlockHeader, column: &Column<'_>) -> Result<Metadata, FormatError> {
        if !column.has(PartOf::Metadata) {
            return Ok(Metadata::default());
        }
        let bytes = column.part(PartOf::Metadata, &mut self.inflater, &mut self.part)?;
        Metadata::decode(bytes, header.entries as usize)
    }

    /// The metadata names that occur in a block.
    pub(crate) fn metadata_names(&mut self, column: &Column<'_>) -> Result<Vec<String>, FormatError> {
        if !column.has(PartOf::Metadata) {
            return Ok(Vec::new());
        }
        Metadata::names(column.part(PartOf::Metadata, &mut self.inflater, &mut self.part)?)
    }

    /// Visits the distinct values of each name in a block's structured metadata.
    pub(crate) fn for_each_metadata_value(
        &mut self,
        column: &Column<'_>,
        visit: impl FnMut(&str),
    ) -> Result<(), FormatError> {
        if !column.has(PartOf::Metadata) {
            return Ok(());
        }
        Metadata::for_each_value(column.part(PartOf::Metadata, &mut self.inflater, &mut self.part)?, visit)
    }

    /// Replaces the content of `out` with the offsets of the line ends. If no line contains a newline, every newline is
    /// a line end; `out` is then left empty and the result is `false`.
    ///
    /// # Errors
    /// The column is damaged or does not match the text.
    pub fn line_ends(
        &mut self,
        header: &BlockHeader,
        column: &Column<'_>,
        text: &[u8],
        out: &mut Vec<u32>,
    ) -> Result<bool, FormatError> {
        out.clear();
        if header.inner_newlines != column.has(PartOf::LineEnds) {
            return Err(FormatError::new("line ends", 0, "column and block disagree on inner newlines"));
        }
        if header.inner_newlines {
            let bytes = column.part(PartOf::LineEnds, &mut self.inflater, &mut self.part)?;
            line_ends::decode(bytes, text, header.entries as usize, out)?;
        }
        Ok(header.inner_newlines)
    }

    /// Decodes a whole block, for merges and tests.
    ///
    /// # Errors
    /// Any part of the block is damaged.
    pub fn open(&mut self, block: &SealedBlock) -> Result<BlockText, FormatError> {
        let mut text = TextBuffer::default();
        let header = self.inflate(&block.member, &mut text)?;
        self.opened(block, header, text)
    }

    /// Decodes a whole block if `is_wanted` accepts its text. A block with multi-line entries is always decoded.
    ///
    /// # Errors
    /// The same as for [`BlockReader::open`].
    pub fn open_if(
        &mut self,
        block: &SealedBlock,
        is_wanted: impl FnOnce(&[u8]) -> bool,
    ) -> Result<Option<BlockText>, FormatError> {
        let mut text = TextBuffer::default();
        let header = self.inflate(&block.member, &mut text)?;
        match header.inner_newlines || is_wanted(&text) {
            true => self.opened(block, header, text).map(Some),
            false => Ok(None),
        }
    }

    fn opened(
        &mut self,
        block: &SealedBlock,
        header: BlockHeader,
        text: TextBuffer,
    ) -> Result<BlockText, FormatError> {
        let column = block.column()?;
        let mut timestamps = Vec::new();
        self.timestamps(&header, &column, &mut timestamps)?;
        let mut ends = Vec::new();
        let line_ends = self.line_ends(&header, &column, &text, &mut ends)?.then_some(ends);
        let metadata = self.metadata(&header, &column)?;
        let opened = BlockText { text: text.bytes, timestamps, line_ends, metadata, out_of_order: false };
        if opened.lines().count() != opened.entries() || !opened.timestamps.is_sorted() {
            return Err(FormatError::new(PART, 0, "the lines do not match the timestamps"));
        }
        Ok(opened)
    }
}
