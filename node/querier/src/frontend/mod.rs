//! Fans the subqueries of a query out to the replicas of their shards, on the node that received the query.

pub mod cluster_view;
pub mod fan_out;
pub mod retry;
pub(crate) mod shard_reader;
mod snapshot;
pub mod standby;
