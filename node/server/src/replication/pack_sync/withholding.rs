//! Decides which packs a node withholds from another node's pack list while packs are being split. It does no I/O.
//!
//! Without this, a joining node would fetch every pack that has one of its streams, and replicas would send each other
//! the parts that each can cut from its own copy.
//!
//! | The caller does not know the pack, and | Result |
//! | --- | --- |
//! | is about to split the pack from which it was cut | withheld; nothing is missing |
//! | the pack has one replica set | sent |
//! | has split or released it, and still stores the ranges of its streams | withheld; nothing is missing |
//! | serves none of its streams yet, and this node is about to split it | withheld; those ranges stay unsynced |
//! | otherwise | sent |
//!
//! A node therefore never waits for lines of a range for which it serves queries.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_storage::index::{PackId, TokenRanges, holds};
use grapevine_storage::stream::StreamId;

use crate::replication::message::PackListItem;

/// What the caller of `PACK_LIST` sends after its `PackListRequest`.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct Caller {
    pub(crate) replication_factor: u8,
    /// Its ranges for which it does not serve queries yet.
    pub(crate) unsynced: TokenRanges,
    /// Those among them that it did not store before its last start either.
    pub(crate) new: TokenRanges,
    /// The packs that it is about to split.
    pub(crate) splitting: Vec<u128>,
    /// The packs that it has split or released, sorted. They are sent only on request.
    pub(crate) moved: Option<Vec<u128>>,
}

/// One item of the response.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Listed {
    Item(PackListItem),
    /// Packs were withheld, so the caller must ask again later.
    Withheld(Missing),
    /// The list depends on [`Caller::moved`].
    NeedsMoved,
    /// The pack of the next item was cut from another one.
    Origin {
        source: u128,
        part: u128,
    },
}

/// The caller's ranges in which withheld packs may have lines that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum Missing {
    Nothing,
    NewRanges,
    UnsyncedRanges,
}

impl Caller {
    /// The parts that were cut, directly or not, from packs that the caller is about to split.
    pub(crate) fn own_parts(&self, moved: &BTreeMap<PackId, Vec<PackId>>) -> BTreeSet<PackId> {
        let (mut parts, mut next): (_, Vec<PackId>) =
            (BTreeSet::new(), self.splitting.iter().copied().map(PackId).collect());
        while let Some(id) = next.pop() {
            next.extend(moved.get(&id).into_iter().flatten().filter(|part| parts.insert(**part)));
        }
        parts
    }

    /// Whether to withhold a mixed pack with these streams of the caller, and what the caller then lacks.
    pub(crate) fn withholds_mixed(
        &self,
        id: PackId,
        streams: &[StreamId],
        will_split: bool,
    ) -> Option<Missing> {
        let within =
            |ranges: &TokenRanges| streams.iter().filter(|stream| holds(ranges, stream.token())).count();
        let had_it = self.moved.as_ref().is_some_and(|moved| moved.binary_search(&id.0).is_ok());
        match within(&self.new) {
            0 if had_it => Some(Missing::Nothing),
            new if will_split && (had_it || new == streams.len()) => Some(Missing::NewRanges),
            _ if will_split && within(&self.unsynced) == streams.len() => Some(Missing::UnsyncedRanges),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Caller, Missing, PackId, StreamId};

    #[test]
    fn a_mixed_pack_is_withheld_only_if_the_caller_has_or_does_not_serve_its_lines() {
        let caller =
            Caller { unsynced: vec![(2, 3)], new: vec![(3, 3)], moved: Some(vec![7]), ..Caller::default() };
        let [served, stored, new] = [1, 2, 3].map(|token| StreamId(token << 64));
        for (pack, streams, will_split, expected) in [
            (1, &[new][..], true, Some(Missing::NewRanges)),
            (1, &[stored, new], true, Some(Missing::UnsyncedRanges)),
            (1, &[served, new], true, None),
            (1, &[new], false, None),
            (7, &[served, stored], false, Some(Missing::Nothing)),
            (7, &[served, new], true, Some(Missing::NewRanges)),
            (7, &[served, new], false, None),
        ] {
            assert_eq!(
                caller.withholds_mixed(PackId(pack), streams, will_split),
                expected,
                "{pack} {streams:?}"
            );
        }
    }

    #[test]
    fn parts_of_parts_count_as_the_callers_own() {
        let moved = [(1, [2, 3]), (3, [4, 5]), (6, [7, 8])]
            .map(|(id, parts)| (PackId(id), parts.map(PackId).to_vec()));
        let parts = Caller { splitting: vec![1], ..Caller::default() }.own_parts(&moved.into());
        assert_eq!(parts, [2, 3, 4, 5].map(PackId).into());
    }
}
