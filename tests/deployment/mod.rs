//! The process and its limits, packages, systemd and containers.

/// What the agent's service can read and write.
mod agent_sandbox;
/// The Compose file, with Docker Compose and Podman.
mod compose;
/// A data directory that is missing, replaced or moved.
mod data_dir;
/// Booted machines, from the first package to a restore, and the life of a site.
mod fleet;
/// What journald discards or alters.
mod journald;
/// The Kubernetes manifest and the Helm chart.
mod kubernetes;
/// A node under a memory limit.
mod memory;
/// Small nodes under senders, tails and queries at once.
mod overload;
/// Packages for Debian and rpm, installed on a booted machine.
mod packages;
/// Startup, shutdown, and the lock on the data directory.
mod process;
/// Commands that run as root in the directories of other accounts.
mod root_commands;
/// `grapevine setup` without systemd.
mod setup;
/// The unit under a booted systemd.
mod systemd;
