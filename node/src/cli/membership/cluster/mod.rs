//! `grapevine cluster`: creates or joins a cluster, shows or changes its nodes, and rotates the key.

pub(crate) mod join;
mod rotate;

use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_base::config::units::Period;
use grapevine_base::config::{Config, variable_of};
use grapevine_base::runtime::env::{SystemClock, SystemNet, WallClock};
use grapevine_base::shell::quote;
use grapevine_cluster::advertised;
use grapevine_cluster::node_state::{self, NodeStateError};
use grapevine_gossip::identity::{ClusterKey, Invitation, JoinToken};
use grapevine_gossip::ring::NodeId;

use super::{leave, replace, ring, upgrade};
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::out;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::data_dir::DataDir;
use crate::cli::server::service::{self, Place};
use crate::cli::storage::lock::lock;
use crate::cli::storage::owner::Owner;

/// Precedes an invitation that is not printed to a terminal, because scripts run that output as a command.
const JOIN_COMMAND: &str = "grapevine cluster join ";
/// The maximum number of addresses in a printed token. One live address is enough to join.
const SEEDS_MAX: usize = 3;
/// The lifetime of the invitation that `init` prints.
const INVITED_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Arguments of `grapevine cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

/// The subcommands of `grapevine cluster`.
#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the nodes of the cluster with their state, ring share and stored data.
    #[command(alias = "ring")]
    Status(ring::RingArgs),
    /// Create a cluster with this node as its first node, and print how other nodes can join.
    ///
    /// When run as root on a host with the systemd service, the command configures and restarts that service.
    /// With --data-dir it configures the node in that directory, which must be stopped.
    Init(KeyArgs),
    /// Join a cluster with a token from `grapevine cluster init` or `grapevine cluster invite`.
    ///
    /// A member gets a rotated key or the new addresses of the others this way, and keeps its name and its data.
    Join(join::JoinArgs),
    /// Print a join command with a token that expires.
    Invite(InviteArgs),
    /// Print the cluster's permanent join token, which contains its secret key.
    Token(KeyArgs),
    /// Decommission a node: hand off its data, remove it from the cluster and stop it.
    Leave(leave::LeaveArgs),
    /// Join the cluster as the replacement for a node that is permanently lost.
    Replace(replace::ReplaceArgs),
    /// Show the progress of a rolling upgrade and the node to upgrade next.
    Upgrade(upgrade::UpgradeArgs),
    /// Stop reporting a node that was removed from the ring and will not return.
    Forget(ForgetArgs),
    /// Lock out a lost or stolen node: replace the cluster key without it, and remove it from the ring.
    ///
    /// The cluster keeps working meanwhile. If the command fails, run it again.
    Revoke(rotate::RevokeArgs),
    /// Replace the cluster key, which invalidates all earlier tokens.
    ///
    /// The cluster keeps working meanwhile. If the command fails, run it again.
    RotateKey(rotate::RotateArgs),
}

/// Arguments of `grapevine cluster forget`.
#[derive(Debug, Args)]
struct ForgetArgs {
    /// Name of the node, as shown by `grapevine doctor`.
    node: NodeId,
    #[command(flatten)]
    client: ClientArgs,
}

/// Selects the node whose cluster key is created or read.
#[derive(Debug, Args)]
struct KeyArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    peers: PeerArgs,
}

/// Arguments of `grapevine cluster invite`.
#[derive(Debug, Args)]
struct InviteArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// How long the token is valid.
    #[arg(long, value_name = "DURATION", default_value = "1d")]
    valid: Period,
}

/// The addresses for traffic between nodes.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct PeerArgs {
    /// UDP address and port for traffic between nodes [default: 0.0.0.0:3101].
    #[arg(long, value_name = "ADDR:PORT")]
    pub peer_listen: Option<String>,
    /// Address at which other nodes reach this node [default: the address of the interface that routes to
    /// them].
    #[arg(long, value_name = "ADDR")]
    pub advertise: Option<String>,
}

/// The node's cluster options.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct MemberArgs {
    /// Join token of the cluster. Flags are visible in the process list, so prefer GRAPEVINE_CLUSTER_JOIN or
    /// a systemd credential.
    #[arg(long, value_name = "TOKEN@HOST:PORT")]
    pub join: Option<String>,
    #[command(flatten)]
    pub peers: PeerArgs,
    /// Name of the node in the cluster, fixed at the first start [default: the host name with a random
    /// suffix].
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Failure domain of the node. Replicas are placed in different zones where possible.
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Share of the data that this node stores, relative to the other nodes [default: 100].
    #[arg(long, value_name = "NUMBER")]
    pub weight: Option<String>,
    /// Number of nodes that store each line. It must be the same on all nodes [default: 3].
    #[arg(long, value_name = "NUMBER")]
    pub replication_factor: Option<String>,
    /// Number of replicas that must store a push before it is acknowledged [default: 2].
    #[arg(long, value_name = "NUMBER")]
    pub write_acks: Option<String>,
}

impl PeerArgs {
    /// The settings that these flags set.
    pub(crate) fn flags(&self) -> Vec<(&'static str, Option<String>)> {
        vec![("cluster.peer_listen", self.peer_listen.clone()), ("cluster.advertise", self.advertise.clone())]
    }
}

impl MemberArgs {
    /// The settings that these flags set.
    pub(crate) fn flags(&self) -> Vec<(&'static str, Option<String>)> {
        let mut flags = self.peers.flags();
        flags.extend([
            ("cluster.join", self.join.clone()),
            ("cluster.name", self.name.clone()),
            ("cluster.zone", self.zone.clone()),
            ("cluster.weight", self.weight.clone()),
            ("cluster.replication_factor", self.replication_factor.clone()),
            ("cluster.write_acks", self.write_acks.clone()),
        ]);
        flags
    }
}

/// Runs `grapevine cluster`. Only the token or join command goes to standard output; the rest goes to
/// standard error.
///
/// # Errors
/// The cluster key already exists or is missing, or the advertised address cannot be determined.
pub(crate) async fn run(args: ClusterArgs) -> Result<Exit> {
    match args.command {
        ClusterCommand::Status(args) => ring::run(args).await,
        ClusterCommand::Leave(args) => leave::run(args).await,
        ClusterCommand::Replace(args) => replace::run(args).await,
        ClusterCommand::Upgrade(args) => upgrade::run(args).await,
        ClusterCommand::Init(args) => init(&args),
        ClusterCommand::Join(args) => join::run(args).await,
        ClusterCommand::Invite(args) => invite(&args),
        ClusterCommand::Token(args) => token(&args),
        ClusterCommand::Revoke(args) => rotate::run(Some(args.node), args.rotate).await,
        ClusterCommand::RotateKey(args) => rotate::run(None, args).await,
        ClusterCommand::Forget(ForgetArgs { node, client }) => {
            Client::new(&client)?.post(&format!("/ring/forget/{node}"), "text/plain", Vec::new()).await?;
            Ok(Exit::Done)
        }
    }
}

fn init(args: &KeyArgs) -> Result<Exit> {
    let place = Place::of(&args.config, args.peers.flags())?;
    let address = address(&place.config)?;
    let dir = &place.config.server.data_dir;
    let data_dir = DataDir::of(&place);
    data_dir.check()?;

    let found = || -> Result<ClusterKey> {
        let _owner =
            Owner::making(dir).with_context(|| format!("create the data directory `{}`", dir.display()))?;
        let _lock = lock(dir)?;
        let key = node_state::found(dir)?;
        if place.is_service {
            data_dir.record()?;
            service::keep(&variables(&args.peers.flags()))?;
        }
        Ok(key)
    };
    if place.is_service {
        // Check before stopping anything, so that a service that already belongs to a cluster keeps running.
        if node_state::key(dir)?.is_some() {
            return Err(NodeStateError::Founded(dir.clone()).into());
        }
        let key = place.while_stopped(found)?;
        let cluster = key.cluster_name();
        eprintln!("Created the cluster {cluster}.\n");
        return print_invitation(&key, vec![address.to_string()], INVITED_FOR);
    }
    print(found()?, vec![address.to_string()])?;
    let dir = quote(&dir.to_string_lossy());
    let peers = options(&args.peers.flags());
    eprintln!(
        "\nThis is the join token of the new cluster. Anyone who has it can join, so keep it secret.\n\n\
         Start the first node on this host:\n\n  grapevine serve --data-dir {dir}{peers}\n\n\
         On each other host, paste the token at the prompt of the first command:\n\n  \
         grapevine cluster join --data-dir {dir}\n  grapevine serve --data-dir {dir}\n\n\
         `grapevine cluster token --data-dir {dir}{peers}` prints the token again, and `grapevine ring` \
         lists the nodes."
    );
    Ok(Exit::Done)
}

/// These flags as they are typed in a shell, each with a leading space.
fn options(flags: &[(&'static str, Option<String>)]) -> String {
    let option = |(key, value): &(&str, Option<String>)| {
        Some(format!(" --{} {}", key.strip_prefix("cluster.")?.replace('_', "-"), quote(value.as_ref()?)))
    };

    flags.iter().filter_map(option).collect()
}

/// The environment variables that are equivalent to these flags.
pub(crate) fn variables(flags: &[(&'static str, Option<String>)]) -> Vec<(String, String)> {
    let given = flags.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    given.map(|(key, value)| (variable_of(key), value.clone())).collect()
}

fn invite(args: &InviteArgs) -> Result<Exit> {
    let place = Place::of(&args.key.config, args.key.peers.flags())?;
    let (key, seeds) = known(&place.config)?;
    print_invitation(&key, seeds, args.valid.0)
}

/// Prints an invitation, and how to join with it.
fn print_invitation(key: &ClusterKey, seeds: Vec<String>, valid: Duration) -> Result<Exit> {
    let now = u64::try_from(SystemClock.now()).context("the system clock is set to a time before 1970")?;
    let now = Duration::from_nanos(now);
    let invitation = Invitation::new(key, now.saturating_add(valid), seeds)?;
    let command = if io::stdout().is_terminal() { "" } else { JOIN_COMMAND };
    writeln!(out(), "{command}{}", invitation.expose()).context("write to standard output")?;
    let valid = Period(valid);
    eprintln!(
        "\nTo add a node, run `sudo grapevine cluster join` on its host, and paste this token at the prompt.\n\
         Anyone who has it can join the cluster for {valid}. `grapevine cluster invite` prints a new one."
    );
    Ok(Exit::Done)
}

fn token(args: &KeyArgs) -> Result<Exit> {
    let place = Place::of(&args.config, args.peers.flags())?;
    let (key, seeds) = known(&place.config)?;
    print(key, seeds)?;
    Ok(Exit::Done)
}

/// The cluster key of a node and the addresses of some nodes, its own first.
fn known(config: &Config) -> Result<(ClusterKey, Vec<String>)> {
    let dir = &config.server.data_dir;
    let key = node_state::key(dir)?.ok_or_else(|| ExitError {
        exit: Exit::Usage,
        message: format!(
            "`{}` does not belong to a cluster; create one with `grapevine cluster init`, or join one \
             with `grapevine cluster join`",
            dir.display()
        ),
    })?;
    let mut seeds: Vec<String> = vec![address(config)?.to_string()];

    // Without these settings, the address is a guess. The node may have been started with flags.
    let meant = config.cluster.meant()?;
    if meant.advertise.is_none() && meant.listen.ip().is_unspecified() {
        seeds.splice(..0, node_state::last_address(dir));
        seeds.dedup();
    }

    let others = Vec::from_iter(node_state::seeds(dir).into_iter().filter(|seed| !seeds.contains(seed)));
    Ok((key, seeds.into_iter().chain(others).take(SEEDS_MAX).collect()))
}

/// The advertised address for this configuration.
fn address(config: &Config) -> Result<SocketAddr> {
    let meant = config.cluster.meant()?;
    if meant.listen.port() == 0 {
        let message = "a join token needs a fixed port; set --peer-listen to a port other than 0".to_owned();
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }
    Ok(SocketAddr::new(advertised(&SystemNet, &meant, &[])?, meant.listen.port()))
}

fn print(key: ClusterKey, seeds: Vec<String>) -> Result<()> {
    let token = JoinToken { key, seeds }.expose();
    writeln!(out(), "{token}").context("write to standard output")
}

#[cfg(test)]
mod tests {
    use super::{PeerArgs, options};

    #[test]
    fn a_suggested_command_quotes_an_ipv6_address() {
        let peers = PeerArgs { peer_listen: Some("[::1]:7946".to_owned()), advertise: None };

        assert_eq!(options(&peers.flags()), " --peer-listen '[::1]:7946'");
    }
}
