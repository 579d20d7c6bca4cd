//! Line filters that search the text of a whole block at once and look for line boundaries only around hits.
//!
//! Testing each line separately costs about twice as much CPU, because every search has a setup cost and most lines do
//! not match. Each regular expression is therefore rewritten so that it never matches across a newline, and one search
//! runs from hit to hit. The result is the same as testing every line. Blocks whose lines contain newlines are tested
//! line by line.

mod count;
mod required_literals;
mod rewrite;
mod search;
mod stepping;

use std::ops::ControlFlow;
use std::sync::Arc;

use regex_syntax::ParserBuilder;
use regex_syntax::hir::Hir;
use thiserror::Error;

pub use self::count::{LineNumbers, line_offsets, window_lines};
use self::required_literals::RequiredLiterals;
use self::search::Conjunction;
pub use self::stepping::CancellationScope;
use crate::pack::{PackError, ReadAt};
use crate::skip_index::bit_sliced::BitSlicedFilters;
use crate::skip_index::ngram::InvertedIndex;
use crate::skip_index::ngram::keys::KeyQuery;
use crate::skip_index::text_lookup::TextLookup;
use crate::skip_index::{BloomFilter, BloomQuery, LabelLookup, RemainingChunks, TextScope};

/// A search term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Needle {
    /// A byte string that may occur anywhere in the line.
    Literal(Vec<u8>),
    /// A regular expression in the syntax of the `regex` crate, unanchored.
    Regex(String),
}

/// One condition on lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Predicate {
    /// If true, a line must contain none of the terms. Otherwise it must contain at least one.
    pub negated: bool,
    /// The search terms.
    pub any_of: Vec<Needle>,
}

/// An error in compiling a line filter.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("cannot use the regular expression `{pattern}`: {reason}")]
pub struct LineFilterError {
    /// The pattern as it was given.
    pub pattern: String,
    /// The regex library's error message, on one line.
    pub reason: String,
}

/// A conjunction of predicates. It is expensive to compile, so it is built once per query and shared.
#[derive(Clone, Debug)]
pub struct LineFilter {
    exact: Conjunction,
    /// The same predicates for text in ASCII lower case, if all of them are case-insensitive.
    lowered: Option<Conjunction>,
    /// The lookups for Bloom filters and for n-gram indexes.
    of_filters: Vec<RequiredLiterals<BloomQuery>>,
    of_indexes: Vec<RequiredLiterals<KeyQuery>>,
    /// Set only in [`ParsedLabel::text`]. It is here because a new field would break code that constructs that struct.
    pub(crate) lookup: Option<Arc<LabelLookup>>,
    /// Set only by [`ParsedLabel::with_text`], and here for the same reason.
    pub(crate) scope: Option<TextScope>,
    pub(crate) literals: Option<Arc<TextLookup>>,
}

/// A label value that a query requires, and that a parser may extract from the line. Create it with
/// [`ParsedLabel::with_value`], so that skip indexes can also prune by the value of structured metadata.
#[derive(Clone, Debug)]
pub struct ParsedLabel {
    /// The label's name. If a stream label or structured metadata supplies the value, the line need not contain it.
    pub name: String,
    /// A filter that requires of chunks the literals that a line needs to produce the value.
    pub text: LineFilter,
}

impl LineFilter {
    /// Compiles predicates. An empty list matches every line.
    ///
    /// # Errors
    /// A regular expression is invalid or too large.
    pub fn new(predicates: &[Predicate]) -> Result<Self, LineFilterError> {
        let parsed = predicates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let lowered: Option<Vec<_>> =
            parsed.iter().map(|(negated, hir)| Some((*negated, rewrite::lowered(hir)?))).collect();
        let too_large = |reason| LineFilterError { pattern: shown(predicates), reason };
        let lowered = lowered.filter(|lowered| *lowered != parsed);
        let mut filter = LineFilter {
            exact: Conjunction::new(&parsed).map_err(too_large)?,
            lowered: lowered.map(|lowered| Conjunction::new(&lowered)).transpose().map_err(too_large)?,
            of_filters: Vec::new(),
            of_indexes: Vec::new(),
            lookup: None,
            scope: None,
            literals: None,
        };
        parsed
            .iter()
            .filter(|(negated, _)| !negated)
            .for_each(|(_, hir)| filter.add(&RequiredLiterals::of(hir)));
        Ok(filter)
    }

    fn add(&mut self, demand: &RequiredLiterals<Vec<u8>>) {
        let grams =
            |literal: &[u8]| Some(BloomQuery::of_literal(literal)).filter(|grams| !grams.asks_nothing());
        self.of_filters.extend(demand.asking(grams));
        self.of_indexes.extend(demand.asking(KeyQuery::of_literal));
    }

    /// Whether any line of the chunk may match. There are no false negatives, so on `false` the chunk can be skipped.
    pub fn may_match(&self, filter: &BloomFilter) -> bool {
        self.of_filters.iter().all(|demand| demand.may_be_met(&|query| filter.may_hold(query)))
    }

