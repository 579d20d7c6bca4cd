//! The stamps by which a node recognizes its own markers.
//!
//! A copy of a data directory has the ID of the original, and two clusters can have the same key. So a name in a marker
//! proves nothing. The writer adds a stamp, which it records beforehand, and only those who know the stamp own the store.
//! The nodes of a cluster tell each other their stamps. A single node writes a new stamp from time to time, so that a copy
//! finds one that it has never drawn.

use serde::{Deserialize, Serialize};

/// How many series are remembered. A store keeps its owner while it is absent for fewer starts than this.
const SERIES_MAX: usize = 1_000;
/// How many of the latest series a cluster node publishes.
const PUBLISHED_MAX: usize = 16;
/// The low bits of a stamp count the stamps of its series. The other bits identify the series.
const COUNT_BITS: u32 = 24;

/// The last stamp of each series, oldest first. Each process draws a series of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Stamps(Vec<u64>);

impl Stamps {
    pub(super) fn contains(&self, stamp: u64) -> bool {
        self.last_of(stamp).is_some_and(|last| stamp <= last)
    }

    pub(super) fn insert(&mut self, stamp: u64) {
        if self.contains(stamp) {
            return;
        }

        self.0.retain(|known| known >> COUNT_BITS != stamp >> COUNT_BITS);
        self.0.push(stamp);
        self.0.drain(..self.0.len().saturating_sub(SERIES_MAX));
    }

    /// The next stamp of the series that a random number identifies.
    pub(super) fn next(&self, series: u64) -> u64 {
        self.last_of(series).map_or(series >> COUNT_BITS << COUNT_BITS, |last| last.wrapping_add(1))
    }

    /// The latest stamps, as [`published`] writes them.
    pub(super) fn latest(&self) -> impl Iterator<Item = String> {
        self.0.iter().rev().take(PUBLISHED_MAX).copied().map(published)
    }

    fn last_of(&self, series: u64) -> Option<u64> {
        self.0.iter().copied().find(|known| known >> COUNT_BITS == series >> COUNT_BITS)
    }
}

/// How a node tells the others of a stamp, among the names of its marked stores. No such name starts with `@`.
pub(super) fn published(stamp: u64) -> String {
    format!("@{:x}", stamp >> COUNT_BITS)
}

pub(super) fn is_published(name: &str) -> bool {
    name.starts_with('@')
}

#[cfg(test)]
mod tests {
    use super::{SERIES_MAX, Stamps};

    fn draw(stamps: &mut Stamps, series: u64) -> u64 {
        let stamp = stamps.next(series << 32);
        stamps.insert(stamp);
        stamp
    }

    #[test]
    fn a_copy_knows_only_the_stamps_from_before_it_was_made() {
        let mut original = Stamps::default();
        let earlier = [1, 1, 2].map(|series| draw(&mut original, series));
        let mut copy = original.clone();

        let later = [2, 3].map(|series| draw(&mut original, series));
        let of_copy = [4, 4, 4].map(|series| draw(&mut copy, series));

        assert!(earlier.iter().all(|stamp| original.contains(*stamp) && copy.contains(*stamp)));
        assert!(later.iter().all(|stamp| original.contains(*stamp) && !copy.contains(*stamp)));
        assert!(of_copy.iter().all(|stamp| !original.contains(*stamp)));
    }

    #[test]
    fn only_the_oldest_series_are_forgotten() {
        let mut stamps = Stamps::default();
        let drawn: Vec<u64> = (0..=SERIES_MAX as u64).map(|series| draw(&mut stamps, series)).collect();

        assert_eq!(drawn.iter().filter(|stamp| !stamps.contains(**stamp)).collect::<Vec<_>>(), [&drawn[0]]);
    }
}
