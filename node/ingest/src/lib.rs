//! The write path of one node: decoding and validating pushes, the WAL, heads, flushes and delete requests.

pub mod deletes;
pub mod ingester;
pub mod journal;
pub mod pipeline;
pub mod push;
pub mod tenant;
