//! Remembers the packs that contain none of this node's streams, so that they are not read again until its
//! token ranges change.

use std::collections::HashSet;

use grapevine_storage::index::TokenRanges;

/// Maximum number of packs to remember, at 16 bytes each. At the limit the set is cleared, and the packs are read
/// again.
const PACKS_MAX: usize = 1 << 18;

/// The packs that have no streams in one set of token ranges.
#[derive(Debug, Default)]
pub(crate) struct Foreign {
    reach: Option<TokenRanges>,
    packs: HashSet<u128>,
}

impl Foreign {
    /// Whether a pack is known to have no streams in these token ranges.
    pub(crate) fn is_known(&self, reach: &Option<TokenRanges>, pack: u128) -> bool {
        self.reach == *reach && self.packs.contains(&pack)
    }

    /// Records that a pack has no streams in these token ranges.
    pub(crate) fn note(&mut self, reach: Option<TokenRanges>, pack: u128) {
        if self.reach != reach || self.packs.len() >= PACKS_MAX {
            *self = Foreign { reach, packs: HashSet::new() };
        }
        self.packs.insert(pack);
    }
}

#[cfg(test)]
mod tests {
    use super::Foreign;

    #[test]
    fn what_holds_nothing_of_a_node_may_hold_something_once_it_keeps_other_tokens() {
        let (few, more) = (Some(vec![(0, 9)]), Some(vec![(0, 99)]));
        let mut foreign = Foreign::default();
        [1, 2].into_iter().for_each(|pack| foreign.note(few.clone(), pack));
        assert!(foreign.is_known(&few, 1) && foreign.is_known(&few, 2) && !foreign.is_known(&few, 3));
        assert!(!foreign.is_known(&more, 1));
        foreign.note(more.clone(), 3);
        assert!(foreign.is_known(&more, 3) && !foreign.is_known(&more, 1) && !foreign.is_known(&few, 1));
    }
}
