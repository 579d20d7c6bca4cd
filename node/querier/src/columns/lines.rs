//! Decompresses one block at a time, for access to its lines by their row.

use std::ops::{ControlFlow, Range};

use grapevine_logql::columns::LineTest;
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::{BlockReader, FormatError, Lines, Metadata, TextBuffer};
use grapevine_storage::scan::LineFilter;

use crate::response::result::Stats;
use crate::scan::stored_blocks::StoredBlock;
use crate::scan::words::WordFilter;

/// What finds the candidates among the lines of a block in one pass over its text.
#[derive(Clone, Copy, Debug)]
pub(super) struct TextFilters<'a> {
    pub(super) words: Option<&'a WordFilter>,
    pub(super) lines: Option<&'a LineFilter>,
}

/// The current block.
#[derive(Debug, Default)]
pub(super) struct BlockLines {
    reader: BlockReader,
    pub(super) metadata: Metadata,
    pub(super) text: TextBuffer,
    /// The place of each line in the text. It is empty until the text is decompressed.
    pub(super) places: Vec<Range<usize>>,
    /// Where the lines end, if some have line breaks.
    ends: Option<Vec<u32>>,
    folded: Vec<u8>,
}

impl BlockLines {
    pub(super) fn timestamps(&mut self, block: &StoredBlock) -> Result<Vec<i64>, FormatError> {
        if let Some(open) = &block.open {
            return Ok(open.timestamps().to_vec());
        }

        let mut timestamps = Vec::new();
        self.reader.timestamps(&block.header, &Column::parse(&block.column)?, &mut timestamps)?;
        Ok(timestamps)
    }

    /// Reads the metadata of the next block.
    pub(super) fn begin(&mut self, block: &StoredBlock, stats: &mut Stats) -> Result<(), FormatError> {
        self.places.clear();
        self.metadata = match &block.open {
            Some(open) => open.metadata().clone(),
            None => self.reader.metadata(&block.header, &Column::parse(&block.column)?)?,
        };
        stats.metadata_bytes += self.metadata.memory_bytes() as u64;
        Ok(())
    }

    /// Decompresses the text once.
    pub(super) fn inflate(&mut self, block: &StoredBlock, stats: &mut Stats) -> Result<(), FormatError> {
        if !self.places.is_empty() {
            return Ok(());
        }

        if let Some(open) = &block.open {
            self.text.copy_from(open);
            stats.text_bytes += self.text.len() as u64;
            self.places.extend(Lines::new(&self.text, open.line_ends()));
            self.ends = open.line_ends().map(<[u32]>::to_vec);
            return Ok(());
        }

        let member = block.member.as_ref().expect("the text is loaded if a missing column may need it");
        let header = self.reader.inflate(member, &mut self.text)?;
        stats.compressed_bytes += member.len() as u64;
        stats.text_bytes += self.text.len() as u64;

        let mut ends = Vec::new();
        let has_ends =
            self.reader.line_ends(&header, &Column::parse(&block.column)?, &self.text, &mut ends)?;
        // A line that the text lacks is out of bounds, which leaves the block without columns.
        let lines =
            Lines::new(&self.text, has_ends.then_some(&ends[..])).chain(std::iter::repeat(0..usize::MAX));
        self.places.extend(lines.take(block.header.entries as usize));
        self.ends = has_ends.then_some(ends);
        Ok(())
    }

    pub(super) fn line(&self, row: usize) -> Option<&[u8]> {
        self.text.get(self.places.get(row)?.clone())
    }

    /// Keeps the rows that pass the filters and a test. They must be in order.
    pub(super) fn retain(
        &mut self,
        rows: &mut Vec<usize>,
        filters: TextFilters<'_>,
        test: &mut LineTest<'_>,
    ) {
        if let Some(filter) = filters.lines {
            let mut starts: Vec<usize> = Vec::new();
            let _ = filter.for_each_match(&self.text, self.ends.as_deref(), |start, _| {
                starts.push(start);
                ControlFlow::<()>::Continue(())
            });

            let mut starts = starts.into_iter().peekable();
            rows.retain(|row| {
                let Some(place) = self.places.get(*row) else { return false };
                while starts.next_if(|start| *start < place.start).is_some() {}
                starts.peek() == Some(&place.start)
            });
        }

        let hits = filters
            .words
            .map(|words| (words.find(&self.text, &mut self.folded), words.find_in_metadata(&self.metadata)));
        let mut pairs = Vec::new();

        rows.retain(|row| {
            let Some(line) = self.line(*row) else { return false };
            if let Some((in_text, in_metadata)) = &hits
                && !in_text.is_any_in(self.places[*row].clone())
                && in_metadata.get(*row) != Some(&true)
            {
                return false;
            }

            pairs.clear();
            pairs.extend(self.metadata.pairs(*row));
            test(line, &pairs)
        });
    }
}
