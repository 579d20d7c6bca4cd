//! Remembers the packs that contain none of this node's streams, so that they are not read again until its
//! token ranges change.

use std::collections::HashSet;

use grapevine_storage::index::{Day, TokenRanges};

/// Maximum number of packs to remember, at 16 bytes each. At the limit the set is cleared, and the packs are read
/// again.
const PACKS_MAX: usize = 1 << 18;

/// The packs that have no streams in one set of token ranges.
#[derive(Debug, Default)]
pub(crate) struct ForeignPacks {
    ranges: Option<TokenRanges>,
    packs: HashSet<u128>,
    /// The days on which some of the packs may only be foreign because their other streams have expired.
    pub(crate) days_with_expired: HashSet<Day>,
}

impl ForeignPacks {
    /// Whether a pack is known to have no streams in these token ranges.
    pub(crate) fn is_known(&self, ranges: &Option<TokenRanges>, pack: u128) -> bool {
        self.ranges == *ranges && self.packs.contains(&pack)
    }

    /// Records that a pack has no streams in these token ranges.
    pub(crate) fn note(&mut self, ranges: Option<TokenRanges>, pack: u128) {
        if self.ranges != ranges || self.packs.len() >= PACKS_MAX {
            *self = ForeignPacks { ranges, ..ForeignPacks::default() };
        }
        self.packs.insert(pack);
    }
}

#[cfg(test)]
mod tests {
    use super::ForeignPacks;

    #[test]
    fn foreign_packs_are_forgotten_when_the_token_ranges_change() {
        let (few, more) = (Some(vec![(0, 9)]), Some(vec![(0, 99)]));
        let mut foreign = ForeignPacks::default();
        [1, 2].into_iter().for_each(|pack| foreign.note(few.clone(), pack));
        assert!(foreign.is_known(&few, 1) && foreign.is_known(&few, 2) && !foreign.is_known(&few, 3));
        assert!(!foreign.is_known(&more, 1));
        foreign.note(more.clone(), 3);
        assert!(foreign.is_known(&more, 3) && !foreign.is_known(&more, 1) && !foreign.is_known(&few, 1));
    }
}
