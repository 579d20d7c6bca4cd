//! Determines which packs this node maintains: those whose first stream has this node as its primary. Any
//! node can derive this from the pack's name. Where each replica set has its own packs, one replica maintains all
//! packs of a set and day instead, so that it can compact them into one.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_gossip::ring::NodeId;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, PackId, TokenRanges};
use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::current_placement::Placements;
use super::pack_sync::pending::Pending;
use super::placement::Placement;
use crate::packs::ownership::{Ownership, PackRole};
use crate::packs::storage::fingerprint;

/// Pack ownership in a cluster.
#[derive(Debug)]
pub(crate) struct PackOwners {
    /// The stream placement.
    pub placement: Arc<Placements>,
    /// The pending pack announcements.
    pub announcing: Arc<Pending>,
    /// Whether all nodes share one chunk store.
    pub shared_store: bool,
}

/// The token at which a pack's streams begin.
pub(super) fn first_stream(object_key: &str) -> Option<StreamId> {
    let (first, _) = PackName::parse(object_key)?.ends?;
    Some(StreamId(u128::from(first) << 112))
}

/// The node that maintains a pack. It may be a replica of none of the pack's streams, because the name gives
/// only the approximate token of the first one. It therefore receives the pack's announcement as the replicas
/// do.
pub(crate) fn pack_primary<'a>(placement: &'a Placement, object_key: &str) -> Option<&'a NodeId> {
    placement.primary(first_stream(object_key)?)
}

/// The group of a pack whose first replica is down or joining. Compacting such packs with those of the node that stands in would
/// rewrite every finished day during a reboot.
fn inherited_group(placement: &Placement, object_key: &str) -> Option<u64> {
    let stream = first_stream(object_key)?;
    let first = placement.owners(stream).next()?;
    let is_inherited = placement.primary(stream) != Some(first) && !injected::is("compacts-inherited-packs");

    is_inherited.then(|| fingerprint(first.as_str()))
}

/// This node's role for a pack in a cluster that divides packs by replica set.
fn role_in_replica_set(placement: &Placement, object_key: &str, streams: &[StreamId]) -> PackRole {
    let Some(stream) = streams.first().filter(|_| !placement.is_mixed(streams)) else {
        // The pack is about to be split or to expire. No particular node is sure to have it, so each maintains its copy.
        return PackRole { is_primary: true, group: None };
    };
    let (set, day) =
        (placement.replica_set(*stream), PackName::parse(object_key).map_or(0, |name| name.day.0));
    let able =
        placement.owners(*stream).filter(|owner| placement.is_live(owner) && placement.is_active(owner));
    let primary = able.max_by_key(|owner| xxh3_64_with_seed(owner.as_str().as_bytes(), set ^ day as u64));
    // During a join, the previous replicas of all sources would have to fetch the result.
    let is_stable = placement.owners(*stream).all(|owner| placement.is_active(owner));
    PackRole { is_primary: primary == Some(placement.me()), group: is_stable.then_some(set) }
}

impl Ownership for PackOwners {
    fn role(&self, object_key: &str, streams: &[StreamId]) -> PackRole {
        let placement = self.placement.now();
        let role = match self.is_settled() && self.placement.divides_packs(&placement) {
            true => role_in_replica_set(&placement, object_key, streams),
            false => PackRole {
                is_primary: self.tends(object_key),
                group: Some(inherited_group(&placement, object_key).unwrap_or(0)),
            },
        };

        // Every replica stores a compacted pack beside its sources for a while.
        let members = self.placement.members();
        let day = PackName::parse(object_key).map(|name| name.day.0);
        let mut replicas = streams.iter().take(1).flat_map(|stream| placement.owners(*stream));
        let must_wait = self.placement.awaits_nodes()
            || streams.iter().any(|stream| placement.unserved().holds(*stream))
            || (!self.shared_store && replicas.any(|node| members.needs_room(node, day)));
        PackRole { group: role.group.filter(|_| !must_wait), ..role }
    }

    fn has_own_store(&self) -> bool {
        !self.shared_store
    }

    fn tends(&self, object_key: &str) -> bool {
        let placement = self.placement.now();
        self.is_settled() && pack_primary(&placement, object_key) == Some(placement.me())
    }

    fn packs(&self, stream: StreamId) -> bool {
        let placement = self.placement.now();

        // Only the replicas know which packs have been replaced.
        self.is_settled() && placement.is_primary(stream) && !placement.unserved().holds(stream)
    }

