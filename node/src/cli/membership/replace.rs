//! `grapevine replace`: joins a new host or an empty disk as the replacement for a permanently lost node.

use anyhow::Result;
use clap::Args;
use grapevine_gossip::ring::NodeId;

use super::cluster::join::{GuestArgs, Role, admit};
use crate::cli::exit::Exit;

/// Arguments of `grapevine replace`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Name of the lost node, as shown by `grapevine ring`.
    node: NodeId,
    #[command(flatten)]
    guest: GuestArgs,
}

/// Joins under the name of the lost node, so that the other nodes stop waiting for it and send its data here.
///
/// # Errors
/// That node is still running, or this node cannot join.
pub(crate) async fn run(args: ReplaceArgs) -> Result<Exit> {
    admit(args.guest, Some(args.node), Role::Replacement).await
}
