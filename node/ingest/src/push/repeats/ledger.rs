//! Divides the nanoseconds after a coarse timestamp among the requests that use it. It does no I/O.

use std::collections::HashMap;

use bincode::{Decode, Encode};

/// The number of slots and claims in each of two generations, which take 3 MB each. With fewer, they are forgotten sooner.
const GENERATION_MAX: usize = 110_000;

/// A request for consecutive nanoseconds after a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    /// A hash of the stream and the timestamp.
    pub(super) slot: u64,
    /// The same claimant gets the same offset again.
    pub(super) claimant: u64,
    pub(super) timestamp: i64,
    pub(super) width: u32,
    /// Whether other requests probably have equal entries.
    pub(super) is_repetitive: bool,
}

impl Claim {
    /// Makes any ledger treat the claim as forgotten unless it knows its slot, because another one may have granted it.
    pub fn distrust_until(&mut self, time: i64) {
        if self.timestamp <= time && self.timestamp % 1_000_000 == 0 {
            self.timestamp = 0;
        }
    }

    /// An offset that other claimants are unlikely to have, for when their claims are unknown.
    pub fn scattered_offset(&self) -> u32 {
        let room: u64 = if self.timestamp % 1_000_000 == 0 { 1_000_000 } else { 1000 };
        (room / 10 + self.claimant % (room * 8 / 10)) as u32
    }
}

#[derive(Clone, Copy, Debug)]
struct Record {
    claimant: u64,
    offset: u32,
    /// The first offset that no claimant has.
    free: u32,
}

/// The recent claims.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The first claim of each slot under the slot, and later ones under a mix of both. Nothing iterates over the maps.
    generations: [HashMap<u64, Record>; 2],
    /// The latest timestamp in each generation.
    latest: [i64; 2],
    /// Claims up to this timestamp may have been forgotten.
    pub forgotten_until: i64,
}

impl Ledger {
    /// Returns the offset of a claim from its timestamp. The first claimant of a slot normally gets 0.
    pub fn claim(&mut self, claim: &Claim) -> u32 {
        let own_key = claim.slot ^ claim.claimant;
        let find = |key: u64| self.generations.iter().find_map(|records| records.get(&key)).copied();
        let first = find(claim.slot);
        if let Some(own) =
            first.and_then(|first| if first.claimant == claim.claimant { Some(first) } else { find(own_key) })
        {
            return own.offset;
        }
        let offset = match first {
            Some(first) => first.free,
            None if claim.is_repetitive && claim.timestamp <= self.forgotten_until => {
                claim.scattered_offset()
            }
            None => 0,
        };
        if self.generations[0].len() >= GENERATION_MAX {
            self.forgotten_until = self.forgotten_until.max(self.latest[1]);
            self.generations.reverse();
            self.generations[0].clear();
            self.latest = [0, self.latest[0]];
        }
        let own = Record { claimant: claim.claimant, offset, free: offset.saturating_add(claim.width) };
        self.generations[0].insert(claim.slot, Record { free: own.free, ..first.unwrap_or(own) });
        self.generations[0].extend(first.map(|_| (own_key, own)));
        self.latest[0] = self.latest[0].max(claim.timestamp);
        offset
    }
}

#[cfg(test)]
mod tests {
    use super::{Claim, GENERATION_MAX, Ledger};

    #[test]
    fn claimants_get_adjacent_offsets_and_a_forgotten_slot_is_not_reused() {
        let claim = |slot, claimant| Claim {
            slot,
            claimant,
            timestamp: 1_000_000_000,
            width: 10,
            is_repetitive: true,
        };
        let mut ledger = Ledger::default();
        assert_eq!([1, 2, 1, 3, 2].map(|claimant| ledger.claim(&claim(64, claimant))), [0, 10, 0, 20, 10]);
        (0..2 * GENERATION_MAX as u64).for_each(|slot| _ = ledger.claim(&claim(1000 + slot, 1)));
        assert!(ledger.claim(&claim(64, 4)) >= 30);
        assert!(ledger.generations.iter().all(|records| records.len() <= GENERATION_MAX + 1));
    }
}