    fn deletes(&self, object_key: &str) -> bool {
        !self.shared_store || self.tends(object_key)
    }

    /// Never: the current size of the cluster says nothing about its size when a pack was indexed. A node
    /// that has just started has seen few others, and would consider packs of their streams empty.
    fn sees_all(&self) -> bool {
        injected::is("assumes-full-index")
            || injected::is("assumes-full-index-at-start") && self.placement.now().ring().members().len() <= 1
    }

    /// The other nodes must have been seen, too. Alone in its ring, a node would consider every pack its own.
    fn is_settled(&self) -> bool {
        let placement = self.placement.now();
        let is_placed = placement.ring().member(placement.me()).is_some_and(|me| !me.tokens.is_empty());
        is_placed && self.placement.knows_others()
    }

    fn is_informed(&self) -> bool {
        self.is_settled() && (self.placement.is_up_to_date() || injected::is("reports-missing-packs-early"))
    }

    fn reach(&self) -> Option<TokenRanges> {
        Some(self.placement.now().kept().arcs())
    }

    fn version(&self) -> Option<u64> {
        let placement = self.placement.now();
        let members = placement.ring().members().iter();
        let records = self.placement.members();
        let states = members.map(|member| {
            (
                placement.is_live(&member.id),
                placement.is_active(&member.id),
                records.needs_room(&member.id, None),
                records.records.get(&member.id).map(|record| &record.waiting.days),
            )
        });
        Some(fingerprint((
            self.is_settled(),
            self.placement.divides_packs(&placement),
            placement.identity(),
            self.shared_store,
            self.placement.awaits_nodes(),
            states.collect::<Vec<_>>(),
        )))
    }

    fn steady_group(&self, object_key: &str, streams: &[StreamId]) -> Option<u64> {
        let placement = self.placement.now();
        if self.placement.divides_packs(&placement) {
            return streams
                .first()
                .filter(|_| !placement.is_mixed(streams))
                .map(|stream| placement.replica_set(*stream));
        }

        let first = placement.owners(first_stream(object_key)?).next()?;
        Some(if injected::is("compacts-inherited-packs") { 0 } else { fingerprint(first.as_str()) })
    }

    fn steady_version(&self) -> Option<u64> {
        let placement = self.placement.now();
        Some(fingerprint((
            placement.ring().hash().0,
            placement.replication_factor(),
            self.placement.divides_packs(&placement),
        )))
    }

    fn is_marked_for_others(&self, store: &str) -> Option<bool> {
        let members = self.placement.members();
        let is_marked = members.records.values().any(|record| record.stores.marked.contains(store));
        (is_marked || (members.is_complete && self.is_settled())).then_some(is_marked)
    }

    fn has_absent_nodes(&self) -> bool {
        let members = self.placement.members();

        !members.unconfirmed.is_empty() || !members.forgotten.is_empty()
    }

    fn on_replaced(&self, day: Day, by: PackId) {
        self.announcing.on_replaced(day, by);
    }

    fn is_unannounced(&self, day: Day, pack: PackId) -> bool {
        self.announcing.is_untried(day, pack)
    }

    fn on_deleted(&self, day: Day, pack: PackId) {
        if !injected::is("hides-deleted-packs") {
            self.announcing.on_deleted(day, pack);
        }
    }

    fn on_awaited(&self, day: Day) {
        self.announcing.ask_about(day);
    }

    fn on_missing(&self, object_keys: BTreeSet<String>) {
        // Another node may have replaced them.
        object_keys
            .iter()
            .filter_map(|key| PackName::parse(key))
            .for_each(|name| self.announcing.ask_about(name.day));

        // With a shared store, one node fetches the pack for all.
        self.announcing.seek(object_keys.into_iter().filter(|key| self.deletes(key)));
    }
}

#[cfg(test)]
mod tests {
    use grapevine_storage::stream::StreamId;

    use super::first_stream;

    #[test]
    fn a_pack_name_gives_the_start_of_its_token_range() {
        let first = |tokens: &str| first_stream(&format!("t/2026-11-26/{tokens}/{:032x}.gz", 77));
        assert_eq!(first("00ff-0a00"), Some(StreamId(0x00ff << 112)));
        assert_eq!(first("xyz-1"), None);
        assert_eq!(first_stream("t/2026-11-26"), None);
    }
}
