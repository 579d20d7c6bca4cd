//! The web UI, and the endpoints for what users save in it.

pub(crate) mod dashboards;
pub(crate) mod formats;
pub mod page;
pub mod searches;
