//! The order of a stream's lines, and ranges in that order.

use bincode::{Decode, Encode};
use grapevine_storage::entry::EntryRef;

/// Identifies a line in its stream: the timestamp, followed by 64 bits of the entry's hash. The hash allows dividing any
/// number of lines with one timestamp, in the same way in every store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Key(u128);

/// The token of a stream at its site, and a key in that stream.
pub type Position = (u64, Key);

/// An inclusive range of one stream's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Window {
    pub stream: u64,
    pub first: Key,
    pub last: Key,
}

impl Key {
    pub const MIN: Key = Key(0);
    pub const MAX: Key = Key(u128::MAX);

    pub(crate) fn of(line: &EntryRef<'_>) -> Key {
        Key::new(line.timestamp, line.hash().0 as u64)
    }

    fn new(timestamp: i64, hash: u64) -> Key {
        Key(u128::from((timestamp ^ i64::MIN) as u64) << 64 | u128::from(hash))
    }

    /// The lowest key with this timestamp.
    pub(crate) fn first_at(timestamp: i64) -> Key {
        Key::new(timestamp, 0)
    }

    /// The highest key with this timestamp.
    pub fn last_at(timestamp: i64) -> Key {
        Key::new(timestamp, u64::MAX)
    }

    pub fn timestamp(self) -> i64 {
        (self.0 >> 64) as i64 ^ i64::MIN
    }

    pub fn entry_hash(self) -> u64 {
        self.0 as u64
    }

    pub fn successor(self) -> Key {
        Key(self.0.saturating_add(1))
    }
}

impl Window {
    /// All lines of a stream.
    pub fn whole(stream: u64) -> Window {
        Window { stream, first: Key::MIN, last: Key::MAX }
    }

    pub fn start(&self) -> Position {
        (self.stream, self.first)
    }

    pub fn end(&self) -> Position {
        (self.stream, self.last)
    }

    /// Divides the window into at most `parts` windows of about equal width.
    pub fn split(self, parts: usize) -> impl Iterator<Item = Window> {
        let extent = self.last.0.saturating_sub(self.first.0) / parts.max(1) as u128;
        let part = move |first: Key| Window {
            first,
            last: Key(first.0.saturating_add(extent)).min(self.last),
            ..self
        };
        std::iter::successors(Some(part(self.first)), move |previous| {
            (previous.last < self.last).then(|| part(previous.last.successor()))
        })
    }

    /// The first of these ascending, disjoint windows that overlaps this one.
    pub(super) fn first_overlap(&self, windows: &[Window]) -> Option<Window> {
        let next = windows.get(windows.partition_point(|window| window.end() < self.start()))?;
        (next.start() <= self.end()).then_some(*next)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{Key, Window};

    proptest! {
        #[test]
        fn keys_are_ordered_by_timestamp_and_then_by_hash(a in any::<(i64, u64)>(), b in any::<(i64, u64)>()) {
            let key = Key::new(a.0, a.1);
            assert_eq!((key.timestamp(), key.entry_hash()), a);
            assert_eq!(key.cmp(&Key::new(b.0, b.1)), a.cmp(&b));
        }

        #[test]
        fn the_parts_of_a_window_cover_it_exactly(first in any::<u128>(), shift in 0..128_u32, parts in 1..20_usize) {
            let window = Window { stream: 7, first: Key(first), last: Key(first.saturating_add(u128::MAX >> shift)) };
            let split: Vec<Window> = window.split(parts).collect();
            assert!((parts.min(2)..=parts).contains(&split.len()));
            assert_eq!((split[0].start(), split[split.len() - 1].end()), (window.start(), window.end()));
            assert!(split.windows(2).all(|pair| pair[0].last.successor() == pair[1].first));
        }
    }
}
