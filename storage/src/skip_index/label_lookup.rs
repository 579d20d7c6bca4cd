//! Lookups by value: what a chunk must contain in order to give a label a certain value.
//!
//! The value can reach a line in several ways, and no single skip index covers them all. Each way is therefore pruned
//! separately with all indexes, and a chunk remains if any way remains.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::escapes::{ESCAPE_PREFIX, is_word_character};
use super::prune::apply;
use super::runs::ChunkRuns;
use super::{BloomFilter, Condition, RemainingChunks, SkipIndex, TextScope};
use crate::index::{IndexError, PackId};
use crate::scan::{LineFilter, ParsedLabel};
use crate::stream::Labels;

/// Where a query accepts a value from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueOrigin {
    /// The stream label or the structured metadata with the label's name.
    Stored,
    /// The same, or a JSON or logfmt field of the line.
    Parsed,
    /// Any stream label, any structured metadata, or any part of the line. The label's name is ignored.
    Anywhere,
}

/// The value that a [`ParsedLabel`] must have.
#[derive(Debug)]
pub(crate) struct LabelLookup {
    pub(crate) value: String,
    pub(crate) origin: ValueOrigin,
    /// Requires the text that a line needs to produce the value, unless it escapes a word character.
    verbatim: LineFilter,
    /// Requires the start of a Unicode escape.
    escape: LineFilter,
    /// For each pack that pruning has left chunks of, those that may match without the `verbatim` text. All others can
    /// be tested against their own Bloom filters later, without reading the sidecars again.
    exceptions: Mutex<BTreeMap<PackId, ChunkRuns>>,
}

/// A filter that requires of chunks all literals of at least one list.
fn requiring(any_of: &[Vec<Vec<u8>>]) -> LineFilter {
    let mut filter = LineFilter::new(&[]).expect("an empty filter compiles");
    filter.demand(any_of);
    filter
}

/// The runs of a value's characters for which `keep` is true.
fn parts(value: &str, keep: fn(char) -> bool) -> Vec<Vec<u8>> {
    value.split(|c| !keep(c)).filter(|part| !part.is_empty()).map(|part| part.as_bytes().to_vec()).collect()
}

/// Whether only a Unicode escape can keep a character from appearing verbatim in a line.
fn is_plain(c: char) -> bool {
    c.is_ascii_graphic() && !matches!(c, '"' | '\'' | '\\' | '/')
}

impl ParsedLabel {
    /// Requires a label to have a value. Returns `None` if skip indexes cannot prune by it, because the value is empty, or
    /// may come from the text and is too short.
    pub fn with_value(name: &str, value: &str, origin: ValueOrigin) -> Option<Self> {
        let escape = vec![ESCAPE_PREFIX.to_vec()];
        let (text, verbatim) = match origin {
            ValueOrigin::Stored => (vec![], vec![]),
            ValueOrigin::Parsed => {
                (vec![parts(value, is_plain), escape.clone()], vec![parts(value, is_word_character)])
            }
            ValueOrigin::Anywhere => (vec![vec![value.into()]], vec![vec![value.into()]]),
        };
        let mut text = requiring(&text);
        if value.is_empty() || origin != ValueOrigin::Stored && !text.can_rule_out() {
            return None;
        }
        let (verbatim, escape) = (requiring(&verbatim), requiring(&[escape]));
        let lookup =
            LabelLookup { value: value.into(), origin, verbatim, escape, exceptions: Mutex::default() };
        text.lookup = Some(Arc::new(lookup));
        Some(ParsedLabel { name: name.into(), text })
    }

    pub(crate) fn lookup(&self) -> Option<&LabelLookup> {
        self.text.lookup.as_deref()
    }

    /// Whether the labels of a stream may satisfy the lookup, whatever its lines are.
    pub fn may_be_label_of(&self, stream: &Labels) -> bool {
        match (self.lookup(), self.text.scope) {
            (Some(lookup), _) => {
                let is_wanted = |name: &str| lookup.origin == ValueOrigin::Anywhere || name == self.name;
                stream.iter().any(|(name, value)| is_wanted(name) && value == lookup.value)
            }
            (None, Some(TextScope::Metadata)) => false,
            (None, Some(TextScope::MetadataAndLabels)) => {
                stream.iter().any(|(_, value)| self.is_in_value(value))
            }
            (None, None) => stream.get(&self.name).is_some(),
        }
    }

