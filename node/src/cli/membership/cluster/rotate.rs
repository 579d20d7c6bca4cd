//! `grapevine cluster rotate-key` and `grapevine cluster revoke`.

use std::io::Write;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_cluster::rotation::Rotation;
use grapevine_gossip::ring::NodeId;
use grapevine_server::sites::uplink::json::UplinkReport;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::out;

/// Arguments of `grapevine cluster rotate-key`.
#[derive(Debug, Args)]
pub(super) struct RotateArgs {
    /// Continue without these members, for example because they are offline. They need a new token afterwards.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    without: Vec<NodeId>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `grapevine cluster revoke`.
#[derive(Debug, Args)]
pub(super) struct RevokeArgs {
    /// Name of the node, as shown by `grapevine ring`.
    pub(super) node: NodeId,
    #[command(flatten)]
    pub(super) rotate: RotateArgs,
}

/// Rotates the key, and prints the nodes that have the new one.
pub(super) async fn run(revoke: Option<NodeId>, args: RotateArgs) -> Result<Exit> {
    // Node names contain no character that a URL would have to escape.
    let path = revoke.as_ref().map_or("/ring/rotate-key".to_owned(), |node| format!("/ring/revoke/{node}"));
    let query: Vec<String> = args.without.iter().map(|node| format!("without={node}")).collect();
    let path = if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) };
    let client = Client::new(&args.client)?;
    let Rotation { generation, nodes } = client.order(&path).await?;
    eprintln!(
        "Rotated the cluster key to generation {generation}. Check that you know each node that has it:\n"
    );
    for (name, address) in &nodes {
        writeln!(out(), "{name} {address}").context("write to standard output")?;
    }
    eprintln!();
    if let Some(node) = revoke {
        eprintln!("Removed `{node}` from the ring. The other nodes take over its streams.");
        if let Ok(UplinkReport { name: Some(site), .. }) = client.get("/site", &[]).await {
            eprintln!(
                "It still has the token of this site. Replace that at the hub: grapevine site invite --replace {site}"
            );
        }
    }
    for node in &args.without {
        eprintln!("`{node}` is locked out until you run `grapevine cluster join` on it with a new token.");
    }
    eprintln!(
        "Earlier tokens are no longer valid. For a new one, run `grapevine cluster invite` or `grapevine cluster \
         token` on one of these nodes."
    );
    Ok(Exit::Done)
}
