//! `grapevine alert`: lists the firing and past alerts, and tests the delivery of notifications.

use std::io::{self, Write};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::history::{self, HistoryArgs};
use super::silence::{print_list, time_cell};
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::table::TableArgs;
use crate::cli::output::terminal::Destination;
use crate::cli::output::{LabelMap, show};

/// The start of the response of a node that has nothing to test.
const NO_RECEIVERS: &str = "no receivers are configured";

/// Arguments of `grapevine alert`.
#[derive(Debug, Args)]
pub(crate) struct AlertArgs {
    #[command(subcommand)]
    command: AlertCommand,
}

/// The subcommands of `grapevine alert`.
#[derive(Debug, Subcommand)]
enum AlertCommand {
    /// List the firing alerts. Use `grapevine silence` to mute them.
    List {
        #[command(flatten)]
        client: ClientArgs,
        /// Print the alerts as JSON.
        #[arg(long, conflicts_with = "output")]
        json: bool,
        #[command(flatten)]
        table: TableArgs,
    },
    /// List the alerts that fired in a time range, including those that have ended.
    History(Box<HistoryArgs>),
    /// Send a test notification to each receiver and Alertmanager.
    Test {
        #[command(flatten)]
        client: ClientArgs,
        /// Test only this receiver.
        #[arg(value_name = "RECEIVER")]
        receiver: Option<String>,
    },
}

#[derive(Deserialize)]
struct Outcome {
    receiver: String,
    error: Option<String>,
}

/// Runs `grapevine alert`.
///
/// # Errors
/// The node cannot be reached, or has no such receiver.
pub(crate) async fn run(args: AlertArgs) -> Result<Exit> {
    match args.command {
        AlertCommand::List { client, json, table } => {
            let mut alerts: Vec<Value> =
                Client::new(&client)?.get("/alertmanager/api/v2/alerts", &[]).await?;
            alerts.sort_by_cached_key(|alert| {
                (alert["labels"]["alertname"].to_string(), alert["labels"].to_string())
            });
            print_list(&alerts, json, table, ["ALERT", "STATE", "SINCE", "LABELS"], row)?;
            Ok(Exit::Done)
        }
        AlertCommand::History(args) => history::run(*args).await,
        AlertCommand::Test { client, receiver } => send_test(client, receiver).await,
    }
}

fn row(alert: &Value, zone: &TimeZone) -> Result<[String; 4]> {
    let mut labels = LabelMap::deserialize(&alert["labels"])?;
    let name = labels.remove("alertname").unwrap_or_default();
    let state = if alert["status"]["state"] == "suppressed" { "silenced" } else { "firing" };
    Ok([name, state.to_owned(), time_cell(&alert["startsAt"], zone)?, show(&labels)])
}

async fn send_test(client: ClientArgs, receiver: Option<String>) -> Result<Exit> {
    let path = match receiver {
        None => "/alerts/test".to_owned(),
        Some(receiver) => {
            let name = url::form_urlencoded::byte_serialize(receiver.as_bytes()).collect::<String>();
            format!("/alerts/test?receiver={name}")
        }
    };
    let client = Client::new(&client)?;
    let outcomes: Vec<Outcome> = match client.order(&path).await {
        Err(error) if error.to_string().contains(NO_RECEIVERS) => {
            return Err(advise_on_receivers(&client).await.map_or(error, Into::into));
        }
        outcomes => outcomes?,
    };

    let mut out = io::stdout().lock();
    for Outcome { receiver, error } in &outcomes {
        match error {
            None => writeln!(out, "{receiver}: sent"),
            Some(error) => writeln!(out, "{receiver}: NOT sent: {}", Destination::stdout().message(error)),
        }
        .context("write to standard output")?;
    }
    let all = outcomes.iter().all(|outcome| outcome.error.is_none());
    Ok(if all { Exit::Done } else { Exit::Failed })
}

/// Says how to add the first receiver. Returns `None` if the node's configuration is not available.
async fn advise_on_receivers(client: &Client) -> Option<ExitError> {
    let config: toml::Table = client.text("/config").await.ok()?.parse().ok()?;
    let fix = match config.get("rules")?.get("receivers")?.as_str()? {
        "" => "set `rules.receivers` or `rules.alertmanager_url`".to_owned(),
        path => format!("add one to `{path}` on the node"),
    };

    let message = format!(
        "{NO_RECEIVERS}; {fix}, then run `systemctl reload grapevine` or send SIGHUP. If you have done that, \
         `grapevine config check` shows the error"
    );
    Some(ExitError { exit: Exit::Refused, message })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_row_says_whether_the_alert_is_silenced() {
        for (state, expected) in [("active", "firing"), ("suppressed", "silenced")] {
            let labels = json!({"alertname": "A", "host": "b"});
            let alert =
                json!({"labels": labels, "status": {"state": state}, "startsAt": "2026-01-01T00:00:00Z"});
            let [name, state, _, labels] = super::row(&alert, &super::TimeZone::UTC).unwrap();
            assert_eq!([name, state, labels], ["A", expected, r#"{host="b"}"#]);
        }
    }
}
