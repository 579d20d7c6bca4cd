//! `grapevine patterns`: groups similar lines and counts them.

use std::cmp::Reverse;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use reqwest::{Method, StatusCode};
use serde::Deserialize;

use super::changes::source_text;
use super::query::warn;
use super::search::{ALL_STREAMS, to_logql};
use super::service_label;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::print;
use crate::cli::output::table::TableArgs;
use crate::cli::output::terminal::eprint_row;
use crate::cli::time::TimeArgs;

/// The number of rows of a table without `--limit`.
const DEFAULT_LIMIT: usize = 30;

/// Arguments of `grapevine patterns`.
#[derive(Debug, Args)]
pub(crate) struct PatternsArgs {
    /// Search terms or a LogQL log query. The default is all lines.
    query: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Maximum number of patterns to print. 0 means no limit [default: 30, but 0 for CSV].
    #[arg(long)]
    limit: Option<usize>,
    #[command(flatten)]
    table: TableArgs,
}

#[derive(Deserialize)]
struct Response<T> {
    data: T,
    #[serde(default)]
    warnings: Vec<String>,
}

/// The result of `/messages`.
#[derive(Default, Deserialize)]
struct Messages {
    groups: Vec<Vec<Pattern>>,
    /// The preceding period, if it could be read.
    baseline: Option<serde_json::Value>,
    truncated: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Pattern {
    value: String,
    count: u64,
    baseline_count: u64,
    levels: Vec<String>,
    site: String,
    service: String,
    hosts: Vec<String>,
    host_count: usize,
}

/// A pattern in Loki's API. Each sample is a time and a count.
#[derive(Deserialize)]
struct LokiPattern {
    pattern: String,
    level: Option<String>,
    samples: Vec<(i64, u64)>,
}

pub(crate) async fn run(args: PatternsArgs) -> Result<Exit> {
    let query = match args.query.split_first() {
        Some((first, terms)) => to_logql(first, terms, false)?,
        None => ALL_STREAMS.to_owned(),
    };
    let now = SystemClock.now();
    let range = args.time.resolve(now)?;
    if let Some(note) = args.time.note(now) {
        eprint_row(&note);
    }

    let client = Client::new(&args.client)?;
    service_label::check_selectors(&client, &query, range).await;

    let Response { data, warnings } = Box::pin(fetch(&client, &query, range)).await?;
    let mut rows = data.rows();
    let total = rows.len();

    let limit = args.limit.unwrap_or(if args.table.is_csv() { 0 } else { DEFAULT_LIMIT });
    let is_cut = limit > 0 && total > limit;
    if is_cut {
        rows.truncate(limit);
    }
    rows.insert(0, ["LINES", "BEFORE", "LEVEL", "WHERE", "PATTERN"].map(String::from));
    print(args.table.format(&rows))?;

    if is_cut {
        eprint_row(&format!("note: showing {limit} of {total} patterns; use --limit 0 for all"));
    }
    if data.truncated {
        eprint_row("note: there are too many patterns to count all; narrow the search to see more");
    }
    Ok(warn(&warnings, Exit::Done))
}

/// Requests exact counts, or the patterns of Loki, which lacks `/messages`.
async fn fetch(client: &Client, query: &str, (start, end): (i64, i64)) -> Result<Response<Messages>> {
    let parameters = [("query", query.to_owned()), ("start", start.to_string()), ("end", end.to_string())];
    let request = client.request(Method::GET, "/messages").query(&parameters);
    let response = request.send().await.map_err(|error| client.unreachable(&error))?;

    if response.status() != StatusCode::NOT_FOUND {
        let body = client.check(response, Some(query)).await?.bytes().await.context("read the response")?;
        return serde_json::from_slice(&body)
            .with_context(|| format!("unexpected response from `{}/messages`", client.base()));
    }

    let loki: Response<Option<Vec<LokiPattern>>> = client.get("/loki/api/v1/patterns", &parameters).await?;
    eprint_row("note: this server lists only frequent patterns, and its counts can be estimates");
    Ok(Response { data: Messages::from_loki(loki.data.unwrap_or_default()), warnings: loki.warnings })
}

impl Messages {
    fn from_loki(patterns: Vec<LokiPattern>) -> Self {
        let convert = |LokiPattern { pattern, level, samples }: LokiPattern| Pattern {
            value: pattern,
            count: samples.iter().map(|(_, count)| *count).fold(0, u64::saturating_add),
            levels: level.into_iter().filter(|level| level != "unknown").collect(),
            ..Pattern::default()
        };
        Messages { groups: vec![patterns.into_iter().map(convert).collect()], ..Messages::default() }
    }

    /// The cells of each pattern, the most frequent first.
    fn rows(&self) -> Vec<[String; 5]> {
        let mut patterns: Vec<&Pattern> = self.groups.iter().flatten().collect();
        patterns.sort_by_key(|pattern| Reverse(pattern.count));

        let cells = |pattern: &Pattern| {
            [
                pattern.count.to_string(),
                if self.baseline.is_some() { pattern.baseline_count.to_string() } else { String::new() },
                pattern.levels.join(", "),
                source_text(&pattern.service, &pattern.hosts, pattern.host_count, &pattern.site),
                pattern.value.clone(),
            ]
        };
        patterns.into_iter().map(cells).collect()
    }
}
