//! `grapevine alert history`: lists the alerts that fired in a time range.

use anyhow::Result;
use clap::{Args, ValueEnum};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::silence::time_cell;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::table::TableArgs;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{LabelMap, print, show, stdout_zone};
use crate::cli::querying::query::warn;
use crate::cli::time::TimeArgs;

// The arguments of `grapevine alert history`. A doc comment here would replace the description of the command.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.default_value("24h")))]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Maximum number of alerts to print.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    /// Print the alerts as JSON, with their annotations and all their lines.
    #[arg(long, conflicts_with = "output")]
    json: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    csv: CsvArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Plain text.
    #[default]
    Table,
    /// CSV for spreadsheets.
    Csv,
    /// The alerts with their annotations and all their lines.
    Json,
}

#[derive(Deserialize)]
struct Response {
    data: History,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct History {
    alerts: Vec<Value>,
    truncated: bool,
}

pub(super) async fn run(args: HistoryArgs) -> Result<Exit> {
    let now: i64 = SystemClock.now();
    let (start, end) = args.time.resolve(now)?;
    if let Some(note) = args.time.note(now) {
        eprint_row(&note);
    }

    let parameters =
        [("start", start.to_string()), ("end", end.to_string()), ("limit", args.limit.to_string())];
    let Response { data, warnings } = Client::new(&args.client)?.get("/alerts/history", &parameters).await?;

    let text: String = match if args.json { Format::Json } else { args.output } {
        Format::Json => {
            format!("{}\n", Destination::stdout().json(&serde_json::to_string_pretty(&data.alerts)?))
        }
        Format::Csv => args.csv.table(&rows(&data.alerts, &args.time.zone())?),
        Format::Table => {
            let zone: TimeZone = args.time.timezone.clone().unwrap_or_else(stdout_zone);
            TableArgs::default().format(&rows(&data.alerts, &zone)?)
        }
    };
    print(text)?;

    if data.truncated {
        eprint_row("note: only the latest alerts are listed; raise --limit, or narrow the time range");
    }
    Ok(warn(&warnings, Exit::Done))
}

fn rows(alerts: &[Value], zone: &TimeZone) -> Result<Vec<[String; 5]>> {
    let mut rows: Vec<[String; 5]> =
        vec![["ALERT", "SINCE", "ENDED", "LABELS", "LAST LINE"].map(String::from)];

    for alert in alerts {
        let mut labels = LabelMap::deserialize(&alert["labels"])?;
        let last: Option<&str> = alert["lines"].as_array().and_then(|lines| lines.last()?["line"].as_str());

        rows.push([
            labels.remove("alertname").unwrap_or_default(),
            time_cell(&alert["since"], zone)?,
            if alert["ended"].is_null() { "firing".to_owned() } else { time_cell(&alert["ended"], zone)? },
            show(&labels),
            last.unwrap_or_default().to_owned(),
        ]);
    }
    Ok(rows)
}
