//! The command line as a shell sees it.

/// The client commands.
mod commands;
/// The README's first command.
pub mod demo;
/// Which files the demo reads, its limits, and tailing.
mod demo_files;
/// Long results of queries.
pub mod export;
/// A log that cannot be written.
mod full_log;
/// Imperfect input from users and clients.
mod imperfect_input;
/// Inspecting and repairing a stopped node.
mod offline_repair;
/// Files as people type them.
mod typed_files;
/// The status and control of background workers.
pub mod workers;
