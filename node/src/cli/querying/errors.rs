//! `grapevine errors`: lists the error messages of each service, the new ones first.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::changes::source_text;
use super::query::warn;
use super::search::{ALL_STREAMS, to_logql};
use super::service_label;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::{Cell, CsvArgs};
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{print, show_time_in, stdout_zone};
use crate::cli::time::TimeArgs;

/// The number of services that a note names.
const NAMES_MAX: usize = 5;

/// Arguments of `grapevine errors`.
#[derive(Debug, Args)]
pub(crate) struct ErrorsArgs {
    /// Search terms or a LogQL log query. The default is all errors.
    query: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Output format. JSON and CSV include a sample line and the query for the lines of each row.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    #[command(flatten)]
    csv: CsvArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Table,
    Json,
    Csv,
}

#[derive(Deserialize)]
struct Response {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Data {
    errors: Value,
    services: Vec<Service>,
    truncated: bool,
}

#[derive(Deserialize)]
struct Service {
    service: String,
    learning: bool,
}

#[derive(Deserialize)]
struct Row {
    service: String,
    message: String,
    hosts: Vec<String>,
    count: u64,
    first: String,
    last: String,
    new: bool,
    surge: Option<Value>,
    learning: bool,
    exact: bool,
    sample: Option<String>,
    query: String,
}

pub(crate) async fn run(mut args: ErrorsArgs) -> Result<Exit> {
    args.query.retain(|term| !term.trim().is_empty());
    let query: String = match args.query.split_first() {
        Some((first, terms)) => to_logql(first, terms, false)?,
        None => ALL_STREAMS.to_owned(),
    };
    let now: i64 = SystemClock.now();
    let range: (i64, i64) = args.time.resolve(now)?;
    if let Some(note) = args.time.note(now) {
        eprint_row(&note);
    }

    let client = Client::new(&args.client)?;
    service_label::check_selectors(&client, &query, range).await;

    let parameters = [("query", query), ("start", range.0.to_string()), ("end", range.1.to_string())];
    let Response { data, warnings } = client.get("/errors", &parameters).await?;
    let rows: Vec<Row> = Vec::deserialize(&data.errors).context("read the node's list of errors")?;

    let destination = Destination::stdout();
    let zone: TimeZone = args.time.timezone.unwrap_or_else(stdout_zone);
    print(match args.output {
        Format::Table if rows.is_empty() && warnings.is_empty() => {
            "No errors in this time range.\n".to_owned()
        }
        Format::Table if rows.is_empty() => "No errors in the available lines.\n".to_owned(),
        Format::Table => table(&rows, &zone),
        Format::Json => format!("{}\n", destination.json(&data.errors.to_string())),
        Format::Csv => csv_table(&rows, &zone, args.csv, destination),
    })?;

    if let Some(note) = learning_note(&data.services) {
        eprint_row(&note);
    }
    if data.truncated {
        eprint_row("note: there are too many error messages to list all; narrow the search to see more");
    }
    Ok(warn(&warnings, Exit::Done))
}

impl Row {
    fn status(&self) -> &'static str {
        match (self.new, self.exact, self.learning) {
            (true, true, _) => "new",
            (true, false, _) => "possibly new",
            (false, true, _) if self.surge.is_some() => "surging",
            (false, false, _) if self.surge.is_some() => "possibly surging",
            (false, _, true) => "learning",
            (false, _, false) => "known",
        }
    }

    fn times(&self, zone: &TimeZone) -> [String; 2] {
        [&self.first, &self.last].map(|text| {
            let nanoseconds: i64 = text.parse().unwrap_or(0);
            show_time_in(nanoseconds - nanoseconds % 1_000_000_000, zone)
        })
    }
}

fn table(rows: &[Row], zone: &TimeZone) -> String {
    let cells = |row: &Row| {
        let [first, _] = row.times(zone);
        let count = format!("{}{}", row.count, if row.exact { "" } else { "+" });
        let source: String = source_text(&row.service, &row.hosts, row.hosts.len(), "");

        [row.status(), &first, &count, &source, &row.message]
            .map(|cell| Destination::Terminal.row(cell).into_owned())
    };
    let header: [String; 5] = ["STATUS", "FIRST", "LINES", "WHERE", "MESSAGE"].map(String::from);

    aligned(&Vec::from_iter([header].into_iter().chain(rows.iter().map(cells))))
}

fn csv_table(rows: &[Row], zone: &TimeZone, csv: CsvArgs, destination: Destination) -> String {
    let names =
        ["status", "service", "message", "hosts", "lines", "accuracy", "first", "last", "sample", "query"];
    let mut text: String = csv.header(names, destination);

    for row in rows {
        let [first, last] = row.times(zone);
        let hosts: String = row.hosts.join(" ");
        let accuracy: &str = if row.exact { "exact" } else { "at least" };

        let mut cells = Vec::from([row.status(), &row.service, &row.message, &hosts].map(Cell::text));
        cells.push(Cell::Number(row.count as f64));
        cells.extend(
            [accuracy, &first, &last, row.sample.as_deref().unwrap_or_default(), &row.query].map(Cell::text),
        );
        text += &csv.row(cells, destination);
    }
    text
}

fn learning_note(services: &[Service]) -> Option<String> {
    let learning: Vec<&str> =
        services.iter().filter(|one| one.learning).map(|one| one.service.as_str()).collect();
    let mut names: String = learning[..learning.len().min(NAMES_MAX)].join(", ");
    if learning.len() > NAMES_MAX {
        names += &format!(" and {} more", learning.len() - NAMES_MAX);
    }

    (!learning.is_empty()).then(|| {
        format!(
            "note: errors are not reported as new until a service or its host has a week of logs: {names}"
        )
    })
}
