//! The commands that form and change clusters, and connect sites and hosts.

pub mod cluster;
pub(crate) mod host;
pub mod leave;
pub mod replace;
pub mod ring;
pub mod site;
pub mod upgrade;
