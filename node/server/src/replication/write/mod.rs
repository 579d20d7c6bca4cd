//! The write path: the coordinator sends a push to the replicas of its streams, and acknowledges it once a quorum has stored it.

pub mod coordinator;
pub(super) mod keyed_lock;
pub mod quorum;
pub(super) mod replica;
