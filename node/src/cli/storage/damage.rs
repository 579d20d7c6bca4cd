//! `grapevine damage`: lists the data that a node could not repair, and acknowledges its loss.

use std::io::Write;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_server::api::admin::damage::DamageResponse;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::out;

const ADVICE: &str = "Restore damaged packs from a backup; the node uses them without a restart.\n\
    If the data is permanently lost, run `grapevine damage acknowledge`.\n";

/// Arguments of `grapevine damage`.
#[derive(Debug, Args)]
pub(crate) struct DamageArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the damaged data (default). Exits with code 5 if any of it is not acknowledged.
    List,
    /// Accept all listed damage as permanent, which clears it from `doctor` and from the alerts.
    Acknowledge,
}

/// Runs `grapevine damage`.
pub(crate) async fn run(args: DamageArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let is_acknowledged = matches!(args.action, Some(Action::Acknowledge));
    let DamageResponse { report, lost_days } = match args.action.unwrap_or(Action::List) {
        Action::List => client.get("/damage", &[]).await?,
        Action::Acknowledge => client.order("/damage/acknowledge").await?,
    };
    let packs = report.packs.iter().map(|(key, pack)| {
        (format!("pack {key}: {}", pack.reason.as_deref().unwrap_or_default()), pack.acknowledged)
    });
    let items: Vec<_> = packs
        .chain(report.wal.values().map(|loss| (loss.description(), loss.acknowledged)))
        .chain(lost_days.map(|text| (text, is_acknowledged)))
        .collect();
    let line = |(text, acknowledged): &(String, bool)| {
        format!("{text}{}\n", if *acknowledged { " (acknowledged)" } else { "" })
    };
    let is_open = items.iter().any(|(_, acknowledged)| !acknowledged);
    let mut text: String = items.iter().map(line).collect();
    if items.is_empty() {
        text.push_str("This node has found no damage.\n");
    } else if is_open {
        text.push_str(ADVICE);
    }
    out().write_all(text.as_bytes()).context("write to standard output")?;
    Ok(if is_open { Exit::Incomplete } else { Exit::Done })
}
