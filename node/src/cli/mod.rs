//! The command line: one binary that serves, asks, pushes and mends.

pub mod agent;
pub mod alert;
pub mod arguments;
pub mod backup;
pub mod capacity;
pub mod client;
pub mod clock;
pub mod cluster;
mod collect;
pub mod config;
pub mod damage;
pub mod demo;
mod departure;
pub mod doctor;
pub mod exit;
pub mod fsck;
pub mod generate;
pub mod hash;
pub mod help;
mod hints;
pub mod index;
pub mod labels;
pub mod leave;
mod lock;
pub mod notify;
mod offline;
pub mod output;
mod owner;
pub mod pack;
pub mod pages;
pub mod program;
pub mod push;
pub mod query;
mod reload;
pub mod replace;
pub mod restore;
mod resume;
pub mod ring;
pub mod rules;
pub mod serve;
mod service;
mod sources;
pub mod tail;
mod terminal;
mod text;
pub mod time;
mod trust;
pub mod upgrade;
mod words;
pub mod workers;

use clap::{Parser, Subcommand};

pub use self::arguments::{ClientArgs, OutputFormat, RangeArgs, Source};

/// A log store for sites without a cloud: Loki's API, one binary, no coordinator.
#[derive(Debug, Parser)]
#[command(name = "grapevine", version, about, after_help = help::after_help(), max_term_width = 100)]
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
    /// Run a node over this machine's own logs, and show what it can do.
    Demo(demo::DemoArgs),
    /// Run a node.
    Serve(serve::ServeArgs),
    /// Make a cluster, join one, or invite others.
    Cluster(cluster::ClusterArgs),
    /// Read log lines on this machine and send them, with a configuration of Promtail.
    Agent(agent::AgentArgs),
    /// Show the members of a node's cluster, what they own and hold.
    Ring(ring::RingArgs),
    /// Find what is wrong with the machines that nodes run on, with the commands that mend it.
    Doctor(doctor::DoctorArgs),
    /// Show the time that retention acts on, or confirm the clock after a jump.
    Clock(clock::ClockArgs),
    /// Show how many days the disks last, and what a shorter retention would give.
    Capacity(capacity::CapacityArgs),
    /// Put this machine in the place of a member that is gone for good.
    Replace(replace::ReplaceArgs),
    /// Make an incremental backup of packs, rules and other state; list or verify its snapshots.
    Backup(backup::BackupArgs),
    /// Restore a snapshot from a backup.
    Restore(restore::RestoreArgs),
    /// See which machine of a cluster may be upgraded next.
    Upgrade(upgrade::UpgradeArgs),
    /// Have a node hand over what it holds, leave its cluster and end.
    Leave(leave::LeaveArgs),
    /// Ask for log lines or numbers with LogQL.
    Query(query::QueryArgs),
    /// Follow log lines as they arrive.
    Tail(tail::TailArgs),
    /// Send lines from files or standard input.
    Push(push::PushArgs),
    /// List label names, or the values of one label.
    Labels(labels::LabelsArgs),
    /// List the streams that match a selector.
    Series(labels::SeriesArgs),
    /// Look into packs: list, print, verify.
    Pack(pack::PackArgs),
    /// Mend the index of a stopped node.
    Index(index::IndexArgs),
    /// Check what a stopped node holds: packs against index, spool and chunk store.
    Fsck(fsck::FsckArgs),
    /// List the damaged data that a node could not repair, or acknowledge its loss.
    Damage(damage::DamageArgs),
    /// Show what a node does in the background; pause it, resume it, run it now.
    Workers(workers::WorkersArgs),
    /// See whether alerts reach people.
    Alert(alert::AlertArgs),
    /// See when the rules of a file would have fired, and which never might.
    Rules(rules::RulesArgs),
    /// Hash a password, or make a token, for the file of users.
    Hash(hash::HashArgs),
    /// Show the configuration in effect, or the reference of all keys; check a file.
    Config(config::ConfigCommandArgs),
    /// Print completions for a shell.
    Completions(generate::CompletionsArgs),
    /// Print the manual page.
    Man,
}
