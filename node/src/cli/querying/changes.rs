//! `grapevine changes`: shows how a time range differs from an earlier one.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::query::warn;
use super::search::to_logql;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::{self, Cell};
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{print, show_time_in, stdout_zone};
use crate::cli::time::TimeArgs;

const ALL_LINES: &str = r#"{service_name=~".+"} | __search__="""#;

/// Arguments of `grapevine changes`.
#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Search terms or a LogQL log query. The default is all lines.
    query: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Compare with the preceding period, or with the same time a day or a week before.
    #[arg(long, default_value = "previous", value_parser = ["previous", "day", "week"])]
    baseline: String,
    /// Also list recurring differences and rare messages. JSON always has them.
    #[arg(long)]
    all: bool,
    /// Output format. JSON and CSV include the query for the lines of each row.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Table,
    Json,
    Csv,
}

#[derive(Deserialize)]
struct Response {
    data: Value,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Comparison {
    selected: Period,
    baseline: Period,
    count: u64,
    baseline_count: u64,
    exact: bool,
    truncated: bool,
    changes: Vec<Change>,
    ordinary: Vec<Change>,
}

#[derive(Deserialize)]
struct Period {
    start: String,
    end: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    #[serde(rename = "change")]
    direction: String,
    verdict: String,
    kind: String,
    name: String,
    value: String,
    count: u64,
    baseline_count: u64,
    query: String,
    related: Vec<Change>,
}

pub(crate) async fn run(mut args: ChangesArgs) -> Result<Exit> {
    args.query.retain(|term| !term.trim().is_empty());
    let query = match args.query.split_first() {
        Some((first, terms)) => to_logql(first, terms, false)?,
        None => ALL_LINES.to_owned(),
    };
    let (start, end) = args.time.resolve(SystemClock.now())?;
    let parameters = [
        ("query", query),
        ("start", start.to_string()),
        ("end", end.to_string()),
        ("baseline", args.baseline),
    ];

    let response: Response = Client::new(&args.client)?.get("/changes", &parameters).await?;
    let mut comparison = Comparison::deserialize(&response.data).context("read the node's comparison")?;
    if args.all {
        comparison.changes.append(&mut comparison.ordinary);
    }

    let destination = Destination::stdout();
    let zone = args.time.timezone.unwrap_or_else(stdout_zone);
    print(match args.output {
        Format::Table => comparison.summary(&zone) + &comparison.table(),
        Format::Json => format!("{}\n", destination.json(&response.data.to_string())),
        Format::Csv => comparison.csv(destination),
    })?;

    if comparison.truncated {
        eprint_row(
            "note: there are too many messages or changes to consider all; narrow the search to see more",
        );
    }
    Ok(warn(&response.warnings, Exit::Done))
}

impl Comparison {
    fn show_count(&self, count: u64) -> String {
        format!("{count}{}", if self.exact { "" } else { "+" })
    }

    fn summary(&self, zone: &TimeZone) -> String {
        let time = |text: &str| {
            let nanoseconds: i64 = text.parse().unwrap_or(0);
            show_time_in(nanoseconds - nanoseconds % 1_000_000_000, zone)
        };
        let row = |name: &str, Period { start, end }: &Period, count: u64| {
            let unit = if count == 1 { "line" } else { "lines" };
            format!("{name}  {} to {}  {} {unit}\n", time(start), time(end), self.show_count(count))
        };

        row("selected", &self.selected, self.count)
            + &row("baseline", &self.baseline, self.baseline_count)
            + "\n"
    }

    fn table(&self) -> String {
        let cells = |direction: String, indent: &str, change: &Change| {
            let what = indent.to_owned() + &self.describe(change);
            [direction, self.show_count(change.count), self.show_count(change.baseline_count), what]
                .map(|cell| Destination::Terminal.row(&cell).into_owned())
        };

        let mut rows = vec![["CHANGE", "LINES", "BEFORE", "WHAT"].map(String::from)];
        for change in &self.changes {
            let direction = match change.verdict.as_str() {
                "significant" => change.direction.clone(),
                verdict => format!("{} ({verdict})", change.direction),
            };
            rows.push(cells(direction, "", change));
            rows.extend(change.related.iter().map(|related| cells(String::new(), "  ", related)));
        }

        let table = match (self.changes.is_empty(), self.exact) {
            (true, true) if self.count == 0 && self.baseline_count == 0 => {
                "No lines match in either period. Check the search and the time range.\n".to_owned()
            }
            (true, true) => "Nothing stands out.\n".to_owned(),
            (true, false) => "Nothing stands out in the available lines.\n".to_owned(),
            (false, _) => aligned(&rows),
        };
        match self.ordinary.len() {
            0 => table,
            hidden => format!("{table}\nRecurring or rare differences: {hidden}. Add --all to list them.\n"),
        }
    }

    fn describe(&self, change: &Change) -> String {
        match change.kind.as_str() {
            "message" => change.value.clone(),
            "total" => "all lines".to_owned(),
            _ => {
                let now = share(change.count, self.count);
                let before = share(change.baseline_count, self.baseline_count);
                format!("{}={} ({now} of lines, before {before})", change.name, change.value)
            }
        }
    }

    /// Related changes have the rank of their row.
    fn csv(&self, destination: Destination) -> String {
        let names = [
            "rank",
            "change",
            "verdict",
            "kind",
            "name",
            "value",
            "lines",
            "lines before",
            "accuracy",
            "query",
        ];
        let accuracy = if self.exact { "exact" } else { "at least" };

        let mut text = csv::header(names, destination);
        for (rank, row) in (1..).zip(&self.changes) {
            for change in [row].into_iter().chain(&row.related) {
                let Change { direction, verdict, kind, name, value, query, .. } = change;

                let mut cells = vec![Cell::Number(f64::from(rank))];
                cells.extend([direction, verdict, kind, name, value].map(Cell::text));
                cells.extend([change.count, change.baseline_count].map(|count| Cell::Number(count as f64)));
                cells.extend([Cell::text(accuracy), Cell::text(query)]);
                text += &csv::row(cells, destination);
            }
        }
        text
    }
}

/// A percentage that is 0 or 100 only if that is exact.
fn share(part: u64, whole: u64) -> String {
    match 100.0 * part as f64 / whole.max(1) as f64 {
        percent if part > 0 && percent < 1.0 => "<1%".to_owned(),
        percent if part < whole && percent > 99.0 => ">99%".to_owned(),
        percent => format!("{percent:.0}%"),
    }
}
