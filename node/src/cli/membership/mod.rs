//! The commands that form and change clusters, and connect sites.

pub mod cluster;
pub mod leave;
pub mod replace;
pub mod ring;
pub mod site;
pub mod upgrade;
