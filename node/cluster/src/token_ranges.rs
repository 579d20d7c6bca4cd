//! A set of token ranges, such as the shard of the ring that one node reads for a query.
//!
//! Each stream belongs to exactly one shard of a query, so the results of shards need no deduplication: lines
//! are merged and numbers are summed.

use std::sync::Arc;

use grapevine_gossip::ring::{Token, TokenRange};
use grapevine_storage::index::{difference, holds, intersection};
use grapevine_storage::stream::StreamId;

/// A set of tokens. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRangeSet {
    /// Sorted, disjoint ranges that do not wrap around the ring, or `None` for all tokens.
    arcs: Option<Arc<[(u64, u64)]>>,
}

impl TokenRangeSet {
    /// The set of all tokens, which a standalone node reads.
    pub fn all() -> Self {
        TokenRangeSet { arcs: None }
    }

    /// The tokens of these ranges, which may overlap and come in any order.
    pub fn of(ranges: impl IntoIterator<Item = TokenRange>) -> Self {
        let mut arcs: Vec<(u64, u64)> = Vec::new();
        for TokenRange { first: Token(first), last: Token(last) } in ranges {
            if first <= last {
                arcs.push((first, last));
            } else {
                arcs.extend([(first, u64::MAX), (0, last)]);
            }
        }
        arcs.sort_unstable();
        let mut joined: Vec<(u64, u64)> = Vec::with_capacity(arcs.len());
        for (first, last) in arcs {
            match joined.last_mut() {
                Some(before) if first <= before.1.saturating_add(1) => before.1 = before.1.max(last),
                _ => joined.push((first, last)),
            }
        }
        let all = joined == [(0, u64::MAX)];
        TokenRangeSet { arcs: (!all).then(|| joined.into()) }
    }

    /// Whether the set contains every token.
    pub fn is_all(&self) -> bool {
        self.arcs.is_none()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.arcs.as_ref().is_some_and(|arcs| arcs.is_empty())
    }

    /// Whether the set contains a stream's token.
    pub fn holds(&self, stream: StreamId) -> bool {
        self.holds_token(stream.token())
    }

    /// Whether the set contains a token.
    pub fn holds_token(&self, token: u64) -> bool {
        self.arcs.as_ref().is_none_or(|arcs| holds(arcs, token))
    }

    /// The ranges, in ascending order.
    pub fn ranges(&self) -> Vec<TokenRange> {
        let range = |(first, last): &(u64, u64)| TokenRange { first: Token(*first), last: Token(*last) };
        self.arcs.as_ref().map_or(vec![TokenRange::ALL], |arcs| arcs.iter().map(range).collect())
    }

    /// The ranges as pairs of the first and the last token.
    pub fn arcs(&self) -> Vec<(u64, u64)> {
        self.arcs.as_ref().map_or_else(|| vec![(0, u64::MAX)], |arcs| arcs.to_vec())
    }

    /// Whether this set is a superset of `other`.
    pub fn covers(&self, other: &TokenRangeSet) -> bool {
        let other = other.arcs();
        intersection(&self.arcs(), &other) == other
    }

    /// The intersection of the two sets.
    pub fn and(&self, other: &TokenRangeSet) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&intersection(&self.arcs(), &other.arcs()))
    }

    /// The tokens of this set that are not in `other`.
    pub fn without(&self, other: &TokenRangeSet) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&difference(&self.arcs(), &other.arcs()))
    }

    /// Creates a set from ranges that do not wrap around the ring.
    pub fn of_arcs(arcs: &[(u64, u64)]) -> Self {
        TokenRangeSet::of(
            arcs.iter().map(|(first, last)| TokenRange { first: Token(*first), last: Token(*last) }),
        )
    }

    /// The fraction of the ring that the set covers, from 0 to 1.
    pub fn fraction(&self) -> f64 {
        self.ranges().iter().map(TokenRange::fraction).sum()
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::ring::{Token, TokenRange};
    use grapevine_storage::stream::StreamId;
    use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

    use super::TokenRangeSet;

    fn range(first: u64, last: u64) -> TokenRange {
        TokenRange { first: Token(first), last: Token(last) }
    }

    #[test]
    fn ranges_are_merged_and_wrapping_ranges_are_split() {
        let ranges = |of: &[TokenRange]| TokenRangeSet::of(of.iter().copied()).ranges();
        assert_eq!(ranges(&[range(11, 20), range(5, 10)]), [range(5, 20)]);
        assert_eq!(ranges(&[range(9, 3)]), [range(0, 3), range(9, u64::MAX)]);
        assert!(TokenRangeSet::of([range(9, 8)]).is_all());
        assert!(TokenRangeSet::of([range(0, 7), range(8, u64::MAX)]).is_all());
        assert!(TokenRangeSet::of([]).is_empty() && !TokenRangeSet::all().is_empty());
    }

    #[test]
    fn a_stream_belongs_to_the_range_of_its_token() {
        let share = TokenRangeSet::of([range(5, 5)]);
        let stream = |token: u64| StreamId(u128::from(token) << 64 | 7);
        assert!(share.holds(stream(5)) && !share.holds(stream(4)) && !share.holds(stream(6)));
    }

    proptest! {
        #[test]
        fn a_set_contains_exactly_the_tokens_of_its_ranges(
            ranges in prop::collection::vec((any::<u8>(), any::<u8>()), 0..8), token in any::<u8>(),
        ) {
            let wide = |n: u8| u64::from(n) << 56;
            let ranges: Vec<TokenRange> = ranges.iter().map(|(a, b)| range(wide(*a), wide(*b))).collect();
            let share = TokenRangeSet::of(ranges.iter().copied());
            let token = wide(token);
            prop_assert_eq!(share.holds_token(token), ranges.iter().any(|r| r.contains(Token(token))));
            prop_assert_eq!(&TokenRangeSet::of(share.ranges()), &share);
            prop_assert!(share.fraction() <= 1.0);
        }
    }
}
