//! Finds the lines of a block that can have the words of a search, in one pass over its text.

use std::ops::Range;

use grapevine_logql::ast::Stage;
use grapevine_logql::search::{self, Required};
use grapevine_storage::pack::Metadata;
use grapevine_storage::skip_index::hidden_words;
use memchr::memmem::Finder;

/// A shorter word is in most lines.
const WORD_BYTES_MIN: usize = 3;

/// Words in lower case, of which each matching entry has one in its line or its metadata.
#[derive(Debug)]
pub(crate) struct WordFilter(Vec<Finder<'static>>);

impl WordFilter {
    /// The filter for the most selective words of a pipeline's searches.
    pub(crate) fn of(stages: &[Stage]) -> Option<Self> {
        let is_usable = |words: &Required| {
            !words.may_be_in_label
                && words.any_of.iter().all(|word| word.is_ascii() && word.len() >= WORD_BYTES_MIN)
        };
        let words =
            stages.iter().filter_map(search::text_of).flat_map(search::required).find(is_usable)?.any_of;

        Some(WordFilter(words.iter().map(|word| Finder::new(word).into_owned()).collect()))
    }

    /// Searches a text. `folded` is scratch space.
    pub(crate) fn find(&self, text: &[u8], folded: &mut Vec<u8>) -> Hits {
        folded.clear();
        folded.extend(text.iter().map(u8::to_ascii_lowercase));

        let mut starts = vec![0; text.len() / 64 + 1];
        for word in &self.0 {
            // Metadata values are not separated, so a match across two of them may overlap a real one.
            let mut from = 0;
            while let Some(at) = word.find(&folded[from..]).map(|offset| from + offset) {
                starts[at / 64] |= 1 << (at % 64);
                from = at + 1;
            }
        }

        for (place, _) in hidden_words::places(text) {
            starts[place.start / 64] |= 1 << (place.start % 64);
        }
        Hits(starts)
    }

    /// Whether each entry has a word in its metadata. It is empty if none has.
    pub(crate) fn find_in_metadata(&self, metadata: &Metadata) -> Vec<bool> {
        let hits = self.find(metadata.text().as_bytes(), &mut Vec::new());

        if hits.is_any_in(0..metadata.text().len()) {
            metadata.entries_with(|value| hits.is_any_in(value))
        } else {
            Vec::new()
        }
    }
}

/// A bit for each byte of a text at which a word starts, or may be hidden.
#[derive(Debug)]
pub(crate) struct Hits(Vec<u64>);

impl Hits {
    pub(crate) fn is_any_in(&self, range: Range<usize>) -> bool {
        (range.start / 64..range.end.div_ceil(64)).any(|index| {
            let from = range.start.max(index * 64);
            let bits = self.0[index] >> (from % 64);

            bits != 0 && from + (bits.trailing_zeros() as usize) < range.end
        })
    }
}
