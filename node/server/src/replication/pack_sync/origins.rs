//! Remembers from which packs other nodes have cut the parts that this node fetches.
//!
//! A joining node withholds those parts from the replicas that have yet to split their own copy. If it forgets an origin,
//! such a replica only downloads a part that it could have cut itself.

use std::collections::BTreeSet;

use grapevine_gossip::ring::RingHash;
use grapevine_storage::index::{Day, PackId};

/// The number of remembered parts, at about 100 bytes each. It limits how far a replica can lag behind the fastest one.
const PARTS_MAX: usize = 1 << 15;

/// The origins that were reported under one ring.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    ring: Option<RingHash>,
    /// The day, the source and the part.
    parts: BTreeSet<(Day, PackId, PackId)>,
}

impl Origins {
    pub(super) fn insert(&mut self, ring: RingHash, day: Day, source: PackId, part: PackId) {
        if self.ring.replace(ring) != Some(ring) {
            self.parts.clear();
        }
        self.parts.insert((day, source, part));
        if self.parts.len() > PARTS_MAX {
            // Replicas split the newest day first.
            self.parts.pop_last();
        }
    }

    /// The sources and parts of a day.
    pub(super) fn of(&self, day: Day) -> impl Iterator<Item = (PackId, PackId)> {
        let later = self.parts.range((day, PackId(0), PackId(0))..);
        later.take_while(move |(of, ..)| *of == day).map(|(_, source, part)| (*source, *part))
    }
}

#[cfg(test)]
mod tests {
    use super::{Day, Origins, PARTS_MAX, PackId, RingHash};

    #[test]
    fn origins_are_forgotten_at_the_limit_and_under_another_ring() {
        let mut origins = Origins::default();
        let counts = |origins: &Origins| [1, 2].map(|day| origins.of(Day(day)).count());
        for part in 0..PARTS_MAX as u128 {
            origins.insert(RingHash(1), Day(2), PackId(0), PackId(part));
        }
        origins.insert(RingHash(1), Day(1), PackId(1), PackId(2));
        assert_eq!(counts(&origins), [1, PARTS_MAX - 1]);
        origins.insert(RingHash(2), Day(2), PackId(1), PackId(2));
        assert_eq!(counts(&origins), [0, 1]);
    }
}
