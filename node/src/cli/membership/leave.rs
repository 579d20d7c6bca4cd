//! `grapevine leave`: decommissions a node, which hands its data off and leaves the cluster.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use grapevine_server::api::admin::ops::LEFT_AND_RUNNING;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};

/// How often the command checks whether the node is still running.
const LOOK: Duration = Duration::from_secs(1);

/// Arguments of `grapevine leave`.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Return immediately instead of waiting for the decommission to finish.
    #[arg(long)]
    no_wait: bool,
}

/// Runs `grapevine leave`.
///
/// # Errors
/// The node is unreachable, is not in a cluster, or failed to hand off its data.
pub(crate) async fn run(args: LeaveArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    if args.no_wait {
        client.post("/leave", "text/plain", Vec::new()).await?;
        return Ok(Exit::Done);
    }
    eprintln!("decommissioning; waiting until the node has handed off its data");
    // Only the response distinguishes a handoff from a failure or a crash.
    if client.post_for_text("/leave?wait=true").await? == LEFT_AND_RUNNING {
        eprint!("{LEFT_AND_RUNNING}");
        return Ok(Exit::Done);
    }
    loop {
        tokio::time::sleep(LOOK).await;
        let answer = client.get::<serde_json::Value>("/loki/api/v1/status/buildinfo", &[]).await;
        match answer.map_err(|error| error.downcast::<ExitError>()) {
            Ok(_) => {}
            // The node has stopped listening.
            Err(Ok(ExitError { exit: Exit::Unreachable, .. })) => return Ok(Exit::Done),
            Err(Ok(error)) => return Err(error.into()),
            Err(Err(error)) => return Err(error),
        }
    }
}
