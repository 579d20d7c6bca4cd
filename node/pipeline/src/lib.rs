//! The code that nodes and agents share to turn input into log entries: pipeline stages, relabeling, syslog, timestamps,
//! compression, YAML, and the messages between a host and its server.
//!
//! Stages are given the current time and never sleep. Log messages have targets below `grapevine_agent`, by which users
//! filter them.

pub mod clock;
pub mod compression;
pub mod distinct;
pub mod entry;
pub mod events;
pub mod expand;
pub mod glob;
pub mod host_protocol;
pub mod journal;
pub mod labels;
pub mod limits;
pub mod loss;
pub mod receipt;
pub mod relabel;
pub mod stages;
pub mod syslog;
pub mod timestamp;
pub mod yaml;
