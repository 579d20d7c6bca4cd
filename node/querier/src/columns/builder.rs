//! Builds the columns of one block: those that a query lacks, or all that are cheap to store.

use bytes::Bytes;
use grapevine_logql::columns::{BlockFields, CommonColumns, Extracted, Extractor, LineKinds, summary};
use grapevine_logql::level::LevelSources;
use grapevine_storage::columns::{Codec, ValuesBuilder, encode_timestamps};
use grapevine_storage::pack::FormatError;

use super::common::{CommonBuilder, SMALL_BYTES};
use super::lazy::Decoded;
use super::lines::BlockLines;
use super::records::{BlockRecords, LAYOUT, Needs, Records, SHAPES, SUMMARY, TIMESTAMPS, find, key_of};
use crate::response::result::Stats;
use crate::scan::stored_blocks::StoredBlock;

/// The messages and the shapes each take at most this percentage of their compressed block. Free text needs more.
const TEXT_PERCENT_MAX: usize = 25;

/// Buffers for extracting columns.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    pub(super) lines: BlockLines,
    pub(super) codec: Codec,
    pub(super) common: CommonBuilder,
    kinds: LineKinds,
    values: Vec<ValuesBuilder>,
    shared_values: ValuesBuilder,
}

impl BlockBuilder {
    /// Completes the records of a query, and returns the new ones. The text is decompressed only if one depends on it.
    pub(super) fn complete(
        &mut self,
        block: &StoredBlock,
        needs: &Needs<'_>,
        records: &mut BlockRecords,
        stats: &mut Stats,
    ) -> Result<Records, FormatError> {
        let mut built = Records::new();
        self.lines.begin(block, stats)?;
        self.common.start();

        if let Some(wanted) = needs.stream.shared_fields(&records.missing_shared()) {
            self.lines.inflate(block, stats)?;
            built = self.shared_columns(wanted);
            built.retain(|(key, _)| records.get(*key).is_none());
            records.add(needs, &built);
            built.retain(|(key, _)| records.get(*key).is_some());
        }

        built.extend(self.own_columns(block, needs, records, stats)?);
        records.add(needs, &built);
        Ok(built)
    }

    /// Builds a bundle with the common columns and the inputs of some queries. `known` is an earlier one of the same block.
    pub(super) fn bundle(
        &mut self,
        block: &StoredBlock,
        queries: &[Needs<'_>],
        levels: Option<&LevelSources>,
        known: Option<&Records>,
        stats: &mut Stats,
    ) -> Result<Records, FormatError> {
        self.lines.begin(block, stats)?;
        self.common.start();

        let mut built: Records = match known {
            Some(known) => known.clone(),
            None => {
                self.lines.inflate(block, stats)?;
                self.common_columns(block, levels)
            }
        };
        for needs in queries {
            let records = BlockRecords::load(needs, None, &mut |key| find(&built, key));
            built.extend(self.own_columns(block, needs, &records, stats)?);
        }
        Ok(built)
    }

    /// The summaries of the block whose bundle has just been built. They have files of their own.
    pub(super) fn summaries(
        &mut self,
        block: &StoredBlock,
        queries: &[Needs<'_>],
        bundle: &Records,
    ) -> Result<Records, FormatError> {
        let timestamps = self.lines.timestamps(block)?;

        Ok(vec![(*SUMMARY, self.summary(&timestamps, queries, bundle).unwrap_or_default().into())])
    }

    fn summary(&mut self, timestamps: &[i64], queries: &[Needs<'_>], built: &Records) -> Option<Vec<u8>> {
        let rows = timestamps.len();
        let mut levels: Vec<(u64, Decoded)> = Vec::new();
        for needs in queries {
            let Some((index, id)) = summary::level_column(&needs.stream) else { continue };
            levels.push((id, Decoded(self.codec.decode(&find(built, needs.keys[index])?, rows).ok()??)));
        }

        let metadata = &self.lines.metadata;
        let names = (0..rows).flat_map(|row| metadata.pairs(row)).map(|(name, _)| name);
        let counted = rows - usize::from(rows > 1 && injected::is("skips-last-line-of-summaries"));
        summary::summarize(&timestamps[..counted], &levels, names)
    }

    fn common_columns(&mut self, block: &StoredBlock, levels: Option<&LevelSources>) -> Records {
        let lines = &self.lines;
        let rows = lines.places.len();
        if (0..rows).any(|row| lines.line(row).is_none()) {
            return Records::new();
        }

        let mut columns = CommonColumns::with_kinds(&lines.text, levels, std::mem::take(&mut self.kinds));
        let mut pairs = Vec::new();
        for (row, place) in lines.places.iter().enumerate() {
            pairs.clear();
            pairs.extend(lines.metadata.pairs(row));
            let is_skipped = row == 0 && injected::is("skips-first-line-of-columns");
            self.common.read(&mut columns, if is_skipped { 0..0 } else { place.clone() }, &pairs, &[]);
        }

        let mut built = self.common.finish(&columns, rows, &mut self.codec);
        built.extend(self.common.shapes(lines, &mut self.codec).map(|record| (*SHAPES, record)));

        let of_text = [key_of(&columns.names()[1]), *SHAPES];
        self.kinds = columns.into_kinds();

        let stored_bytes: usize = match block.header.member_length {
            0 => lines.text.len(),
            bytes => bytes as usize + block.column.len(),
        };
        let bytes_max = 2 * SMALL_BYTES + stored_bytes / 100 * TEXT_PERCENT_MAX;
        built.retain(|(key, record)| record.len() <= bytes_max || !of_text.contains(key));
        built
    }

    /// The layout, and the columns of some fields.
    fn shared_columns(&mut self, wanted: Vec<String>) -> Records {
        let mut fields = BlockFields::new(&self.lines.text, Some(wanted));
        let mut pairs = Vec::new();
        for (row, place) in self.lines.places.iter().enumerate() {
            pairs.clear();
            pairs.extend(self.lines.metadata.pairs(row));
            fields.read(place.clone(), &pairs);
        }

        let mut built: Records = vec![(*LAYOUT, fields.layout().into())];
        for (name, values) in fields.columns() {
            self.shared_values.clear();
            values.for_each(|value| self.shared_values.push(value));
            built.push((key_of(&name), self.codec.encode(&self.shared_values).into()));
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
            built.push((*TIMESTAMPS, encode_timestamps(&self.lines.timestamps(block)?)?.into()));
        }

        let missing: Vec<usize> = records.missing().collect();
        if missing.is_empty() {
            return Ok(built);
        }

        let rows = block.header.entries as usize;
        let mut extractor = needs.stream.extractor(&missing);
        let mut extracted = self.fill(&mut extractor, rows);
        if extracted == Extracted::NeedsText {
            self.lines.inflate(block, stats)?;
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

        let similar_rows: &[Option<usize>] =
            if extractor.is_same_for_similar_rows() { &self.common.similar_rows } else { &[] };

        let mut pairs = Vec::new();
        for row in 0..rows {
            if let Some(Some(similar)) = similar_rows.get(row) {
                self.values.iter_mut().for_each(|builder| builder.repeat(*similar));
                continue;
            }

            pairs.clear();
            pairs.extend(self.lines.metadata.pairs(row));

            match extractor.read(self.lines.line(row), &pairs) {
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
