//! A Grapevine node: ingests, stores and queries logs.
//!
//! This crate has the command line and the stable Rust API. `ARCHITECTURE.md` describes the internal crates behind it.

mod assets;
pub mod cli;
mod compat;
pub mod manual;
mod released;

pub use self::config::limits;
pub use self::released::of_access::access;
pub use self::released::of_api::api;
pub use self::released::of_base::{
    config, disk, env, exec, logging, metrics, planted, pushdown, tls, version, workers,
};
pub use self::released::of_cluster::{capacity, cluster, doctor};
pub use self::released::of_ingest::{deletes, ingester, journal, push, tenant};
pub use self::released::of_querier::querier;
#[doc(hidden)]
#[allow(deprecated, reason = "programs still use the old path")]
pub use self::released::of_server::housekeeping;
pub use self::released::of_server::{
    backup, compactor, distributor, node, replication, ruler, rules, searches, syslog,
};
