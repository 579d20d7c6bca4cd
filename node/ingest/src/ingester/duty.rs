//! The ingester's role for a stream. In a cluster several replicas hold the same entries, and only the
//! primary flushes them.

use std::fmt;

use grapevine_storage::index::{Day, PackId};
use grapevine_storage::stream::StreamId;

/// Decides which streams an ingester flushes, and is notified of the resulting packs.
pub trait Duty: Send + Sync + fmt::Debug {
    /// Whether this node currently compresses and flushes the stream. If two nodes do, entries are stored twice and
    /// deduplicated on read. If none does, they stay in memory and in the WAL.
    fn packs(&self, stream: StreamId) -> bool;

    /// Identifies the nodes that store the stream. Only streams with the same value are written to one pack.
    fn replica_set(&self, _: StreamId) -> u64 {
        0
    }

    /// Whether pushes have IDs, which replicas need to compare what they hold.
    fn names_pushes(&self) -> bool;

    /// Called when a pack is durable on this node and indexed.
    fn on_packed(&self, day: Day, pack: PackId);

    /// Called when a pack has been uploaded to the chunk store.
    fn on_shipped(&self, day: Day, pack: PackId);
}

/// The role of a single node, which flushes every stream and announces nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

impl Duty for Alone {
    fn packs(&self, _: StreamId) -> bool {
        true
    }

    fn names_pushes(&self) -> bool {
        false
    }

    fn on_packed(&self, _: Day, _: PackId) {}

    fn on_shipped(&self, _: Day, _: PackId) {}
}
