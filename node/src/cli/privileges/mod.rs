//! Limits what other accounts can make a command do when it runs as root.

pub(super) mod links;
pub(super) mod mounts;
