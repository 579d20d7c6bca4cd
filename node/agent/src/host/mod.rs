//! The agent as a host in the list of a node.

pub mod protocol;
