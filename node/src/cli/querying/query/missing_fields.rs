//! Explains an empty result: finds the fields of a search that no selected line has.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use grapevine_logql::ast::LogExpr;
use grapevine_logql::parse::parse_log;
use grapevine_logql::quote::quote;
use grapevine_logql::search::{SEARCH_LABEL, field_names, text_of};
use serde_json::Value;
use tokio::time::timeout;

use crate::cli::client::Client;
use crate::cli::output::terminal::eprint_row;
use crate::cli::querying::long_range::length_limit;
use crate::cli::querying::pages::Pages;

/// The names of search terms that every line has a value for.
const NOT_FIELDS: [&str; 4] = ["word", "message", "level", "detected_level"];
/// The maximum number of fields that are checked. Each takes a query.
const FIELDS_MAX: usize = 8;
/// The time for all checks. A missing field is only known after the whole time range has been read.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Prints a note for each missing field. The result of the query is complete, so a failed check is not an error.
pub(super) async fn report(client: &Client, query: &str, range: (i64, i64)) {
    let _ = timeout(TIMEOUT, Box::pin(check(client, query, range))).await;
}

async fn check(client: &Client, query: &str, range: (i64, i64)) -> Result<()> {
    let log = parse_log(query)?;
    let mut names: BTreeSet<String> = log.stages.iter().filter_map(text_of).flat_map(field_names).collect();
    names.retain(|name| !NOT_FIELDS.contains(&name.as_str()));

    // Without any lines, the selector or the time range is the cause.
    let selector = LogExpr { selector: log.selector, stages: Vec::new() }.to_string();
    if names.is_empty() || !has_line(client, &selector, range).await? {
        return Ok(());
    }

    for name in names.iter().take(FIELDS_MAX) {
        let query = format!("{selector} | {SEARCH_LABEL}={}", quote(&format!("{name}:*")));

        if !has_line(client, &query, range).await? {
            eprint_row(&format!(
                "note: no selected line has the field `{name}`; check its name, or see `grapevine help formats`"
            ));
        }
    }
    Ok(())
}

async fn has_line(client: &Client, query: &str, (start, end): (i64, i64)) -> Result<bool> {
    let mut pages = Pages::new(start, end, false, 1, 1);

    while let Some(page) = pages.poll_next() {
        let parameters = [
            ("query", query.to_owned()),
            ("start", page.start.to_string()),
            ("end", page.end.to_string()),
            ("limit", "1".to_owned()),
        ];
        let response: Value = match client.get("/loki/api/v1/query_range", &parameters).await {
            Err(error) if length_limit(&error).is_some_and(|length| pages.limit_length(length)) => continue,
            response => response?,
        };
        if !response["data"]["result"][0].is_null() {
            return Ok(true);
        }

        ensure!(response["warnings"][0].is_null(), "the result is partial");
        pages.handle_answer(page, Vec::new()).map_err(anyhow::Error::msg)?;
    }
    Ok(false)
}
