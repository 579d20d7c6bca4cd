//! Builds the columns of one block: those that a query lacks, or all that are cheap to store.

use std::ops::Range;

use bytes::Bytes;
use grapevine_base::planted;
use grapevine_logql::columns::{BlockFields, Extracted, Extractor, is_structured};
use grapevine_storage::columns::{Codec, ValuesBuilder, encode_bundle, encode_timestamps};
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::{BlockReader, FormatError, Lines, Metadata, TextBuffer};

use super::records::{BlockRecords, LAYOUT, Needs, Records, TIMESTAMPS, find, key_of};
use crate::response::result::Stats;
use crate::select::stored_blocks::StoredBlock;

/// A bundle has no column whose distinct values take more bytes for each line, such as messages and trace IDs. It would be
/// nearly as large as its part of the pack.
const VALUE_BYTES_PER_LINE_MAX: usize = 12;
/// The limits of the fields in a bundle, which every query on columns reads whole. The most frequent ones come first.
const BUNDLE_FIELDS_MAX: usize = 128;
const FIELD_BYTES_MAX: usize = 96 << 10;

/// Buffers for extracting columns.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    reader: BlockReader,
    codec: Codec,
    metadata: Metadata,
    text: TextBuffer,
    /// The lines of the current block. It is empty until the text is decompressed.
    lines: Vec<Range<usize>>,
    values: Vec<ValuesBuilder>,
    shared_values: ValuesBuilder,
}

impl BlockBuilder {
    pub(super) fn timestamps(&mut self, block: &StoredBlock) -> Result<Vec<i64>, FormatError> {
        let mut timestamps = Vec::new();
        self.reader.timestamps(&block.header, &Column::parse(&block.column)?, &mut timestamps)?;
        Ok(timestamps)
    }

    /// Completes the records of a query, and returns the new ones. The text is decompressed only if one depends on it.
    pub(super) fn complete(
        &mut self,
        block: &StoredBlock,
        needs: &Needs<'_>,
        records: &mut BlockRecords,
        stats: &mut Stats,
    ) -> Result<Records, FormatError> {
        let mut built = Records::new();
        self.begin(block, stats)?;

        if let Some(wanted) = needs.stream.shared_fields(&records.missing_shared()) {
            self.inflate(block, stats)?;
            built = self.shared_columns(Some(wanted));
            built.retain(|(key, _)| records.get(*key).is_none());
            records.add(needs, &built);
            built.retain(|(key, _)| records.get(*key).is_some());
        }

        built.extend(self.own_columns(block, needs, records, stats)?);
        records.add(needs, &built);
        Ok(built)
    }

    /// Builds a bundle with the inputs of some queries, and with the fields if the block is structured.
    pub(super) fn bundle(
        &mut self,
        block: &StoredBlock,
        queries: &[Needs<'_>],
        stats: &mut Stats,
    ) -> Result<Bytes, FormatError> {
        self.begin(block, stats)?;
        self.inflate(block, stats)?;

        let has_fields = !self.metadata.is_empty()
            || is_structured(self.lines.iter().filter_map(|line| self.text.get(line.clone())));
        let mut built = if has_fields { self.shared_columns(None) } else { Records::new() };

        for needs in queries {
            let records = BlockRecords::load(needs, &mut |key| find(&built, key));
            built.extend(self.own_columns(block, needs, &records, stats)?);
        }
        Ok(encode_bundle(&built))
    }

    fn begin(&mut self, block: &StoredBlock, stats: &mut Stats) -> Result<(), FormatError> {
        self.lines.clear();
        self.metadata = self.reader.metadata(&block.header, &Column::parse(&block.column)?)?;
        stats.metadata_bytes += self.metadata.memory_bytes() as u64;
        Ok(())
    }

    /// Decompresses the text once.
    fn inflate(&mut self, block: &StoredBlock, stats: &mut Stats) -> Result<(), FormatError> {
        if !self.lines.is_empty() {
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
        self.lines.extend(lines.take(block.header.entries as usize));
        Ok(())
    }

    /// The layout, and the columns of the `wanted` fields, or else those that fit into a bundle.
    fn shared_columns(&mut self, wanted: Option<Vec<String>>) -> Records {
        let is_bundle = wanted.is_none();
        let limit = |limit: usize| if is_bundle { limit } else { usize::MAX };

        let mut fields = BlockFields::new(&self.text, wanted);
        let mut pairs = Vec::new();
        for (row, line) in self.lines.iter().enumerate() {
            pairs.clear();
            pairs.extend(self.metadata.pairs(row));
            let is_skipped = planted::is("skips-first-line-of-columns") && is_bundle && row == 0;
            fields.read(if is_skipped { 0..0 } else { line.clone() }, &pairs);
        }

        let value_bytes_max = limit(VALUE_BYTES_PER_LINE_MAX * self.lines.len());
        let mut room = limit(FIELD_BYTES_MAX);
        let mut built: Records = vec![(*LAYOUT, fields.layout().into())];
        for (name, mut values) in fields.columns().take(limit(BUNDLE_FIELDS_MAX)) {
            let builder = &mut self.shared_values;
            builder.clear();
            let is_cheap = values.all(|value| {
                builder.push(value);
                builder.value_bytes() <= value_bytes_max
            });

            if let Some(record) =
                is_cheap.then(|| self.codec.encode(builder)).filter(|record| record.len() <= room)
            {
                room -= record.len();
                built.push((key_of(&name), record.into()));
            }
        }
        built
    }

    /// The missing timestamps, and a column for each missing input.
    fn own_columns(
        &mut self,
        block: &StoredBlock,
        needs: &Needs<'_>,
        records: &BlockRecords,
        stats: &mut Stats,
    ) -> Result<Records, FormatError> {
        let mut built = Records::new();
        if records.lacks_timestamps(needs) {
            built.push((*TIMESTAMPS, encode_timestamps(&self.timestamps(block)?)?.into()));
        }

        let missing: Vec<usize> = records.missing().collect();
        if missing.is_empty() {
            return Ok(built);
        }

        let rows = block.header.entries as usize;
        let mut extractor = needs.stream.extractor(&missing);
        let mut extracted = self.fill(&mut extractor, rows);
        if extracted == Extracted::NeedsText {
            self.inflate(block, stats)?;
            extracted = self.fill(&mut extractor, rows);
        }
        if extracted != Extracted::Values {
            self.values.iter_mut().for_each(ValuesBuilder::mark_unusable);
        }

        let encoded = self.values.iter().map(|values| Bytes::from(self.codec.encode(values)));
        built.extend(extractor.names().map(|name| key_of(&name)).zip(encoded));
        Ok(built)
    }

    /// Reads the lines into one builder for each of the extractor's columns. It stops at the first line without values.
    fn fill(&mut self, extractor: &mut Extractor<'_>, rows: usize) -> Extracted {
        self.values.resize_with(extractor.values().count(), ValuesBuilder::default);
        self.values.iter_mut().for_each(ValuesBuilder::clear);

        let mut pairs = Vec::new();
        for row in 0..rows {
            pairs.clear();
            pairs.extend(self.metadata.pairs(row));

            match extractor.read(self.lines.get(row).and_then(|line| self.text.get(line.clone())), &pairs) {
                Extracted::Values => self
                    .values
                    .iter_mut()
                    .zip(extractor.values())
                    .for_each(|(builder, value)| builder.push(value)),
                stopped => return stopped,
            }
        }
        Extracted::Values
    }
}
