//! Lookups of text that an entry may have in its line or inside a value of any name.
//!
//! The text indexes cover lines, and the index of metadata values covers words and IDs. A chunk whose metadata that index
//! cannot exclude is pruned late, by searching the distinct values in its columns.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::hidden_words::revealed;
use super::prune::apply;
use super::runs::ChunkRuns;
use super::{Condition, RemainingChunks, SkipIndex};
use crate::index::{IndexError, PackId};
use crate::pack::BlockReader;
use crate::pack::column::Column;
use crate::scan::{LineFilter, Needle, ParsedLabel, Predicate};

/// The values that may contain the text instead of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextScope {
    /// Structured metadata.
    Metadata,
    /// Structured metadata and stream labels.
    MetadataAndLabels,
}

/// The literals of a lookup.
#[derive(Debug)]
pub(crate) struct TextLookup {
    any_of: Vec<String>,
    /// For each pack that pruning has left chunks of, those whose metadata may have a literal.
    in_metadata: Mutex<BTreeMap<PackId, ChunkRuns>>,
}

impl TextLookup {
    /// Whether the metadata of a chunk is known to have none of the literals.
    pub(super) fn excludes(&self, pack: PackId, chunk: u32) -> bool {
        self.in_metadata
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&pack)
            .is_some_and(|chunks| !chunks.contains(chunk))
    }
}

impl ParsedLabel {
    /// Like [`Self::with_text`], for any of some literals in any case. This also prunes chunks with structured metadata.
    pub fn with_literals(any_of: &[String], scope: TextScope) -> Option<Self> {
        let needles =
            any_of.iter().map(|literal| Needle::Regex(format!("(?i){}", regex_syntax::escape(literal))));
        let mut text = LineFilter::new(&[Predicate { negated: false, any_of: needles.collect() }]).ok()?;
        text.literals = Some(Arc::new(TextLookup { any_of: any_of.to_vec(), in_metadata: Mutex::default() }));
        Self::with_text(text, scope)
    }

    /// Requires the line, or a value in `scope`, to match a filter. Returns `None` if skip indexes cannot prune by it.
    pub fn with_text(mut text: LineFilter, scope: TextScope) -> Option<Self> {
        text.scope = Some(scope);
        text.can_rule_out().then(|| ParsedLabel { name: String::new(), text })
    }

    /// Whether the value of a label or of metadata has the text.
    pub(super) fn is_in_value(&self, value: &str) -> bool {
        self.text.is_match(value.as_bytes())
            || !value.is_ascii() && revealed(value.as_bytes()).is_some_and(|plain| self.text.is_match(&plain))
    }

    /// Whether the structured metadata of a block may meet the requirement. A damaged column may.
    pub fn may_be_in_metadata(&self, column: &Column<'_>) -> bool {
        if self.text.scope.is_none() || !column.has_metadata() {
            return column.has_metadata();
        }
        let mut is_found = false;
        let visit = |value: &str| is_found = is_found || self.is_in_value(value);
        BlockReader::new().for_each_metadata_value(column, visit).is_err() || is_found
    }
}

/// Removes the chunks of a pack that have the text neither in a line nor in structured metadata.
pub(super) fn prune(
    indexes: &[&dyn SkipIndex],
    pack: PackId,
    text: &LineFilter,
    remaining: &mut RemainingChunks,
) -> Result<(), IndexError> {
    let mut in_metadata = RemainingChunks::all(remaining.total());
    apply(indexes, pack, Condition::AnyMetadata, &mut in_metadata)?;
    if let Some(lookup) = &text.literals {
        apply(indexes, pack, Condition::MetadataText(&lookup.any_of), &mut in_metadata)?;
    }
    let mut with_metadata = remaining.clone();
    with_metadata.intersect(&in_metadata);
    remaining.subtract(&with_metadata);
    apply(indexes, pack, Condition::Text(text), remaining)?;
    remaining.unite(&with_metadata);
    if let Some(lookup) = text.literals.as_ref().filter(|_| remaining.count() > 0) {
        lookup
            .in_metadata
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(ChunkRuns::of(&in_metadata).map(|runs| (pack, runs)));
    }
    Ok(())
}
