//! Lookups of text that an entry may have in its line or inside a value of any name.
//!
//! The text indexes cover only lines, and the index of metadata values only whole values. A chunk with structured metadata
//! is therefore pruned late, by searching the distinct values in its columns, which is cheaper than scanning its entries.

use super::prune::apply;
use super::{Condition, RemainingChunks, SkipIndex};
use crate::index::{IndexError, PackId};
use crate::pack::BlockReader;
use crate::pack::column::Column;
use crate::scan::{LineFilter, ParsedLabel};

/// The values that may contain the text instead of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextScope {
    /// Structured metadata.
    Metadata,
    /// Structured metadata and stream labels.
    MetadataAndLabels,
}

impl ParsedLabel {
    /// Requires the line, or a value in `scope`, to match a filter. Returns `None` if skip indexes cannot prune by it.
    pub fn with_text(mut text: LineFilter, scope: TextScope) -> Option<Self> {
        text.scope = Some(scope);
        text.can_rule_out().then(|| ParsedLabel { name: String::new(), text })
    }

    /// Whether the structured metadata of a block may meet the requirement. A damaged column may.
    pub fn may_be_in_metadata(&self, column: &Column<'_>) -> bool {
        if self.text.scope.is_none() || !column.has_metadata() {
            return column.has_metadata();
        }
        let mut is_found = false;
        let visit = |value: &str| is_found = is_found || self.text.is_match(value.as_bytes());
        BlockReader::new().for_each_metadata_value(column, visit).is_err() || is_found
    }
}

/// Removes the chunks of a pack that have neither the text nor any structured metadata.
pub(super) fn prune(
    indexes: &[&dyn SkipIndex],
    pack: PackId,
    text: &LineFilter,
    remaining: &mut RemainingChunks,
) -> Result<(), IndexError> {
    let mut with_metadata = remaining.clone();
    apply(indexes, pack, Condition::AnyMetadata, &mut with_metadata)?;
    remaining.subtract(&with_metadata);
    apply(indexes, pack, Condition::Text(text), remaining)?;
    remaining.unite(&with_metadata);
    Ok(())
}
