//! Keeps a node's index in agreement with its spool, its stores and the other nodes.

pub(crate) mod decision;
mod foreign;
pub(crate) mod missing_chunks;
pub mod pack_footer;
pub mod rebuild;
pub mod replaced;
pub mod replacements;
mod returned;
pub(crate) mod tombstones;
