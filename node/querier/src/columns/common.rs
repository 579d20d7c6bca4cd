//! Encodes the columns that are built in advance, as far as they are worth their space.

use std::ops::Range;

use bytes::Bytes;
use grapevine_logql::columns::{CommonColumns, ShapeReader};
use grapevine_storage::columns::{Codec, ValuesBuilder};

use super::lines::BlockLines;
use super::records::{LAYOUT, Records, key_of};

/// A field has no column if its distinct values take more bytes for each line, as sentences and trace IDs do. The column would
/// be nearly as large as its part of the pack.
const VALUE_BYTES_PER_LINE_MAX: usize = 12;
/// The limits of the fields in a bundle. Higher ones take more disk space and more time in the background.
pub(super) const FIELDS_MAX: usize = 128;
const FIELD_BYTES_MAX: usize = 96 << 10;
/// The distinct shapes of a block take at most this percentage of its text. With more, searching the text is nearly as fast.
const SHAPES_PERCENT_MAX: usize = 50;
/// The shapes are given up early if the first rows have nearly as many, as in an access log with varied paths and browsers.
const SAMPLE_ROWS: usize = 256;
const SAMPLE_SHAPES_MAX: usize = 224;
/// Distinct values of this size are always kept, so that the limits above do not depend on chance in a small block.
pub(super) const SMALL_BYTES: usize = 512;

/// Buffers that are kept from block to block.
#[derive(Debug, Default)]
pub(super) struct CommonBuilder {
    level_and_message: [ValuesBuilder; 2],
    values: ValuesBuilder,
    shapes: ShapeReader,
    /// For each row of the last block, an earlier one that is [similar](CommonColumns::similar_row).
    pub(super) similar_rows: Vec<Option<usize>>,
}

impl CommonBuilder {
    /// Starts a block.
    pub(super) fn start(&mut self) {
        self.similar_rows.clear();
    }

    /// Reads the next line. See [`CommonColumns::read`].
    pub(super) fn read<'t>(
        &mut self,
        columns: &mut CommonColumns<'t>,
        line: Range<usize>,
        metadata: &[(&'t str, &'t str)],
        labels: &[(&'t str, &'t str)],
    ) {
        let values: [&str; 2] = columns.read(line, metadata, labels);

        self.level_and_message.iter_mut().zip(values).for_each(|(builder, value)| builder.push(Some(value)));
        self.similar_rows.push(columns.similar_row());
    }

    /// Ends a block, and returns its levels, its messages, its layout and its fields.
    pub(super) fn finish(&mut self, columns: &CommonColumns<'_>, rows: usize, codec: &mut Codec) -> Records {
        let mut built: Records = vec![(*LAYOUT, columns.layout().into())];
        for (name, builder) in columns.names().iter().zip(&mut self.level_and_message) {
            built.push((key_of(name), codec.encode_with_summary(builder, false).into()));
            builder.clear();
        }

        let value_bytes_max = SMALL_BYTES.max(VALUE_BYTES_PER_LINE_MAX * rows);
        let mut room = FIELD_BYTES_MAX;
        for (name, is_common, mut values) in columns.columns().take(FIELDS_MAX) {
            let builder = &mut self.values;
            builder.clear();
            let is_cheap = values.all(|value| {
                builder.push(value);
                is_common || builder.value_bytes() <= value_bytes_max
            });

            if let Some(record) =
                is_cheap.then(|| codec.encode(builder)).filter(|record| record.len() <= room)
            {
                room -= record.len();
                built.push((key_of(&name), record.into()));
            }
        }
        built
    }

    /// The column of shapes, unless the lines are too varied.
    pub(super) fn shapes(&mut self, lines: &BlockLines, codec: &mut Codec) -> Option<Bytes> {
        let bytes_max =
            SMALL_BYTES.max((lines.text.len() + lines.metadata.text().len()) / 100 * SHAPES_PERCENT_MAX);
        let mut pairs = Vec::new();

        self.values.clear();
        for (row, similar) in self.similar_rows.iter().enumerate() {
            if let Some(similar) = similar {
                self.values.repeat(*similar);
                continue;
            }

            pairs.clear();
            pairs.extend(lines.metadata.pairs(row));
            self.values.push(Some(&self.shapes.read(lines.line(row)?, &pairs)));
            if self.values.value_bytes() > bytes_max
                || row < SAMPLE_ROWS && self.values.distinct() > SAMPLE_SHAPES_MAX
            {
                return None;
            }
        }
        Some(codec.encode_with_summary(&self.values, false).into())
    }
}
