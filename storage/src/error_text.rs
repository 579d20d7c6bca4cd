//! The parts of error messages by which `grapevine doctor` recognizes their cause.
//!
//! Nodes of different releases exchange these errors as text, so a part must keep its wording.

/// A write has failed because the disk is full.
pub const NO_DISK_SPACE: &str = "no disk space left for";
/// A request to the chunk store has failed.
pub const IN_CHUNK_STORE: &str = "in the chunk store:";
/// The chunk store accepts no requests.
pub const STORE_UNAVAILABLE: &str = "the store is unavailable";
/// The directory of the chunk store lacks its marker.
pub const STORE_EMPTY: &str = "it is empty, so it seems not to be mounted";