    /// Whether a chunk of a stream may have a line with this label, given the chunk's own Bloom filter. `has_metadata`
    /// says whether its [metadata may supply the label](Self::may_be_in_metadata), and is called only if
    /// sidecars have not decided that.
    pub fn may_be_in(
        &self,
        stream: &Labels,
        (pack, chunk): (PackId, u32),
        filter: &BloomFilter,
        has_metadata: impl FnOnce() -> bool,
    ) -> bool {
        if self.may_be_label_of(stream) {
            return true;
        }
        let Some(lookup) = self.lookup() else {
            let is_excluded = self.text.literals.as_ref().is_some_and(|lookup| lookup.excludes(pack, chunk));
            return self.text.may_match(filter) || !is_excluded && has_metadata();
        };
        let exceptions = lookup.exceptions.lock().unwrap_or_else(PoisonError::into_inner);
        let needs_verbatim_text = exceptions.get(&pack).is_some_and(|chunks| !chunks.contains(chunk));
        drop(exceptions);
        match needs_verbatim_text {
            true => lookup.verbatim.may_match(filter) && self.text.may_match(filter),
            false => self.text.may_match(filter) || has_metadata(),
        }
    }
}

/// Removes the chunks of a pack in which neither the metadata nor the text can give a label its value.
pub(super) fn prune(
    indexes: &[&dyn SkipIndex],
    pack: PackId,
    label: &ParsedLabel,
    remaining: &mut RemainingChunks,
) -> Result<(), IndexError> {
    let (lookup, all) = (label.lookup(), RemainingChunks::all(remaining.total()));
    let origin = lookup.map_or(ValueOrigin::Parsed, |lookup| lookup.origin);
    let mut with_metadata = all.clone();
    if let Some(lookup) = lookup {
        apply(indexes, pack, Condition::MetadataValue(&lookup.value), &mut with_metadata)?;
    }
    if origin != ValueOrigin::Anywhere {
        apply(indexes, pack, Condition::MetadataName(&label.name), &mut with_metadata)?;
    }
    if origin == ValueOrigin::Stored {
        remaining.intersect(&with_metadata);
        return Ok(());
    }
    // The text decides only about the chunks whose metadata cannot have the value.
    let mut with_text = remaining.clone();
    with_text.subtract(&with_metadata);
    if with_text.count() == 0 {
        return Ok(());
    }
    let mut exceptions = with_metadata.clone();
    if let Some(lookup) = lookup {
        if origin == ValueOrigin::Parsed {
            let mut with_escapes = all;
            apply(indexes, pack, Condition::WordEscape, &mut with_escapes)?;
            apply(indexes, pack, Condition::Text(&lookup.escape), &mut with_escapes)?;
            exceptions.unite(&with_escapes);
        }
        apply(indexes, pack, Condition::Text(&lookup.verbatim), &mut with_text)?;
        with_text.unite(&exceptions);
        with_text.intersect(remaining);
        with_text.subtract(&with_metadata);
    }
    // A parsed value may have longer literals than its words, which hold in chunks without any Unicode escape.
    if origin == ValueOrigin::Parsed {
        apply(indexes, pack, Condition::Text(&label.text), &mut with_text)?;
    }
    with_text.unite(&with_metadata);
    remaining.intersect(&with_text);
    if let Some(lookup) = lookup.filter(|_| remaining.count() > 0) {
        lookup.remember(pack, &exceptions);
    }
    Ok(())
}

impl LabelLookup {
    /// Records the chunks of a pack that may match without the verbatim text, unless they form too many runs.
    fn remember(&self, pack: PackId, exceptions: &RemainingChunks) {
        if let Some(runs) = ChunkRuns::of(exceptions) {
            self.exceptions.lock().unwrap_or_else(PoisonError::into_inner).insert(pack, runs);
        }
    }
}

#[cfg(test)]
mod tests;
