//! `grapevine labels` and `grapevine series`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::arguments::{ClientArgs, RangeArgs};
use super::client::Client;
use super::exit::Exit;
use super::long_range::{length_limit, parts};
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
    let path = match &args.name {
        Some(name) => format!("/loki/api/v1/label/{name}/values"),
        None => "/loki/api/v1/labels".to_owned(),
    };
    let answer: Answer<String> =
        list(&client, &path, args.query.map(|query| ("query", query)), &args.range).await?;
    print(answer.data, &answer.warnings)
}

/// Runs `grapevine series`.
pub async fn series(args: SeriesArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let answer: Answer<LabelMap> =
        list(&client, "/loki/api/v1/series", Some(("match[]", args.selector)), &args.range).await?;
    let mut rows: Vec<String> = answer.data.iter().map(show).collect();
    rows.sort();
    print(rows, &answer.warnings)
}

/// Requests a list, in parts if the time range is too long.
async fn list<T: DeserializeOwned + Ord>(
    client: &Client,
    path: &str,
    selector: Option<(&'static str, String)>,
    range: &RangeArgs,
) -> Result<Answer<T>> {
    let parameters = |(start, end): (i64, i64)| -> Vec<(&str, String)> {
        [("start", start.to_string()), ("end", end.to_string())].into_iter().chain(selector.clone()).collect()
    };
    let range = range.resolve(SystemClock.now())?;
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