    /// Prunes the chunks for whose Bloom filters [`Self::may_match`] is false.
    ///
    /// # Errors
    /// The filters cannot be read, or are damaged.
    pub(crate) fn ask_sliced<R: ReadAt>(
        &self,
        mut filters: BitSlicedFilters<R>,
        remaining: &mut RemainingChunks,
    ) -> Result<(), PackError> {
        let mut left = filters.chunks.clone();
        for demand in &self.of_filters {
            demand.narrow(&mut |query, left| filters.narrow(query, left), &mut left)?;
        }
        let mut left = left.iter().peekable();
        let out = filters.chunks.iter().filter(|chunk| left.next_if_eq(chunk).is_none());
        out.for_each(|chunk| remaining.rule_out(&(chunk.number..=chunk.number)));
        Ok(())
    }

    /// Uses an n-gram index to prune the chunks that do not contain the required literals.
    ///
    /// # Errors
    /// The index cannot be read, or is damaged. Chunks pruned before the error contain no match.
    pub(crate) fn ask_inverted<R: ReadAt>(
        &self,
        index: &InvertedIndex<R>,
        remaining: &mut RemainingChunks,
    ) -> Result<(), PackError> {
        index.rule_out(remaining, |segment, left| {
            self.of_indexes
                .iter()
                .try_for_each(|demand| demand.narrow(&mut |query, left| segment.narrow(query, left), left))
        })
    }

    /// Requires chunks to contain all literals of at least one of these lists, without affecting which lines match.
    /// This is for callers that apply further conditions which this filter cannot express.
    pub fn demand(&mut self, any_of: &[Vec<Vec<u8>>]) {
        self.add(&RequiredLiterals::of_literals(any_of));
    }

    /// Whether Bloom filters can prune any chunk. If not, there is no need to read them.
    pub fn has_demands(&self) -> bool {
        !self.of_filters.is_empty()
    }

    /// Whether n-gram indexes can prune any chunk.
    pub fn has_keys(&self) -> bool {
        !self.of_indexes.is_empty()
    }

    /// Whether Bloom filters or n-gram indexes can prune any chunk.
    pub fn can_rule_out(&self) -> bool {
        self.has_demands() || self.has_keys()
    }

    /// Whether a line matches.
    pub fn is_match(&self, line: &[u8]) -> bool {
        self.exact.is_match(line)
    }

    /// Whether any line of a block's text matches. The lines must not contain newlines.
    pub fn is_in(&self, text: &[u8]) -> bool {
        self.for_each_match(text, None, |_, _| ControlFlow::Break(())).is_break()
    }

    /// Visits the matching lines of a block's text in order, each with its start offset. `line_ends` is needed if the
    /// lines contain newlines.
    pub fn for_each_match<B>(
        &self,
        text: &[u8],
        line_ends: Option<&[u32]>,
        mut visit: impl FnMut(usize, &[u8]) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.exact.forward(text, line_ends, &mut |line| visit(line.start, &text[line]))
    }

    /// Like [`for_each_match`](LineFilter::for_each_match), but from the last line to the first.
    pub fn for_each_match_backward<B>(
        &self,
        text: &[u8],
        line_ends: Option<&[u32]>,
        mut visit: impl FnMut(usize, &[u8]) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.exact.backward(text, line_ends, &mut |line| visit(line.start, &text[line]))
    }

    /// Counts matching lines between offsets in a block's text. It adds to `counts[n]` the lines that start at or after
    /// `boundaries[n]` and before `boundaries[n + 1]`. The boundaries must be sorted line starts (or the text's
    /// length), as returned by [`line_offsets`].
    ///
    /// The text may be converted to lower case in place, which speeds up case-insensitive searches.
    ///
    /// # Panics
    /// Panics unless there is exactly one count fewer than there are boundaries.
    pub fn count_between(
        &self,
        text: &mut [u8],
        line_ends: Option<&[u32]>,
        boundaries: &[usize],
        counts: &mut [u64],
    ) {
        let conjunction = match &self.lowered {
            Some(lowered) => {
                text.make_ascii_lowercase();
                lowered
            }
            None => &self.exact,
        };
        count::count_between(conjunction, text, line_ends, boundaries, counts);
    }
}

/// Returns whether the predicate is negated, and one expression that matches any of its terms.
fn parse(predicate: &Predicate) -> Result<(bool, Hir), LineFilterError> {
    let needles = predicate.any_of.iter().map(|needle| match needle {
        Needle::Literal(bytes) => Ok(Hir::literal(bytes.clone())),
        Needle::Regex(pattern) => ParserBuilder::new().utf8(false).build().parse(pattern).map_err(|error| {
            let reason = error.to_string().lines().last().unwrap_or_default().to_owned();
            LineFilterError { pattern: pattern.clone(), reason }
        }),
    });
    Ok((predicate.negated, Hir::alternation(needles.collect::<Result<_, _>>()?)))
}

fn shown(predicates: &[Predicate]) -> String {
    let patterns =
        predicates.iter().flat_map(|predicate| &predicate.any_of).filter_map(|needle| match needle {
            Needle::Regex(pattern) => Some(pattern.as_str()),
            Needle::Literal(_) => None,
        });
    patterns.collect::<Vec<_>>().join("`, `")
}

#[cfg(test)]
mod tests;
