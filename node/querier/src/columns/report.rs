//! Counts the blocks that a query evaluated on columns and on lines, for `explain`.

use std::collections::BTreeMap;
use std::fmt;

/// Why the lines of a block were processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowReason {
    NoPlan,
    Head,
    Overlap,
    DeleteRequest,
    SmallChunk,
    NoSpace,
    LineFilter,
    Irregular,
    SeveralServices,
}

impl fmt::Display for RowReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RowReason::NoPlan => "without a plan",
            RowReason::Head => "not yet flushed",
            RowReason::Overlap => "merged with overlapping blocks",
            RowReason::DeleteRequest => "under a delete request",
            RowReason::SmallChunk => "in small chunks",
            RowReason::NoSpace => "without room in the column cache",
            RowReason::LineFilter => "searched by a line filter",
            RowReason::Irregular => "with errors or unusual lines",
            RowReason::SeveralServices => "with the lines of several services",
        })
    }
}

/// The number of blocks on each path.
#[derive(Clone, Debug, Default)]
pub(crate) struct ColumnReport {
    pub(super) summarized_blocks: u64,
    pub(super) table_blocks: u64,
    pub(super) cached_blocks: u64,
    pub(super) built_blocks: u64,
    row_blocks: BTreeMap<RowReason, u64>,
}

impl ColumnReport {
    pub(super) fn add_rows(&mut self, reason: RowReason, blocks: u64) {
        *self.row_blocks.entry(reason).or_default() += blocks;
    }

    pub(crate) fn merge(&mut self, other: &ColumnReport) {
        self.summarized_blocks += other.summarized_blocks;
        self.table_blocks += other.table_blocks;
        self.cached_blocks += other.cached_blocks;
        self.built_blocks += other.built_blocks;
        other.row_blocks.iter().for_each(|(reason, blocks)| self.add_rows(*reason, *blocks));
    }
}

impl fmt::Display for ColumnReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cached, built, rows) =
            (self.cached_blocks, self.built_blocks, self.row_blocks.values().sum::<u64>());
        write!(
            f,
            "blocks with cached columns: {cached}, with new columns {built}, read line by line {rows}"
        )?;
        let reasons: Vec<String> =
            self.row_blocks.iter().map(|(reason, blocks)| format!("{blocks} {reason}")).collect();
        if reasons.is_empty() { Ok(()) } else { write!(f, " ({})", reasons.join(", ")) }
    }
}
