//! The examples of the README and the manual, run as written.

/// The commands of the README and of the manual.
pub mod examples;
/// The manual's commands on a booted machine.
mod host_commands;
/// The server tutorial on booted machines.
mod server_tutorial;
/// The configurations for other log shippers.
mod shippers;
