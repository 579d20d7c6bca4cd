//! `grapevine store`: makes a node the owner of its stores.

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::print;

/// Arguments of `grapevine store`.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    #[command(subcommand)]
    command: StoreCommand,
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Declare that the node is the successor of the one that used its stores before. It then deletes expired packs
    /// there, and writes to a store that has become empty.
    Claim(ClientArgs),
}

pub(crate) async fn run(args: StoreArgs) -> Result<Exit> {
    let StoreCommand::Claim(client) = args.command;
    let names: Vec<String> = Client::new(&client)?.order("/stores/claim").await?;

    if names.is_empty() {
        print("The node has no store outside its data directory.\n")?;
    }
    for name in names {
        print(format!("claimed {}\n", name.escape_debug()))?;
    }
    Ok(Exit::Done)
}
