//! The rules that keep a node's index, its spool, the chunk store and the other nodes in agreement about packs.
//!
//! This module does no I/O. Its callers are in `replication/pack_sync` and `compactor/catalog`.

pub(crate) mod decision;
pub mod replacements;
pub(crate) mod tombstones;
