//! What all parts of a node share: the configuration, the runtime, telemetry and state files.

pub mod clock;
pub mod config;
pub mod disk;
pub mod policy;
pub mod pushdown;
pub mod runtime;
pub mod shell;
pub mod state_file;
pub mod state_store;
pub mod telemetry;
pub mod workers;

pub use grapevine_tls as tls;
