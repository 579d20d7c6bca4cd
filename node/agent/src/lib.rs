//! The agent: collects log lines and sends them to a Loki-compatible server.
//!
//! It replaces Promtail and uses the same configuration, flags, positions file and metrics. Stages, relabeling, file
//! tracking and batching are given the current time and never sleep. The I/O loops are in `run` and in the sources. See
//! `README.md` for an overview.

pub mod check;
pub mod command;
pub mod config;
pub mod defaults;
pub mod discovery;
pub mod docker;
pub mod exec;
pub mod files;
pub mod flags;
pub mod host;
pub mod journal;
pub mod limits;
pub mod metrics;
mod response;
pub mod run;
pub mod send;
pub mod status;
mod stderr;
pub mod stdin;
pub mod syslog;
