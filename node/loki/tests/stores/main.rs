//! Imports generated stores into a model of a node, with paused time. `tests/ingest/loki_import.rs` in the
//! workspace uses real nodes.
#![allow(clippy::unwrap_used, reason = "a failure in a test's setup fails the test")]

mod config;
mod damage;
mod deletes;
mod faults;
mod formats;
mod node;
mod settings;
mod site;
