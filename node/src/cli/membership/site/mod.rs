//! `grapevine site`: invites, lists and revokes sites at a hub, and joins or leaves a hub at a site.

pub(super) mod invite;
mod join;
pub(crate) mod show;
mod target;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::exit::Exit;

/// Arguments of `grapevine site`.
#[derive(Debug, Args)]
pub(crate) struct SiteArgs {
    #[command(subcommand)]
    command: SiteCommand,
}

#[derive(Debug, Subcommand)]
enum SiteCommand {
    /// At the hub: register a site, and print the token with which it joins.
    ///
    /// The token is the last line of the output. All nodes of the site use it until it is revoked or replaced.
    Invite(invite::InviteArgs),
    /// At the hub: list the sites with their link state, version, forwarding lag and traffic.
    List(show::ShowArgs),
    /// At the hub: disconnect a site and invalidate its token. Its forwarded lines are kept.
    Revoke(invite::RevokeArgs),
    /// At a site: connect to a hub with a token from `grapevine site invite`.
    ///
    /// The command applies to the running node at --addr and to all nodes of its cluster, without a restart. With
    /// --data-dir, or for the systemd service, it also works while the node is stopped. If the hub rejects the token
    /// or is unreachable, nothing is changed.
    Join(join::JoinArgs),
    /// At a site: show the state of the link to the hub.
    ///
    /// The command exits with code 5 if the node has joined a hub but is not connected, or if forwarding fails.
    Status(show::ShowArgs),
    /// At a site: disconnect from the hub, and delete the token on all nodes.
    Leave(target::TargetArgs),
}

pub(crate) async fn run(args: SiteArgs) -> Result<Exit> {
    match args.command {
        SiteCommand::Invite(args) => invite::invite(args).await,
        SiteCommand::List(args) => show::list(args).await,
        SiteCommand::Revoke(args) => invite::revoke(args).await,
        SiteCommand::Join(args) => join::join(args).await,
        SiteCommand::Status(args) => show::status(args).await,
        SiteCommand::Leave(args) => join::leave(args).await,
    }
}
