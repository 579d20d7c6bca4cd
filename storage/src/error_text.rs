//! The parts of error messages by which `grapevine doctor` recognizes their cause.
//!
//! Nodes of different releases exchange these errors as text, so a part must keep its wording.

pub const NO_DISK_SPACE: &str = "no disk space left for";
pub const IN_CHUNK_STORE: &str = "in the chunk store:";
pub const STORE_UNAVAILABLE: &str = "the store is unavailable";
pub const STORE_EMPTY: &str = "it is empty, so it seems not to be mounted";
