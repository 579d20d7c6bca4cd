//! The agent: collects log lines and sends them to a Loki-compatible server.
//!
//! It replaces Promtail and uses the same configuration, flags, positions file and metrics. Stages, relabeling, file
//! tracking and batching are given the current time and never sleep. The I/O loops are in `run` and in the sources. See
//! `README.md` for an overview.

pub mod check;
pub mod clock;
pub mod command;
pub mod compression;
pub mod config;
pub mod discovery;
pub mod distinct;
pub mod docker;
pub mod entry;
pub mod events;
pub mod exec;
pub mod expand;
pub mod files;
pub mod flags;
pub mod host;
pub mod journal;
pub mod labels;
pub mod limits;
pub mod loss;
pub mod metrics;
pub mod receipt;
pub mod relabel;
mod response;
pub mod run;
pub mod send;
pub mod stages;
pub mod status;
mod stderr;
pub mod stdin;
pub mod syslog;
pub mod timestamp;
pub mod yaml;
