//! Decides which node compacts, rewrites and deletes a pack. Several nodes of a cluster index the same pack,
//! but only one of them maintains it.

use std::collections::BTreeSet;
use std::fmt;

use grapevine_storage::index::{Day, PackId, TokenRanges};
use grapevine_storage::stream::StreamId;

/// What this node may do with a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackRole {
    /// Whether this node compacts and rewrites the pack.
    pub(crate) is_primary: bool,
    /// Only packs of the same group are compacted together. A pack without one is not compacted.
    pub(crate) group: Option<u64>,
}

/// Decides which packs the compactor maintains, and is notified of changes to them.
pub trait Ownership: Send + Sync + fmt::Debug {
    /// Whether this node is currently the pack's primary, which compacts and rewrites it.
    fn tends(&self, object_key: &str) -> bool;

    /// The preferred name for callers of [`Self::tends`].
    fn maintains(&self, object_key: &str) -> bool {
        self.tends(object_key)
    }

    /// Like [`Self::tends`], for a caller that knows the pack's indexed streams.
    fn role(&self, object_key: &str, _: &[StreamId]) -> PackRole {
        PackRole { is_primary: self.tends(object_key), group: Some(0) }
    }

    /// Whether this node is in a cluster and has a chunk store to itself, so that no other node maintains its files.
    fn has_own_store(&self) -> bool {
        false
    }

    /// Whether this node is the stream's primary, which compacts duplicate packs of the stream, whichever node wrote
    /// them.
    fn packs(&self, stream: StreamId) -> bool;

    /// Whether this node deletes the pack's object. It does if the chunk store is its own, or if the store is shared
    /// and it is the pack's primary.
    fn deletes(&self, object_key: &str) -> bool;

    /// Whether this node's index has every stream of its packs, so that an absent stream has expired. Otherwise
    /// absent streams belong to other nodes, and are preserved.
    fn sees_all(&self) -> bool;

    /// Whether this node knows which streams it owns. That requires a place in the ring and knowledge of the other
    /// nodes.
    fn is_settled(&self) -> bool;

    /// Whether this node has synced the pack changes that happened while it was down. Until then, a pack that is no
    /// longer stored may have been replaced.
    fn is_informed(&self) -> bool;

    /// The token ranges that the index must cover, or `None` for all.
    fn reach(&self) -> Option<TokenRanges>;

    /// A number that changes whenever [`Self::tends`] or [`Self::packs`] may change. With `None`, workers look at every day
    /// in every round.
    fn version(&self) -> Option<u64> {
        None
    }

    /// Identifies the packs that one node compacts together while all nodes are up.
    fn steady_group(&self, _object_key: &str, _: &[StreamId]) -> Option<u64> {
        Some(0)
    }

    /// A number that changes whenever [`Self::steady_group`] may change.
    fn steady_version(&self) -> Option<u64> {
        self.version()
    }

    /// Whether another node has seen a marker in the store with this name, or `None` while that is unknown.
    fn is_marked_for_others(&self, _store: &str) -> Option<bool> {
        Some(false)
    }

    /// Whether a node is unreachable or forgotten, so that it may change a shared store without announcing it.
    fn has_absent_nodes(&self) -> bool {
        false
    }

    /// Called when a pack has replaced other packs.
    fn on_replaced(&self, day: Day, by: PackId);

    /// Whether this node has written a pack, and has not tried to announce it yet.
    fn is_unannounced(&self, _: Day, _: PackId) -> bool {
        false
    }

    /// Called when a delete request has left nothing of a pack.
    fn on_deleted(&self, _: Day, _: PackId) {}

    /// Called when this node is waiting for another to announce or change packs of this day, for example to replace
    /// one.
    fn on_awaited(&self, day: Day);

    /// Called when packs are missing from the chunk store. Other nodes may have copies.
    fn on_missing(&self, object_keys: BTreeSet<String>);
}

/// The ownership of a single node, which maintains every pack.
#[derive(Clone, Copy, Debug, Default)]
pub struct Everything;

impl Ownership for Everything {
    fn tends(&self, _: &str) -> bool {
        true
    }

    fn packs(&self, _: StreamId) -> bool {
        true
    }

    fn deletes(&self, _: &str) -> bool {
        true
    }

    fn sees_all(&self) -> bool {
        true
    }

    fn is_settled(&self) -> bool {
        true
    }

    fn is_informed(&self) -> bool {
        true
    }

    fn reach(&self) -> Option<TokenRanges> {
        None
    }

    fn version(&self) -> Option<u64> {
        Some(0)
    }

    fn on_replaced(&self, _: Day, _: PackId) {}

    fn on_awaited(&self, _: Day) {}

    fn on_missing(&self, _: BTreeSet<String>) {}
}
