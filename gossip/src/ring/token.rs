//! Tokens and token ranges: the circle of 2^64 points onto which streams and nodes are mapped.
//!
//! All arithmetic that wraps around the end of the circle is in this file.

use std::fmt;

/// A point on the ring. A stream's token is the top 64 bits of its 128-bit ID. A node's tokens are chosen by
/// [`placement`](super::placement).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Token(pub u64);

impl Token {
    /// The next point clockwise; the last point is followed by the first.
    pub fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// The previous point, anticlockwise.
    pub fn previous(self) -> Self {
        Self(self.0.wrapping_sub(1))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An inclusive, clockwise range of tokens. It is never empty. If `last` is just before `first`, it is the whole ring.
/// If `last < first`, it wraps around.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenRange {
    /// The first token of the range.
    pub first: Token,
    /// The last token of the range.
    pub last: Token,
}

impl TokenRange {
    /// The whole ring.
    pub const ALL: Self = Self { first: Token(0), last: Token(u64::MAX) };

    /// The range after `before`, up to and including `last`. It is the whole ring if they are equal.
    pub fn after(before: Token, last: Token) -> Self {
        Self { first: before.next(), last }
    }

    /// Whether the range contains `token`.
    pub fn contains(&self, token: Token) -> bool {
        token.0.wrapping_sub(self.first.0) <= self.last.0.wrapping_sub(self.first.0)
    }

    /// Whether the range contains all of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        let is_whole = self.size() == 1 << 64;
        is_whole || u128::from(other.first.0.wrapping_sub(self.first.0)) + other.size() <= self.size()
    }

    /// The number of tokens in the range, from 1 to 2^64.
    pub fn size(&self) -> u128 {
        u128::from(self.last.0.wrapping_sub(self.first.0)) + 1
    }

    /// The range's fraction of the ring, more than 0 and at most 1.
    pub fn fraction(&self) -> f64 {
        self.size() as f64 / CIRCLE
    }
}

/// The number of points on the ring.
const CIRCLE: f64 = 18_446_744_073_709_551_616.0;

/// Converts a distance to a fraction of the ring. A distance of 0 means the whole ring.
pub(super) fn fraction(distance: u64) -> f64 {
    if distance == 0 { 1.0 } else { distance as f64 / CIRCLE }
}

impl fmt::Debug for TokenRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}

impl fmt::Display for TokenRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::{Token, TokenRange};

    fn check(first: u64, last: u64, size: u128, inside: &[u64], outside: &[u64]) {
        let range = TokenRange { first: Token(first), last: Token(last) };
        assert_eq!(range.size(), size, "{range}");
        for token in inside {
            assert!(range.contains(Token(*token)), "{range} should hold {token:x}");
        }
        for token in outside {
            assert!(!range.contains(Token(*token)), "{range} should not hold {token:x}");
        }
    }

    #[test]
    fn ranges_hold_both_ends_and_wrap() {
        check(10, 20, 11, &[10, 15, 20], &[9, 21, 0, u64::MAX]);
        check(u64::MAX, 0, 2, &[u64::MAX, 0], &[1, u64::MAX - 1]);
        check(7, 7, 1, &[7], &[6, 8]);
        check(0, u64::MAX, 1 << 64, &[0, 1, u64::MAX], &[]);
        check(6, 5, 1 << 64, &[0, 5, 6, u64::MAX], &[]);
    }

    #[test]
    fn an_arc_covers_what_lies_on_it_whole() {
        let range = |first, last| TokenRange { first: Token(first), last: Token(last) };
        for (arc, other, expected) in [
            (range(10, 20), range(10, 20), true),
            (range(10, 20), range(12, 15), true),
            (range(10, 20), range(12, 21), false),
            (range(10, 20), range(9, 12), false),
            (range(20, 5), range(u64::MAX, 3), true),
            (range(20, 5), range(3, 20), false),
            (TokenRange::ALL, range(7, 6), true),
            (range(0, 5), TokenRange::ALL, false),
        ] {
            assert_eq!(arc.covers(&other), expected, "{arc} {other}");
        }
    }

    #[test]
    fn the_arc_after_a_token_up_to_itself_is_the_whole_circle() {
        let range = TokenRange::after(Token(5), Token(5));
        assert_eq!(range.size(), TokenRange::ALL.size());
        assert!((range.fraction() - 1.0).abs() < f64::EPSILON);
    }
}
