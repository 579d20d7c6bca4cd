//! Live tailing: each node matches entries as they become durable, and the querying node merges and deduplicates them.

pub mod cluster;
mod dedup;
pub mod filter;
mod gaps;
pub mod outbox;
mod peers;
pub mod position;
mod sites;
mod source;
mod stopped_nodes;
pub(super) mod wire;
