//! `grapevine cluster join`: adds the node on this host to a cluster.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::Env;
use grapevine_base::shell::quote;
use grapevine_cluster::invitation::{self, Admission};
use grapevine_cluster::node_state;
use grapevine_gossip::identity::{Invitation, JoinToken};
use grapevine_gossip::ring::NodeId;

use super::{JOIN_COMMAND, PeerArgs, options, variables};
use crate::cli::exit::{Exit, ExitError};
use crate::cli::secret_arguments::read_token;
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::data_dir::DataDir;
use crate::cli::server::service::{self, Place};
use crate::cli::storage::lock::lock;
use crate::cli::storage::owner::Owner;

/// Arguments of `grapevine cluster join`.
#[derive(Debug, Args)]
pub(super) struct JoinArgs {
    #[command(flatten)]
    guest: GuestArgs,
    /// Name of the node in the cluster [default: the host name with a random suffix].
    #[arg(long, value_name = "NAME")]
    name: Option<NodeId>,
}

/// The arguments that `cluster join` and `replace` share.
#[derive(Debug, Args)]
pub(crate) struct GuestArgs {
    /// Token printed by `grapevine cluster init` or `grapevine cluster invite`. Without it, or with `-`, the command
    /// prompts for the token or reads it from standard input, which keeps it out of the shell's history and sudo's log.
    token: Option<String>,
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    peers: PeerArgs,
    /// Failure domain of the node. Replicas are placed in different zones where possible.
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Share of the data that this node stores, relative to the other nodes [default: 100].
    #[arg(long, value_name = "NUMBER")]
    weight: Option<String>,
}

/// Why a node joins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    NewNode,
    /// Its data is known to be lost, so it may have a new data directory.
    Replacement,
}

/// Runs `grapevine cluster join`.
///
/// # Errors
/// As [`admit`].
pub(super) async fn run(args: JoinArgs) -> Result<Exit> {
    admit(args.guest, args.name, Role::NewNode).await
}

/// Fetches the cluster key from a node, and only then stops and restarts the service. Repeating it changes
/// nothing.
///
/// # Errors
/// The token is invalid, no node responds, a node with that name is running, or this node belongs to another cluster.
pub(crate) async fn admit(args: GuestArgs, name: Option<NodeId>, role: Role) -> Result<Exit> {
    let mut flags = args.peers.flags();
    flags.extend([("cluster.zone", args.zone.clone()), ("cluster.weight", args.weight.clone())]);
    let place = Place::of(&args.config, flags.clone())?;
    let dir = &place.config.server.data_dir;
    let data_dir = DataDir::of(&place);
    let is_replaced = match role {
        Role::NewNode => data_dir.check().map(|()| false)?,
        Role::Replacement => data_dir.check_replacement()?,
    };

    let env = Env::system(dir.clone());
    let text = read_token(args.token, "grapevine cluster invite")?;
    let Admission { token, living } = key(&env, text.trim().trim_start_matches(JOIN_COMMAND)).await?;
    let cluster = token.key.origin_name();
    if let Some(mut keys) = node_state::keys_for(dir, &token.key)? {
        let has_key = keys.trusted().contains(&token.key);
        if has_key && node_state::knows_issuer(dir, &token) {
            if is_replaced {
                data_dir.accept()?;
            }
            eprintln!("This node already belongs to the cluster {cluster}.");
            return Ok(Exit::Done);
        }
        if !has_key && !keys.catch_up(&token.key) {
            let message = "the token is from before a key rotation, and this node already has a later key";
            return Err(ExitError { exit: Exit::Usage, message: message.to_owned() }.into());
        }
    }
    if let Some(name) = name.as_ref().filter(|name| living.contains(&name.to_string())) {
        let message = format!(
            "the node `{name}` is still running; decommission it with `grapevine leave`, or choose \
             another name"
        );
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }
    let life = u64::try_from(env.clock.now() / 1_000_000_000).unwrap_or_default();
    place.while_stopped(|| {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .with_context(|| format!("create the data directory `{}`", dir.display()))?;
        let _owner = Owner::of(dir);
        let _lock = lock(dir)?;
        let has_new_key = node_state::join(dir, &token, name.clone().map(|name| (name, life)))?;
        if !has_new_key {
            node_state::add_seeds(dir, &token)?;
        }
        if is_replaced {
            data_dir.accept()?;
        }
        if place.is_service {
            data_dir.record()?;
            service::keep(&variables(&flags))?;
        }
        Ok(())
    })?;
    eprintln!("This node now belongs to the cluster {cluster}. `grapevine ring` shows its progress.");
    if !place.is_service {
        let options = options(&flags);
        eprintln!("Start it with `grapevine serve --data-dir {}{options}`.", quote(&dir.to_string_lossy()));
    }
    Ok(Exit::Done)
}

/// Returns the cluster key. For an invitation, it is fetched from a node of the cluster.
async fn key(env: &Env, text: &str) -> Result<Admission> {
    let usage = |message: String| ExitError { exit: Exit::Usage, message };
    if text.trim().starts_with("gv1-") {
        // The key itself, as `grapevine cluster token` prints it.
        let token = text.parse::<JoinToken>().map_err(|error| usage(error.to_string()))?;
        return Ok(Admission { token, living: Vec::new() });
    }
    let invitation = text.parse::<Invitation>().map_err(|error| usage(error.to_string()))?;
    let now = env.clock.now() / 1_000_000_000;
    let until = i64::try_from(invitation.until().as_secs()).unwrap_or(i64::MAX);
    if until <= now {
        let ended = jiff::Timestamp::from_second(until).map(|time| time.to_string()).unwrap_or_default();
        return Err(usage(format!(
            "the token expired at {ended} according to this host's clock; run `grapevine cluster invite` \
             on a node of the cluster to get a new one"
        ))
        .into());
    }
    let asked = invitation::ask(env, &invitation, invitation::PATIENCE).await;
    Ok(asked.map_err(|error| ExitError { exit: Exit::Unreachable, message: error.to_string() })?)
}
