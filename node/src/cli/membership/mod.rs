//! The commands that form and change clusters, and connect sites and hosts.

pub(crate) mod cluster;
pub(crate) mod host;
pub(crate) mod leave;
pub(crate) mod replace;
pub(crate) mod ring;
pub(crate) mod site;
pub(crate) mod upgrade;
