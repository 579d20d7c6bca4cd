//! The layers that a request passes before its handler.

pub(crate) mod audit;
pub mod auth;
pub(crate) mod credentials;
pub mod cross_site;
pub(crate) mod host_credential;
pub(crate) mod memory;
pub(crate) mod misdirected;
pub(crate) mod node_time;
pub(crate) mod policy;
pub(crate) mod prefix;
pub(crate) mod progressive;
pub mod rebinding;
pub(crate) mod shared;
pub mod starting;
pub(crate) mod stuck;
