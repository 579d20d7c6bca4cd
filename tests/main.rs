//! End-to-end tests of the `grapevine` binary, with real processes, sockets and files.
//!
//! The tests use no internals of a node. They wait for conditions, with a deadline that only a broken node reaches. Any
//! WARN or ERROR line that a test does not allow fails it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]
#![allow(unreachable_pub, reason = "nothing outside can reach into a test")]

/// Starts nodes and sends requests to them.
mod harness;

/// Cluster-wide failures of all nodes, all disks or the chunk store.
mod accidents;
/// The agent beside a node.
mod agent;
/// The agent's `tls_config`.
mod agent_tls;
/// `amtool`, `config check`, and commands on a terminal.
mod alert_tools;
/// Alert delivery through third-party servers.
mod alerting;
/// The audit trail in a cluster, at shutdown and in backups.
mod audit;
/// Backups and restores, with buckets, clusters and systemd.
mod backup;
/// Push requests that must be rejected, shared with the unit tests.
mod bad_requests;
/// Equal results before and after a flush, and packs that `zcat` can read.
mod basics;
/// The ring page in a real browser.
mod browser;
/// Sources of S3 credentials.
mod bucket_keys;
/// Buckets at different providers.
mod buckets;
/// "What changed" on a node, in a cluster and on a hub.
mod changes;
/// Real clients from PyPI, npm and crates.io.
mod clients;
/// Retention under wrong clocks.
mod clocks;
/// Forming a cluster, and rejecting nodes of other clusters.
mod cluster;
/// Syslog and the journal's uploader, without an agent.
mod collecting;
/// The client commands.
mod commands;
/// The Compose file, with Docker Compose and Podman.
mod compose;
/// `kill -9` under load, and a torn WAL.
mod crash;
/// Damaged packs, sidecars and WAL segments: repair, partial results and warnings.
mod damage;
/// The README's first command.
mod demo;
/// Which files the demo reads, its limits, and tailing.
mod demo_files;
/// Shutdown and decommission, after one stop signal and after two.
mod departure;
/// Clusters that form from a shared key and DNS.
mod discovery;
/// Full disks and read-only ones.
mod disk;
/// Missing, forgotten and cloned nodes.
mod doctor;
/// TLS, passwords and tokens.
mod doors;
/// Timestamps and multi-line events of imported files.
mod events;
/// Conformance with responses recorded from Loki.
mod exams;
/// Clusters whose nodes are killed, paused and partitioned.
mod faults;
/// Booted machines, from the first package to a restore.
mod fleet;
/// Custom log formats, and `grapevine formats`.
mod formats;
/// Grafana's alert rules, Alertmanager data source and volume chart.
mod grafana;
/// Clusters that grow, shrink and have nodes replaced under load.
mod growth;
/// Compaction, retention, deletion and index rebuilds, against a real S3 server.
mod housekeeping;
/// Importing the stores of Loki.
mod import;
/// Rebuilding a missing or damaged index from packs.
mod index_damage;
/// The Kubernetes manifest and the Helm chart.
mod kubernetes;
/// Logins against OpenLDAP.
mod ldap;
/// Compatibility of the library with its first release.
mod library;
/// A node under a memory limit.
mod memory;
mod mending;

mod oidc;
/// The manual's commands on a booted machine.
mod operator;
/// Imperfect input from users and clients.
mod ordinary;
/// Outages of a real S3 server.
mod outage;
/// Packages for Debian and rpm, installed on a booted machine.
mod packages;
/// The web UI in a real browser.
mod page;
/// The ingest pipeline.
mod pipeline;
/// Startup, shutdown, and the lock on the data directory.
mod process;
/// The status and control of background workers.
mod progress;
/// The commands of the README and of the manual.
mod readme;
/// Bad requests over a socket, with a limit on memory growth.
mod refusals;
/// Revoking a node and rotating the cluster key.
mod revocation;
/// Clusters that divide their packs among the nodes' own disks.
mod scale_out;
/// Real clients of Elasticsearch and Splunk HEC.
mod senders;
/// A multi-tenant node for the conformance and live tail tests.
mod served;
/// Hubs and their sites.
mod sites;
/// The agent against journald, Podman and a Kubernetes API server.
mod sources;
/// Moves to and from a real S3 server.
mod stores;
/// Garbage and foreign certificates on a node's peer port.
mod strangers;
/// The unit under a booted systemd.
mod systemd;
/// Live tail over a WebSocket.
mod tails;
/// Tenant isolation.
mod tenants;
/// `grapevine user`, and logins through a trusted proxy.
mod users;
/// The bundled Prometheus alerts.
mod watching;
