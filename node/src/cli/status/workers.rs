//! `grapevine workers`: lists and controls a node's background workers.

use std::io::Write;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_base::workers::ALIASES;
use serde::Deserialize;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::out;
use crate::cli::output::terminal::Destination;

/// Arguments of `grapevine workers`.
#[derive(Debug, Args)]
pub(crate) struct WorkersArgs {
    #[command(subcommand)]
    order: Option<Order>,
    #[command(flatten)]
    client: ClientArgs,
}

/// The subcommands of `grapevine workers`.
#[derive(Debug, Subcommand)]
enum Order {
    /// List the workers (default).
    List,
    /// Pause a worker until it is resumed or the node restarts.
    Pause {
        /// Name of the worker.
        name: String,
    },
    /// Resume a paused worker.
    Resume {
        /// Name of the worker.
        name: String,
    },
    /// Run a worker now, and wait for it to finish.
    Run {
        /// Name of the worker.
        name: String,
    },
    /// Limit a worker's throughput until the node restarts.
    Rate {
        /// Name of the worker.
        name: String,
        /// Bytes per second, such as 10MB. 0 means no limit.
        bytes_per_s: String,
    },
}

/// A worker's status, as reported by the node.
#[derive(Debug, Deserialize)]
struct Row {
    name: String,
    about: String,
    state: String,
    paused: bool,
    done: u64,
    total: u64,
    rounds: u64,
    errors: u64,
    last_error: Option<String>,
    bytes: u64,
    bytes_per_s: Option<u64>,
}

/// Runs `grapevine workers`.
pub(crate) async fn run(args: WorkersArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let rows = match args.order.unwrap_or(Order::List) {
        Order::List => client.get::<Vec<Row>>("/workers", &[]).await?,
        Order::Pause { name } => vec![client.order(&format!("/workers/{name}/pause")).await?],
        Order::Resume { name } => vec![client.order(&format!("/workers/{name}/resume")).await?],
        Order::Run { name } => vec![client.order(&format!("/workers/{name}/run")).await?],
        Order::Rate { name, bytes_per_s } => {
            vec![client.order(&format!("/workers/{name}/rate?bytes_per_s={bytes_per_s}")).await?]
        }
    };
    let text: String = rows.iter().map(|row| show(row, Destination::stdout())).collect();
    out().write_all(text.as_bytes()).context("write to standard output")?;
    Ok(Exit::Done)
}

fn show(row: &Row, destination: Destination) -> String {
    // Scripts keep getting the names that the API and the metrics use.
    let (name, width) = match destination {
        Destination::Terminal => {
            let alias = ALIASES.iter().find(|(_, name)| *name == row.name);
            (alias.map_or(row.name.as_str(), |(alias, _)| *alias), 14)
        }
        Destination::Other => (row.name.as_str(), 10),
    };
    let state = if row.paused && row.state != "working" { "paused" } else { &row.state };
    let unit = if row.rounds == 1 { "round" } else { "rounds" };
    let mut line = format!("{name:<width$} {state:<8} {:>6} {unit}", row.rounds);
    if row.state == "working" && row.total > 0 {
        line += &format!(", {} of {} steps", row.done, row.total);
    }
    if row.errors > 0 {
        line += &format!(", {} failed", row.errors);
    }
    if row.bytes > 0 {
        line += &format!(", {} transferred", grapevine_server::api::admin::ring::size(row.bytes));
    }
    if let Some(rate) = row.bytes_per_s {
        line += &format!(", limited to {}/s", grapevine_base::config::units::ByteSize(rate));
    }
    line += &format!("  {}\n", row.about);
    if let Some(error) = &row.last_error {
        line += &format!("{:width$} last failure: {error}\n", "");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{Destination, Row, show};

    #[test]
    fn a_row_says_how_far_it_is_and_what_went_wrong() {
        let json = r#"{"name":"merge","about":"merges","state":"working","paused":true,"done":1,"total":3,
            "rounds":7,"errors":2,"last_error":"no room","bytes":2097152,"bytes_per_s":1048576}"#;
        let row: Row = serde_json::from_str(json).unwrap();
        let text = "merge      working       7 rounds, 1 of 3 steps, 2 failed, 2.0 MB transferred, limited \
            to 1MB/s  merges\n           \
                    last failure: no room\n";
        assert_eq!(show(&row, Destination::Other), text);
        assert!(show(&Row { state: "waiting".into(), ..row }, Destination::Other).contains("paused"));
    }
}
