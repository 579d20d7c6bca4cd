//! The interface of all skip indexes, and the pruning of one pack through it.

use super::{RemainingChunks, label_lookup, text_lookup};
use crate::index::{IndexError, PackId};
use crate::scan::{LineFilter, ParsedLabel};

/// Something that a chunk must contain in order to match a query.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition<'a> {
    /// The literals that a line filter requires.
    Text(&'a LineFilter),
    /// Any structured metadata.
    AnyMetadata,
    /// Structured metadata that can produce the label with this name.
    MetadataName(&'a str),
    /// Structured metadata of any name with this value.
    MetadataValue(&'a str),
    /// Structured metadata whose value contains one of these literals, ignoring case.
    MetadataText(&'a [String]),
    /// A Unicode escape of a [word character](super::escapes).
    WordEscape,
}

/// One kind of skip index, for all packs of a day.
pub(crate) trait SkipIndex {
    /// Removes the chunks of `pack` that certainly do not meet `condition` from `remaining`.
    ///
    /// It removes nothing if this kind cannot evaluate the condition, or if its data for the pack is missing or damaged.
    /// In the first case it must not read anything, because every kind is called with every condition.
    ///
    /// # Errors
    /// The day's index cannot be read.
    fn prune(
        &self,
        pack: PackId,
        condition: Condition<'_>,
        remaining: &mut RemainingChunks,
    ) -> Result<(), IndexError>;
}

/// Applies each index in turn, until no chunk remains.
pub(crate) fn apply(
    indexes: &[&dyn SkipIndex],
    pack: PackId,
    condition: Condition<'_>,
    remaining: &mut RemainingChunks,
) -> Result<(), IndexError> {
    for index in indexes {
        if remaining.count() == 0 {
            break;
        }
        index.prune(pack, condition, remaining)?;
    }
    Ok(())
}

/// Removes the chunks of a pack that cannot match both `filter` and all of `labels`, which no stream label may satisfy.
pub(crate) fn prune_pack(
    indexes: &[&dyn SkipIndex],
    pack: PackId,
    filter: &LineFilter,
    labels: &[&ParsedLabel],
    remaining: &mut RemainingChunks,
) -> Result<(), IndexError> {
    apply(indexes, pack, Condition::Text(filter), remaining)?;
    for label in labels {
        match label.text.scope {
            _ if remaining.count() == 0 => break,
            Some(_) => text_lookup::prune(indexes, pack, &label.text, remaining)?,
            None => label_lookup::prune(indexes, pack, label, remaining)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::RangeInclusive;

    use super::{
        Condition, IndexError, LineFilter, PackId, ParsedLabel, RemainingChunks, SkipIndex, prune_pack,
    };

    /// A fake index with a fixed set of chunks for either text or metadata. It counts its lookups.
    struct Fixed {
        is_for_text: bool,
        chunks: RangeInclusive<u32>,
        lookups: Cell<u32>,
    }

    impl SkipIndex for Fixed {
        fn prune(
            &self,
            _: PackId,
            condition: Condition<'_>,
            remaining: &mut RemainingChunks,
        ) -> Result<(), IndexError> {
            let applies = match condition {
                Condition::Text(filter) => self.is_for_text && filter.has_demands(),
                Condition::MetadataName(_) => !self.is_for_text,
                Condition::AnyMetadata
                | Condition::MetadataValue(_)
                | Condition::WordEscape
                | Condition::MetadataText(_) => false,
            };
            if applies {
                self.lookups.set(self.lookups.get() + 1);
                remaining.retain(std::slice::from_ref(&self.chunks));
            }
            Ok(())
        }
    }

    fn index(is_for_text: bool, chunks: RangeInclusive<u32>) -> Fixed {
        Fixed { is_for_text, chunks, lookups: Cell::new(0) }
    }

    fn requiring_text() -> LineFilter {
        let mut filter = LineFilter::new(&[]).unwrap();
        filter.demand(&[vec![b"timeout".to_vec()]]);
        filter
    }

    fn candidates(indexes: &[&dyn SkipIndex], filter: &LineFilter, labels: &[&ParsedLabel]) -> Vec<u32> {
        let mut remaining = RemainingChunks::all(8);
        prune_pack(indexes, PackId(1), filter, labels, &mut remaining).unwrap();
        let chunks: Vec<u32> = (0..8).filter(|chunk| remaining.has(*chunk)).collect();
        assert_eq!(chunks.len(), remaining.count() as usize);
        chunks
    }

    #[test]
    fn a_chunk_must_pass_every_index_and_none_is_read_after_the_last_chunk_is_pruned() {
        let [first, second, third, last] = [0..=4, 3..=7, 6..=7, 0..=7].map(|chunks| index(true, chunks));
        assert_eq!(candidates(&[&first, &second], &requiring_text(), &[]), [3, 4]);
        assert_eq!(candidates(&[&first, &third, &last], &requiring_text(), &[]), [0u32; 0]);
        assert_eq!(last.lookups.get(), 0);
    }

    #[test]
    fn a_parsed_label_keeps_the_chunks_with_its_text_or_its_metadata() {
        let label = ParsedLabel { name: "error".to_owned(), text: requiring_text() };
        let (text, names) = (index(true, 1..=2), index(false, 6..=6));
        assert_eq!(candidates(&[&text, &names], &LineFilter::new(&[]).unwrap(), &[&label]), [1, 2, 6]);
        assert_eq!(
            candidates(&[&text, &names], &requiring_text(), &[&label]),
            [1, 2],
            "6 fails the line filter"
        );
    }

    #[test]
    fn a_parsed_label_prunes_nothing_if_the_metadata_names_are_unknown() {
        let label = ParsedLabel { name: "error".to_owned(), text: requiring_text() };
        let text = index(true, 1..=2);
        assert_eq!(candidates(&[&text], &LineFilter::new(&[]).unwrap(), &[&label]).len(), 8);
        assert_eq!(text.lookups.get(), 0);
    }
}
