//! Backups: snapshots of a node's packs and state in a directory or a bucket, and restoring them.
//!
//! ```text
//! packs/<key>                                a pack, under its key in the chunk store, which ends in its hash
//! state/<hash>                               the content of a state file, such as rules.json
//! snapshots/<node>/<number>-<hash>.json      a snapshot's manifest; `.copy` is its second copy
//! cache/<node>                               the node's manifests as differences, which may be deleted
//! pruning/<node>                             the objects that a node is about to delete
//! damaged.json                               the packs that the last verification could not repair
//! lists/<node>.json, files/<host>/<name>     a second copy of the latest snapshot, for repairs
//! ```
//!
//! Every hash is the XXH3-128 of the object's bytes. Snapshots share objects, also between nodes, and a manifest is written
//! after the objects that it names, so an interrupted run leaves no partial snapshot.

mod catalog;
mod chunks;
mod comparison;
mod copy;
mod create;
pub mod destinations;
mod erase;
mod history;
mod losses;
mod manifest;
mod manifest_cache;
mod marker;
mod merge;
mod missing;
mod plan;
mod prune;
mod redundant;
mod repair_copy;
mod restore;
mod revived;
pub mod source;
mod state;
pub mod status;
mod stored_lines;
#[cfg(test)]
mod tests;
mod trim;
mod verify;

pub use self::catalog::{ListedSnapshot, list};
pub use self::create::{BackupOptions, BackupReport, back_up};
pub use self::plan::{At, RestoreOptions, RestorePlan, plan_restore};
pub use self::restore::{RestoreReport, restore};
pub use self::source::{ClusterInfo, Inventory, RunningNode};
pub use self::verify::{VerifyReport, verify};
