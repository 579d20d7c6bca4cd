//! `grapevine problems` and `grapevine summary`: what is broken now, and what happened in a time range.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::changes::source_text;
use super::query::warn;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{print, show_time_in, stdout_zone};
use crate::cli::time::TimeArgs;

/// Arguments of `grapevine problems`.
#[derive(Debug, Args)]
pub(crate) struct ProblemsArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Output format. JSON includes the errors of each problem, and the query for its lines.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// Arguments of `grapevine summary`.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.default_value("24h")))]
pub(crate) struct SummaryArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Table,
    Json,
}

#[derive(Deserialize)]
struct Response<T> {
    data: T,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct List {
    problems: Value,
    truncated: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Problem {
    kind: String,
    summary: String,
    first: Option<String>,
    service: String,
    hosts: Vec<String>,
    muted: bool,
}

#[derive(Deserialize)]
struct Summary {
    title: String,
    text: String,
}

pub(crate) async fn list(args: ProblemsArgs) -> Result<Exit> {
    let Response::<List> { data, warnings } = Client::new(&args.client)?.get("/problems", &[]).await?;
    let problems: Vec<Problem> =
        Vec::deserialize(&data.problems).context("read the node's list of problems")?;

    print(match args.output {
        Format::Table if problems.is_empty() && warnings.is_empty() => "No open problems.\n".to_owned(),
        Format::Table if problems.is_empty() => "No open problems in the available lines.\n".to_owned(),
        Format::Table => table(&problems, &stdout_zone()),
        Format::Json => format!("{}\n", Destination::stdout().json(&data.problems.to_string())),
    })?;

    if data.truncated {
        eprint_row("note: there are too many problems to list all");
    }
    Ok(warn(&warnings, Exit::Done))
}

fn table(problems: &[Problem], zone: &TimeZone) -> String {
    let cells = |problem: &Problem| {
        let first: Option<i64> = problem.first.as_ref().and_then(|text| text.parse().ok());
        let since: String = first.map(|at| show_time_in(at - at % 1_000_000_000, zone)).unwrap_or_default();
        let kind = format!("{}{}", problem.kind, if problem.muted { " (muted)" } else { "" });
        let place: String = if problem.service.is_empty() {
            String::new()
        } else {
            source_text(&problem.service, &problem.hosts, problem.hosts.len(), "")
        };

        [&since, &kind, &place, &problem.summary].map(|cell| Destination::Terminal.row(cell).into_owned())
    };
    let header: [String; 4] = ["SINCE", "KIND", "WHERE", "CAUSE"].map(String::from);

    aligned(&Vec::from_iter([header].into_iter().chain(problems.iter().map(cells))))
}

pub(crate) async fn summarize(args: SummaryArgs) -> Result<Exit> {
    let (start, end) = args.time.resolve(SystemClock.now())?;
    let zone: String = args.time.zone().iana_name().unwrap_or_default().to_owned();

    let parameters = [("start", start.to_string()), ("end", end.to_string()), ("timezone", zone)];
    let Response::<Summary> { data, warnings } =
        Client::new(&args.client)?.get("/summary", &parameters).await?;

    let rows = data.title.lines().chain(data.text.lines());
    print(String::from_iter(rows.map(|row| format!("{}\n", Destination::Terminal.row(row)))))?;
    Ok(warn(&warnings, Exit::Done))
}
