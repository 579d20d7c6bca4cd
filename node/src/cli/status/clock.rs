//! `grapevine clock`: shows the time that retention acts on, and confirms the clock after a jump.

use anyhow::Result;
use clap::{Args, Subcommand};
use grapevine_server::compactor::clock_check::ClockStatus;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::print;

/// Arguments of `grapevine clock`.
#[derive(Debug, Args)]
pub(crate) struct ClockArgs {
    #[command(subcommand)]
    command: ClockCommand,
}

#[derive(Debug, Subcommand)]
enum ClockCommand {
    /// Show the node's clock and the confirmed time that retention uses.
    Show(ClientArgs),
    /// Confirm that the node's clock is correct. Retention then deletes the data that has expired by that
    /// clock, on all nodes.
    Confirm(ClientArgs),
}

pub(crate) async fn run(args: ClockArgs) -> Result<Exit> {
    let ClockStatus { now, confirmed } = match args.command {
        ClockCommand::Show(client) => Client::new(&client)?.get("/clock", &[]).await?,
        ClockCommand::Confirm(client) => Client::new(&client)?.order("/clock/confirm").await?,
    };
    print(format!("clock      {now}\nconfirmed  {}\n", confirmed.as_deref().unwrap_or("not yet")))?;
    Ok(Exit::Done)
}
