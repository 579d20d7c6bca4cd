//! Reads the blocks of a scan task whose text may not be needed, and may not have been fetched.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_storage::pack::block::{BlockHeader, Unit};
use grapevine_storage::pack::{BlockEntry, BlockText, SealedBlock};
use grapevine_storage::stream::StreamId;

use super::packs::{Packs, columns};
use super::scan_task::{Fetched, ScanTask, Source, Unreadable, load, local_or, unreadable, with_causes};

/// A block, with or without its text.
#[derive(Debug)]
pub(crate) struct StoredBlock {
    /// Without the text, only the time range and the number of entries are valid.
    pub(crate) header: BlockHeader,
    /// The timestamps, metadata and line ends.
    pub(crate) column: Bytes,
    /// The gzip member with the text.
    pub(crate) member: Option<Bytes>,
    /// An open block has this instead of a column and a member.
    pub(crate) open: Option<Arc<BlockText>>,
}

impl StoredBlock {
    pub(crate) fn of_open(block: &Arc<BlockText>, stream: StreamId) -> Self {
        let (first, last) = block.time_range().unwrap_or_default();
        let header = BlockHeader {
            inner_newlines: false,
            unsorted_source: false,
            unit: Unit::default(),
            member_length: 0,
            entries: block.entries() as u32,
            first,
            last,
            stream,
        };

        StoredBlock { header, column: Bytes::new(), member: None, open: Some(block.clone()) }
    }
}

impl From<&SealedBlock> for StoredBlock {
    fn from(block: &SealedBlock) -> Self {
        StoredBlock {
            header: *block.header(),
            column: block.column_bytes().clone(),
            member: Some(block.member().clone()),
            open: None,
        }
    }
}

/// As much of a block's header as the pack's directory knows. That is enough to decode its timestamps and metadata.
pub(super) fn header_of(block: &BlockEntry, stream: StreamId) -> BlockHeader {
    BlockHeader {
        inner_newlines: false,
        unsorted_source: false,
        unit: Unit::default(),
        member_length: block.member_bytes,
        entries: block.entries,
        first: block.first,
        last: block.last,
        stream,
    }
}

impl ScanTask {
    /// The number of its blocks.
    pub(crate) fn block_count(&self) -> u64 {
        self.parts.iter().map(|(_, blocks)| blocks.len() as u64).sum()
    }

    /// The number of entries in each of its blocks.
    pub(crate) fn block_entries(&self) -> impl Iterator<Item = usize> {
        self.parts.iter().flat_map(|(source, blocks)| {
            blocks.clone().map(move |block| match source {
                Source::Packed(chunk) => {
                    chunk.chunk.blocks.get(block).map_or(0, |block| block.entries as usize)
                }
                Source::Sealed(block) => block.header().entries as usize,
                Source::Open(block) => block.entries(),
            })
        })
    }

    /// The blocks of a task that [is a run](Self::is_run).
    ///
    /// # Errors
    /// The blocks cannot be read.
    pub(crate) fn stored_blocks(
        &self,
        packs: &Packs,
        fetched: &Fetched,
        with_text: bool,
    ) -> Result<Vec<StoredBlock>, Unreadable> {
        let (chunk, range) = match &self.parts[..] {
            [(Source::Sealed(block), _)] => return Ok(vec![block.into()]),
            [(Source::Packed(chunk), range)] => (chunk, range.clone()),
            [(Source::Open(block), _)] => return Ok(vec![StoredBlock::of_open(block, self.stream.id)]),
            _ => unreachable!("merges are read line by line"),
        };
        if with_text {
            let blocks = self.reported(packs, load(packs, chunk, range, fetched.first()))?;
            return Ok(blocks.iter().map(StoredBlock::from).collect());
        }
        let source = self.reported(packs, local_or(packs, chunk, fetched.first()))?;
        let (entry, all) =
            columns(chunk, &source).map_err(|error| self.damaged(packs, with_causes(&error)))?;
        let block = |number: usize| {
            let column = all.slice_ref(all.get(entry.column_range(number)?)?);
            Some(StoredBlock {
                header: header_of(entry.blocks.get(number)?, self.stream.id),
                column,
                member: None,
                open: None,
            })
        };
        range
            .map(block)
            .collect::<Option<_>>()
            .ok_or_else(|| self.damaged(packs, "a column is out of bounds"))
    }

    /// Reports that a block of a sealed run is damaged, and returns the warning.
    pub(crate) fn damaged(&self, packs: &Packs, why: impl Display) -> Unreadable {
        let Some(chunk) = self.chunk() else {
            return Unreadable(format!("a block in memory is damaged: {why}"));
        };
        packs.on_failure(chunk);
        unreadable(chunk, why)
    }
}
