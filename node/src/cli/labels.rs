//! `grapevine labels` and `grapevine series`.

use std::io::{self, Write};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use serde::Deserialize;

use super::arguments::{ClientArgs, RangeArgs};
use super::client::Client;
use super::exit::Exit;
use super::output::{LabelMap, out, show};
use super::query::warn;
use super::terminal::Destination;

/// Arguments of `grapevine labels`.
#[derive(Debug, Args)]
pub struct LabelsArgs {
    /// Label whose values to list. Without it, the label names are listed.
    name: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    range: RangeArgs,
    /// Include only streams that match this selector, such as '{app="api"}'.
    #[arg(long, value_name = "SELECTOR")]
    query: Option<String>,
}

/// Arguments of `grapevine series`.
#[derive(Debug, Args)]
pub struct SeriesArgs {
    /// Stream selector, such as '{app="api"}'. The default matches all streams.
    #[arg(default_value = "{}")]
    selector: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    range: RangeArgs,
}

#[derive(Debug, Deserialize)]
struct Answer<T> {
    #[serde(default = "Vec::new")]
    data: Vec<T>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// Runs `grapevine labels`.
pub async fn labels(args: LabelsArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let mut parameters = bounds(&args.range)?;
    parameters.extend(args.query.map(|query| ("query", query)));
    let path = match &args.name {
        Some(name) => format!("/loki/api/v1/label/{name}/values"),
        None => "/loki/api/v1/labels".to_owned(),
    };
    let answer: Answer<String> = client.get(&path, &parameters).await?;
    print(answer.data, &answer.warnings)
}

/// Runs `grapevine series`.
pub async fn series(args: SeriesArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let mut parameters = bounds(&args.range)?;
    parameters.push(("match[]", args.selector));
    let answer: Answer<LabelMap> = client.get("/loki/api/v1/series", &parameters).await?;
    let mut rows: Vec<String> = answer.data.iter().map(show).collect();
    rows.sort();
    print(rows, &answer.warnings)
}

fn bounds(range: &RangeArgs) -> Result<Vec<(&'static str, String)>> {
    let (start, end) = range.resolve(SystemClock.now())?;
    Ok(vec![("start", start.to_string()), ("end", end.to_string())])
}

fn print(rows: Vec<String>, warnings: &[String]) -> Result<Exit> {
    let (mut out, destination) = (io::BufWriter::new(out()), Destination::stdout());
    for row in rows {
        writeln!(out, "{}", destination.row(&row)).context("write to standard output")?;
    }
    out.flush().context("write to standard output")?;
    Ok(warn(warnings, Exit::Done))
}
