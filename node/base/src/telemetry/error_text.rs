//! The parts of error messages by which `grapevine doctor` recognizes their cause (`cluster/doctor/causes.rs`).
//!
//! Errors reach it as text, also from nodes of other releases and from the status file of a backup. The code that writes an
//! error and the rule that looks for it therefore share a constant, which must keep its wording.

// A disk is full.
pub const PUSHES_REJECTED: &str = "pushes are rejected";
pub const TOO_FULL: &str = "is too full";

// Nodes are absent.
pub const ABSENT_NODES: &str = "the absent nodes may have all copies";
pub const ALL_REPLICAS_DOWN: &str = "all replicas of some streams are down";
pub const CUT_OFF: &str = "cut off from";
pub const DROPPED_OUT: &str = "dropped out of the ring";
pub const LOST_TOGETHER: &str = "lost their data at the same time";
pub const NO_QUORUM: &str = "not enough nodes for a write quorum";
pub const OWNER_UNKNOWN: &str = "the other nodes have not said yet";
pub const REPLICAS_NOT_REPAIRED: &str = "failed to repair the replicas";
pub const RESTORED_WITHOUT: &str = "the cluster was restored without";

// Pack sync fails.
pub const DAY_NOT_SYNCED: &str = "failed to sync the packs of";
pub const MEMBERSHIP_DIFFERS: &str = "do not agree on the cluster's membership";
pub const NOT_SYNCED: &str = "has not finished pack sync";
pub const UNKNOWN_ADDRESS: &str = "no known node advertises";

// A store cannot be used.
pub const ANOTHER_COLD_STORE: &str = "has another cold store";
pub const COLD_STORE_NOT_REACHED: &str = "cannot reach the cold store of the other nodes";
pub const PACK_NOT_FOUND: &str = "the pack is neither in the chunk store nor on any node";
pub const STORE_NOT_MEASURED: &str = "failed to measure the disk of the chunk store";

// Data is damaged or missing.
pub const COPIES_MISSING: &str = "shows no missing copies";
pub const DAMAGE_LISTED: &str = "`grapevine damage` lists them";
pub const NO_GOOD_COPY: &str = "on the node, and the backup has no good copy";
pub const PACK_MISSING: &str = "is missing";
pub const WAL_LOSS_LISTED: &str = "see `grapevine damage`";
