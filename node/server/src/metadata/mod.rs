//! What users save on all nodes: rule groups, searches and dashboards.

pub(crate) mod dashboards;
pub mod rules;
pub(crate) mod saved;
pub mod searches;
