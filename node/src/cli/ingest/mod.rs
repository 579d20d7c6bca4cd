//! The commands that send logs to a node.

pub mod agent;
pub mod import;
pub(super) mod join;
pub(super) mod line_reader;
pub mod pipeline;
pub mod push;
mod sandbox;
