//! The state that all nodes store: rule groups, searches, dashboards, log formats, and the records of the nodes themselves.

pub(crate) mod dashboards;
pub(crate) mod formats;
pub(crate) mod hosts;
pub(crate) mod nodes;
pub mod rules;
pub(crate) mod saved;
pub mod searches;
