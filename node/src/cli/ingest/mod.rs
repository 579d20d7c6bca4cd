//! The commands that send logs to a node.

pub(crate) mod agent;
mod dated_files;
pub(crate) mod import;
pub(super) mod join;
pub(super) mod line_reader;
pub(crate) mod pipeline;
pub(crate) mod push;
mod sandbox;
