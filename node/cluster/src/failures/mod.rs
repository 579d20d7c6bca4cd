//! Tracks nodes that are unresponsive, paused, stopped, forgotten, moved, cloned or too old, and the links between them.

pub(crate) mod absent;
pub(crate) mod address_change;
pub(crate) mod broken_links;
pub(crate) mod clone;
pub(crate) mod forgotten;
pub mod liveness;
pub mod minority;
pub(crate) mod old_nodes;
pub(crate) mod reconnect;
pub mod stopped;
pub(crate) mod stuck;
pub mod transitions;
pub mod unheard;
pub(crate) mod uptime;
