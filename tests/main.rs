//! Whole processes, real sockets, real files: what a user of the `grapevine` binary can rely on.
//!
//! Nothing here knows the inside of a node. Waiting is waiting for something, with a deadline that only a broken
//! node reaches; every line of the level WARN or ERROR that a test does not list fails it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]
#![allow(unreachable_pub, reason = "nothing outside can reach into a test")]

/// Starts nodes and talks to them.
mod harness;

/// Accidents of whole clusters: every node, every disk, the chunk store.
mod accidents;
/// The agent beside a node.
mod agent;
/// `amtool`, `config check`, and commands on a terminal.
mod alert_tools;
/// Alerts on their way to people, by others' servers.
mod alerting;
/// Backups and restores, with buckets, clusters and systemd.
mod backup;
/// Requests that must be refused: data, shared with the library's own tests.
mod bad_requests;
/// Push, ask, flush, ask again: the same answers, and packs that `zcat` reads.
mod basics;
/// The page of the ring, in a real browser.
mod browser;
/// Whose keys open a bucket.
mod bucket_keys;
/// Real clients from PyPI, npm and crates.io.
mod clients;
/// Retention under wrong clocks.
mod clocks;
/// Nodes that find each other, and those that are refused.
mod cluster;
/// Syslog and the journal's uploader, without an agent.
mod collecting;
/// The commands that talk to a node.
mod commands;
/// `kill -9` under load, and a torn log.
mod crash;
/// Packs that rot: what is left is answered, and what is missing is said.
mod damage;
/// The README's first command.
mod demo;
/// How members go that are told to stop, once and twice.
mod departure;
/// Full disks and read-only ones.
mod disk;
/// Missing, forgotten and cloned nodes.
mod doctor;
/// Who gets in: TLS, passwords, tokens.
mod doors;
/// What real Loki answered, asked of a real node.
mod exams;
/// Clusters whose nodes are killed, paused and cut off.
mod faults;
/// Booted machines, from the first package to a restore.
mod fleet;
/// Clusters that grow, shrink and have nodes replaced under load.
mod growth;
/// Merges, retention, deleting and rebuilding, against a real S3 server.
mod housekeeping;
/// An index that is gone, or noise: rebuilt from the packs.
mod index_damage;
/// The library, as programs of the first release use it.
mod library;
/// The commands that look after a node that is stopped.
mod memory;
mod mending;
/// The manual's commands on a booted machine.
mod operator;
/// What people type and clients send that is not quite as it should be.
mod ordinary;
/// The chunk store is a real S3 server, and goes away.
mod outage;
/// Packages for Debian and rpm, installed on a booted machine.
mod packages;
/// The page for people, used as one would, in a real browser.
mod page;
/// The life of a process: start, stop, one a directory.
mod process;
/// What nodes tell of their work in the background, and orders they are given.
mod progress;
/// The commands of the README and of the manual.
mod readme;
/// Each of the refused requests through a socket, with memory bounded.
mod refusals;
/// A node with Loki's limits and tenants, for the exams and the tails.
mod served;
/// The agent against journald, Podman and a Kubernetes API server.
mod sources;
/// Noise and strangers at a member's port.
mod strangers;
/// The unit under a booted systemd.
mod systemd;
/// Lines over a WebSocket as they arrive.
mod tails;
/// Tenants and what they must not see of each other.
mod tenants;
/// The alerts that are shipped for Prometheus.
mod watching;
