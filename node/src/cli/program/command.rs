//! The list of commands, and the function that runs each.

use anyhow::Result;
use clap::{Parser, Subcommand};
use grapevine_base::config::Config;

use crate::cli::access::{hash, user};
use crate::cli::alerting::{alert, rules, silence};
use crate::cli::exit::Exit;
use crate::cli::generate;
use crate::cli::help::topics;
use crate::cli::ingest::{agent, import, pipeline, push};
use crate::cli::membership::{cluster, host, leave, replace, ring, site, upgrade};
use crate::cli::querying::{changes, delete, errors, formats, labels, patterns, problems, query, tail};
use crate::cli::server::{config, data_dir, demo, serve, setup};
use crate::cli::status::{capacity, clock, doctor, workers};
use crate::cli::storage::{backup, damage, fsck, index, pack, restore, store};

/// A Loki-compatible log store in a single binary, for one host or a cluster.
#[derive(Debug, Parser)]
#[command(name = "grapevine", version, about, after_help = topics::after_help(), max_term_width = 100)]
pub(super) struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "it is built once")]
pub(super) enum Command {
    /// Run a demo node with this host's logs and show example queries.
    Demo(demo::DemoArgs),
    /// Run a node.
    Serve(serve::ServeArgs),
    /// Create or join a cluster, and show, invite, remove or upgrade its nodes.
    Cluster(cluster::ClusterArgs),
    /// Connect independent nodes or clusters to a hub that queries all of them.
    Site(site::SiteArgs),
    /// Collect logs on this host and send them. Use `agent join`, or a Promtail configuration.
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
    /// Show the messages, sources and values that changed in a time range, compared with an earlier one.
    Changes(changes::ChangesArgs),
    /// Let a server start with a new or empty data directory.
    DataDir(data_dir::command::DataDirArgs),
    /// Delete the lines that match a search, after showing them; or list or cancel delete requests.
    Delete(delete::DeleteArgs),
    /// List the error messages of each service, and show which of them are new.
    Errors(errors::ErrorsArgs),
    /// List, add, delete or test the log formats that give lines their fields.
    Formats(formats::FormatsArgs),
    /// Invite, list, revoke or retire the hosts that send logs.
    Host(host::HostArgs),
    /// Group similar log lines into patterns, and count them.
    Patterns(patterns::PatternsArgs),
    /// List what is broken now: the open problems of services, hosts, nodes and receivers.
    Problems(problems::ProblemsArgs),
    /// Set up this host as a server: create a certificate and a login, and accept connections from other hosts.
    Setup(setup::SetupArgs),
    /// Add, list or expire the silences that mute alert notifications.
    Silence(silence::SilenceArgs),
    /// Take over the chunk store and the cold store after a restore or a reinstallation.
    Store(store::StoreArgs),
    /// Print the problems, new errors and reboots of a time range, as the daily summary does.
    Summary(problems::SummaryArgs),
}

impl Command {
    /// Whether the command works on a node's files and then exits.
    pub(super) fn is_maintenance(&self) -> bool {
        matches!(
            self,
            Self::Backup(_)
                | Self::Cluster(_)
                | Self::DataDir(_)
                | Self::Fsck(_)
                | Self::Index(_)
                | Self::Replace(_)
                | Self::Restore(_)
                | Self::Setup(_)
                | Self::Site(_)
                | Self::User(_)
        )
    }

    /// Runs the command. `config` and `prepared` are the configurations of `serve` and `agent`, if they have been loaded.
    /// Whether it writes logs or the state of a node or an agent, which no other account may read.
    pub(super) fn writes_private_files(&self) -> bool {
        matches!(
            self,
            Self::Agent(agent::AgentArgs { command: None, .. })
                | Self::Backup(_)
                | Self::Demo(_)
                | Self::Fsck(_)
                | Self::Import(_)
                | Self::Index(_)
                | Self::Replace(_)
                | Self::Restore(_)
                | Self::Serve(_)
                | Self::Store(_)
        )
    }

    pub(super) async fn run(
        self,
        config: Option<Result<Config>>,
        prepared: Option<Box<Result<agent::Prepared>>>,
    ) -> Result<Exit> {
        match self {
            Self::Demo(args) => demo::run(args).await,
            Self::Serve(args) => {
                let config = config.unwrap_or_else(|| args.load_config())?;
                Box::pin(serve::run(args, config)).await
            }
            Self::Cluster(args) => cluster::run(args).await,
            Self::Site(args) => Box::pin(site::run(args)).await,
            Self::Agent(agent::AgentArgs { command: Some(command), .. }) => command.run().await,
            Self::Agent(args) => match prepared {
                Some(prepared) => Box::pin(agent::run_prepared((*prepared)?)).await,
                None => agent::run(args.words).await,
            },
            Self::Ring(args) => ring::run(args).await,
            Self::Doctor(args) => doctor::run(args).await,
            Self::Clock(args) => clock::run(args).await,
            Self::Capacity(args) => capacity::run(args).await,
            Self::Replace(args) => replace::run(args).await,
            Self::Backup(args) => backup::run(args).await,
            Self::Restore(args) => restore::run(args).await,
            Self::Upgrade(args) => upgrade::run(args).await,
            Self::Leave(args) => leave::run(args).await,
            Self::Query(args) => query::run(args).await,
            Self::Tail(args) => tail::run(args).await,
            Self::Push(args) => push::run(args).await,
            Self::Import(args) => Box::pin(import::run(args)).await,
            Self::Labels(args) => labels::labels(args).await,
            Self::Series(args) => labels::series(args).await,
            Self::Pack(args) => pack::run(args).await,
            Self::Index(args) => index::run(args).await,
            Self::Fsck(args) => fsck::run(args).await,
            Self::Damage(args) => damage::run(args).await,
            Self::Workers(args) => workers::run(args).await,
            Self::Alert(args) => alert::run(args).await,
            Self::Rules(args) => rules::run(args).await,
            Self::Pipeline(args) => pipeline::run(&args),
            Self::User(args) => user::run(&args),
            Self::Hash(args) => hash::run(&args),
            Self::Config(args) => config::run(&args),
            Self::Completions(args) => generate::completions(&args),
            Self::Man => generate::man(),
            Self::Changes(args) => changes::run(args).await,
            Self::DataDir(args) => data_dir::command::run(&args),
            Self::Delete(args) => Box::pin(delete::run(args)).await,
            Self::Errors(args) => errors::run(args).await,
            Self::Problems(args) => problems::list(args).await,
            Self::Summary(args) => problems::summarize(args).await,
            Self::Formats(args) => formats::run(args).await,
            Self::Host(args) => Box::pin(host::run(args)).await,
            Self::Patterns(args) => patterns::run(args).await,
            Self::Setup(args) => Box::pin(setup::run(args)).await,
            Self::Silence(args) => silence::run(args).await,
            Self::Store(args) => store::run(args).await,
        }
    }
}
