//! End-to-end tests of the `grapevine` binary, with real processes, sockets and files.
//!
//! The tests use no internals of a node. They wait for conditions, with a deadline that only a broken node reaches. Any
//! WARN or ERROR line that a test does not allow fails it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]
#![allow(unreachable_pub, reason = "nothing outside can reach into a test")]

/// Starts nodes and sends requests to them.
mod harness;

/// Logins, permissions, tenants and the audit trail.
mod access;
/// The agent with real files and other log sources.
mod agent;
/// Rules, notifications and the alerts about Grapevine itself.
mod alerting;
/// The command line as a shell sees it.
mod cli;
/// Membership, replication and failures in clusters of real processes.
mod cluster;
/// The process and its limits, packages, systemd and containers.
mod deployment;
/// The examples of the README and the manual, run as written.
mod docs;
/// Ingestion protocols, their real clients, and imports.
mod ingest;
/// Queries, live tail, and compatibility with Loki and Grafana.
mod query;
/// The logs of a Debian host with ordinary software, its routine work and its failures.
mod reference_host;
/// The stores, the answers and the documented names of earlier releases.
mod releases;
/// An upgrade from the previous release, and its rollback.
mod rolling_upgrade;
/// Hubs and their sites.
mod sites;
/// Durability, retention, chunk stores and backups.
mod storage;
/// Web pages in a real browser. The scripts are in `tests/browser/`.
mod ui;
