//! A Grapevine node: ingests, stores and queries logs.
//!
//! Every node runs the same binary. `ARCHITECTURE.md` follows a log line and a query through these modules.

pub mod access;
mod allocator;
pub mod api;
mod audit;
pub mod backup;
mod budget;
pub mod capacity;
mod catalog;
pub mod cli;
mod clock;
pub mod cluster;
pub mod compactor;
mod compat;
pub mod config;
mod dashboards;
pub mod deletes;
pub mod disk;
pub mod distributor;
pub mod doctor;
pub mod env;
pub mod exec;
mod gelf;
pub mod ingester;
pub mod journal;
pub mod logging;
pub mod manual;
pub mod metrics;
pub mod node;
mod pipeline;
pub mod planted;
mod problems;
pub mod push;
pub mod pushdown;
pub mod querier;
pub mod replication;
pub mod ruler;
pub mod rules;
mod saved;
pub mod searches;
mod sites;
mod state_file;
pub mod syslog;
pub mod tenant;
#[cfg(test)]
mod testbed;
pub mod tls;
pub mod version;
pub mod workers;

#[doc(hidden)]
#[allow(deprecated, reason = "programs still use the old path")]
pub use crate::compat::housekeeping;
pub use config::limits;
