//! The command line interface, with one module for each command.

pub mod agent;
pub mod alert;
pub mod arguments;
pub mod backup;
pub mod capacity;
mod changes;
pub mod client;
pub mod clock;
pub mod cluster;
mod collect;
pub mod config;
mod csv;
pub mod damage;
pub mod demo;
mod departure;
pub mod doctor;
pub mod exit;
mod extension;
mod formats;
pub mod fsck;
pub mod generate;
mod global_flags;
pub mod hash;
pub mod help;
mod hints;
pub mod import;
pub mod index;
pub mod labels;
pub mod leave;
mod lock;
mod long_range;
mod metric_table;
pub mod notify;
mod offline;
pub mod output;
mod owner;
pub mod pack;
pub mod pages;
pub mod pipeline;
pub mod program;
pub mod push;
pub mod query;
#[cfg(test)]
mod reference;
mod reload;
pub mod replace;
pub mod restore;
mod resume;
pub mod ring;
pub mod rules;
mod search;
pub mod serve;
mod service;
mod silence;
pub mod site;
mod sources;
mod store;
mod table;
pub mod tail;
mod terminal;
mod text;
pub mod time;
mod topics;
pub mod upgrade;
pub mod user;
mod words;
pub mod workers;

use clap::{Parser, Subcommand};

pub use self::arguments::{ClientArgs, OutputFormat, RangeArgs, Source};

/// A Loki-compatible log store in a single binary, for one host or a cluster.
#[derive(Debug, Parser)]
#[command(name = "grapevine", version, about, after_help = topics::after_help(), max_term_width = 100)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
#[expect(
    clippy::large_enum_variant,
    reason = "it is built once, and boxing a variant would change the public type"
)]
pub enum Command {
    /// Run a demo node with this host's logs and show example queries.
    Demo(demo::DemoArgs),
    /// Run a node.
    Serve(serve::ServeArgs),
    /// Create a cluster, join one, invite other nodes, or lock one out.
    Cluster(cluster::ClusterArgs),
    /// Connect independent nodes or clusters to a hub that queries all of them.
    Site(site::SiteArgs),
    /// Collect logs on this host and send them, using a Promtail configuration.
    Agent(agent::AgentArgs),
    /// Show the nodes of the cluster with their state, ring share and stored data.
    Ring(ring::RingArgs),
    /// Diagnose problems of the nodes and their hosts, and suggest fixes.
    Doctor(doctor::DoctorArgs),
    /// Show the time that retention uses, or confirm the clock after a jump.
    Clock(clock::ClockArgs),
    /// Forecast when the disks will be full, with the current and with shorter retention periods.
    Capacity(capacity::CapacityArgs),
    /// Join the cluster as the replacement for a node that is permanently lost.
    Replace(replace::ReplaceArgs),
    /// Make an incremental backup of packs, rules and other state; list or verify its snapshots.
    Backup(backup::BackupArgs),
    /// Restore a snapshot from a backup.
    Restore(restore::RestoreArgs),
    /// Show the progress of a rolling upgrade and the node to upgrade next.
    Upgrade(upgrade::UpgradeArgs),
    /// Decommission a node: hand off its data, remove it from the cluster and stop it.
    Leave(leave::LeaveArgs),
    /// Search the logs, or run a LogQL log query or metric query.
    Query(query::QueryArgs),
    /// Stream matching log lines as they arrive (live tail).
    Tail(tail::TailArgs),
    /// Push log lines from files or standard input.
    Push(push::PushArgs),
    /// Import the logs and rules of a Loki installation from its storage.
    Import(import::ImportArgs),
    /// List label names, or the values of one label.
    Labels(labels::LabelsArgs),
    /// List the streams that match a selector.
    Series(labels::SeriesArgs),
    /// List, print or verify the contents of pack files.
    Pack(pack::PackArgs),
    /// Rebuild the index of a stopped node.
    Index(index::IndexArgs),
    /// Check that the packs, index, spool and chunk store of a stopped node are consistent.
    Fsck(fsck::FsckArgs),
    /// List the damaged data that a node could not repair, or acknowledge its loss.
    Damage(damage::DamageArgs),
    /// List, pause, resume, run or throttle a node's background workers.
    Workers(workers::WorkersArgs),
    /// List the firing alerts, or test the delivery of notifications.
    Alert(alert::AlertArgs),
    /// Check a rule file and backtest it against stored logs.
    Rules(rules::RulesArgs),
    /// Show what an ingest pipeline would do to sample lines.
    Pipeline(pipeline::PipelineArgs),
    /// Add, list or remove the users in the users file, or create a token for one.
    User(user::UserArgs),
    /// Hash a password or generate a token for the users file.
    Hash(hash::HashArgs),
    /// Print the effective configuration or the settings reference, or validate a file.
    Config(config::ConfigCommandArgs),
    /// Print a shell completion script.
    Completions(generate::CompletionsArgs),
    /// Print the man page.
    Man,
}
