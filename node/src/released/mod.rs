//! The released Rust API, which re-exports items of the internal crates by name.
//!
//! The modules mirror the paths that releases published, including those that are deprecated. Never re-export a whole
//! module or use a glob, which would publish whatever is added there. `cargo xtask api` checks the result.
#![allow(deprecated, reason = "programs still use the deprecated names")]

pub(crate) mod of_access;
pub(crate) mod of_api;
pub(crate) mod of_base;
pub(crate) mod of_cluster;
pub(crate) mod of_ingest;
pub(crate) mod of_querier;
pub(crate) mod of_server;
