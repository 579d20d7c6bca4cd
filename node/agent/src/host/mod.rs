//! The agent as a host in the list of a node.

pub(crate) mod health;
pub(crate) mod lag;
pub(crate) mod name;
pub mod protocol;
pub(crate) mod reporter;
