//! `grapevine labels` and `grapevine series`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::long_range::{length_limit, parts};
use super::query::warn;
use super::service_label::{self, SERVICE};
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::CsvArgs;
use crate::cli::output::table::TableArgs;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{self, LabelMap, out, show};
use crate::cli::time::TimeArgs;

/// Arguments of `grapevine labels`.
#[derive(Debug, Args)]
pub(crate) struct LabelsArgs {
    /// Label whose values to list. Without it, the label names are listed.
    name: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    range: TimeArgs,
    #[command(flatten)]
    table: TableArgs,
    /// Include only streams that match this selector, such as '{host="web-1"}'.
    #[arg(long, value_name = "SELECTOR")]
    query: Option<String>,
}

/// Arguments of `grapevine series`.
#[derive(Debug, Args)]
pub(crate) struct SeriesArgs {
    /// Stream selector, such as '{host="web-1"}'. The default matches all streams.
    #[arg(default_value = "{}")]
    selector: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    range: TimeArgs,
    #[command(flatten)]
    table: TableArgs,
}

#[derive(Debug, Deserialize)]
struct Answer<T> {
    #[serde(default = "Vec::new")]
    data: Vec<T>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// Runs `grapevine labels`.
pub(crate) async fn labels(args: LabelsArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let path = match &args.name {
        Some(name) => format!("/loki/api/v1/label/{name}/values"),
        None => "/loki/api/v1/labels".to_owned(),
    };
    let answer: Answer<String> =
        list(&client, &path, args.query.map(|query| ("query", query)), &args.range).await?;
    if answer.data.is_empty() && args.name.as_deref() == Some(SERVICE) {
        service_label::check(&client, args.range.resolve(SystemClock.now())?).await;
    }

    if args.table.is_csv() {
        let header = args.name.unwrap_or_else(|| "label".to_owned());
        let rows = [header].into_iter().chain(answer.data).map(|cell| vec![cell]);
        return print_csv(args.table.csv, &Vec::from_iter(rows), &answer.warnings);
    }
    print(answer.data, &answer.warnings)
}

/// Runs `grapevine series`.
pub(crate) async fn series(args: SeriesArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let answer: Answer<LabelMap> =
        list(&client, "/loki/api/v1/series", Some(("match[]", args.selector)), &args.range).await?;

    if args.table.is_csv() {
        return print_csv(args.table.csv, &series_rows(answer.data), &answer.warnings);
    }

    let mut rows: Vec<String> = answer.data.iter().map(show).collect();
    rows.sort();
    print(rows, &answer.warnings)
}

/// A header with all label names, and a row for each stream.
fn series_rows(mut streams: Vec<LabelMap>) -> Vec<Vec<String>> {
    streams.sort();
    let names: BTreeSet<String> = streams.iter().flat_map(LabelMap::keys).cloned().collect();

    let mut rows = vec![Vec::from_iter(names.clone())];
    for mut labels in streams {
        rows.push(names.iter().map(|name| labels.remove(name).unwrap_or_default()).collect());
    }
    rows
}

/// Requests a list, in parts if the time range is too long.
async fn list<T: DeserializeOwned + Ord>(
    client: &Client,
    path: &str,
    selector: Option<(&'static str, String)>,
    range: &TimeArgs,
) -> Result<Answer<T>> {
    let parameters = |(start, end): (i64, i64)| -> Vec<(&str, String)> {
        [("start", start.to_string()), ("end", end.to_string())].into_iter().chain(selector.clone()).collect()
    };

    let now = SystemClock.now();
    if let Some(note) = range.note(now) {
        eprint_row(&note);
    }

    let range = range.resolve(now)?;
    if let Some((_, selector)) = &selector {
        service_label::check_selectors(client, selector, range).await;
    }

    let length = match client.get(path, &parameters(range)).await {
        Ok(answer) => return Ok(answer),
        Err(error) => length_limit(&error).ok_or(error)?,
    };
    let (mut data, mut warnings) = (BTreeSet::new(), BTreeSet::new());
    for part in parts(range, length, 0) {
        let answer: Answer<T> = client.get(path, &parameters(part)).await?;
        data.extend(answer.data);
        warnings.extend(answer.warnings);
    }
    Ok(Answer { data: Vec::from_iter(data), warnings: Vec::from_iter(warnings) })
}

fn print(rows: Vec<String>, warnings: &[String]) -> Result<Exit> {
    let (mut out, destination) = (io::BufWriter::new(out()), Destination::stdout());
    for row in rows {
        writeln!(out, "{}", destination.row(&row)).context("write to standard output")?;
    }
    out.flush().context("write to standard output")?;
    Ok(warn(warnings, Exit::Done))
}

fn print_csv(csv: CsvArgs, rows: &[Vec<String>], warnings: &[String]) -> Result<Exit> {
    output::print(csv.table(rows))?;
    Ok(warn(warnings, Exit::Done))
}
