//! The first stage of a query, on the node that received it: planning, assigning shards to replicas, and fanning out subqueries.

pub mod cluster_view;
pub mod fan_out;
mod plan;
pub mod retry;
pub mod shard_assignment;
pub(crate) mod shard_reader;
mod slice_length;
mod slices;
mod snapshot;
pub mod standby;
