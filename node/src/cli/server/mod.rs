//! The commands that configure and run a node, and their integration with systemd.

mod certificates;
mod cluster_key;
pub(crate) mod config;
pub(super) mod config_sources;
pub(super) mod data_dir;
pub(crate) mod demo;
pub(super) mod log_sources;
pub(crate) mod notify;
mod readable_logs;
mod reload;
pub(crate) mod serve;
pub(super) mod service;
pub(super) mod setup;
mod shutdown;
