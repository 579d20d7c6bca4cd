//! Reads the lines of a log query in order: many as one export, and few in pages of Loki's API.

use anyhow::{Context, Result};
use serde::Deserialize;

use super::answer::{Answer, query_range};
use super::export::Export;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{Labels, StreamLine};
use crate::cli::querying::entry::Entry;
use crate::cli::querying::long_range::length_limit;
use crate::cli::querying::pages::Pages;

/// The default number of lines in a page. A query for more is an export.
const PAGE_LINES: usize = 1000;

/// A log query.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Request<'a> {
    pub(super) query: &'a str,
    /// ns. The end is excluded.
    pub(super) range: (i64, i64),
    pub(super) forward: bool,
    /// 0 means no limit.
    pub(super) limit: usize,
    /// Requests pages of this size, also for many lines.
    pub(super) page_lines: Option<usize>,
    /// Whether the labels of a line include its metadata and parsed fields.
    pub(super) has_fields: bool,
    /// The only parsed fields that are needed, unless it is empty.
    pub(super) fields: &'a [String],
    pub(super) has_summaries: bool,
    pub(super) has_plan: bool,
    /// Whether the audit trail should omit the filters, which may contain a secret that is to be deleted.
    pub(super) is_for_deletion: bool,
}

impl Request<'_> {
    pub(super) fn parameters(&self, (start, end): (i64, i64)) -> Vec<(&'static str, String)> {
        let direction = if self.forward { "forward" } else { "backward" };
        let mut parameters = vec![
            ("query", self.query.to_owned()),
            ("start", start.to_string()),
            ("end", end.to_string()),
            ("direction", direction.to_owned()),
        ];

        parameters.extend(self.has_summaries.then(|| ("summaries", "true".to_owned())));
        parameters.extend(self.has_plan.then(|| ("explain", "true".to_owned())));
        parameters.extend(self.is_for_deletion.then(|| ("purpose", "delete".to_owned())));
        parameters
    }
}

/// Some consecutive lines, and what the server has said about them.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) lines: Vec<StreamLine>,
    pub(super) warnings: Vec<String>,
    pub(super) explain: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct StreamResult {
    stream: Labels,
    values: Vec<Entry>,
}

enum Source {
    Pages(Pages),
    Export(Box<Export>),
}

/// A running log query.
pub(super) struct Lines<'a> {
    client: &'a Client,
    request: Request<'a>,
    source: Source,
}

impl<'a> Lines<'a> {
    pub(super) async fn open(client: &'a Client, request: Request<'a>) -> Result<Self> {
        let Request { range: (start, end), forward, limit, page_lines, .. } = request;
        let is_export =
            page_lines.is_none() && !request.has_plan && !(1..=PAGE_LINES).contains(&limit) && start < end;
        let export: Option<Export> = if is_export { Export::open(client, &request).await? } else { None };

        let source = match export {
            Some(export) => Source::Export(Box::new(export)),
            None => Source::Pages(Pages::new(start, end, forward, limit, page_lines.unwrap_or(PAGE_LINES))),
        };
        Ok(Lines { client, request, source })
    }

    pub(super) fn is_finished(&self) -> bool {
        match &self.source {
            Source::Pages(pages) => pages.poll_next().is_none(),
            Source::Export(export) => export.is_finished(),
        }
    }

    /// The next lines, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>> {
        match &mut self.source {
            Source::Pages(pages) => Box::pin(next_page(self.client, &self.request, pages)).await,
            Source::Export(export) => Box::pin(export.next(self.client, &self.request)).await,
        }
    }

    /// Whether there is a line beyond the limit, once that is reached.
    pub(super) async fn has_more(mut self) -> Result<bool> {
        match &mut self.source {
            Source::Pages(pages) if pages.has_surplus() => return Ok(true),
            Source::Export(export) if export.has_surplus() => return Ok(true),
            Source::Pages(pages) => pages.want_another(),
            Source::Export(export) => export.want_another(),
        }

        while let Some(Batch { lines, warnings, .. }) = self.next().await? {
            if !lines.is_empty() {
                return Ok(true);
            }
            if let Some(message) = warnings.into_iter().next() {
                return Err(incomplete(message).into());
            }
        }
        Ok(false)
    }
}

pub(super) fn incomplete(message: String) -> ExitError {
    ExitError { exit: Exit::Incomplete, message }
}

async fn next_page(client: &Client, request: &Request<'_>, pages: &mut Pages) -> Result<Option<Batch>> {
    while let Some(page) = pages.poll_next() {
        let mut parameters = request.parameters((page.start, page.end));
        parameters.push(("limit", page.limit.to_string()));
        parameters.extend(page.whole.then(|| ("cursor", "start".to_owned())));

        let Answer { data, warnings, access } = match query_range(client, request.query, &parameters).await {
            Err(error) if length_limit(&error).is_some_and(|length| pages.limit_length(length)) => continue,
            answer => answer?,
        };
        let streams = serde_json::from_value(data.result).context("parse the streams in the response")?;

        pages.handle_access(access).map_err(incomplete)?;
        let lines = pages.handle_entries(page, in_order(streams, request)?).map_err(incomplete)?;
        return Ok(Some(Batch { lines, warnings, explain: data.explain }));
    }
    Ok(None)
}

/// Merges the lines of all streams in timestamp order.
fn in_order(streams: Vec<StreamResult>, request: &Request<'_>) -> Result<Vec<StreamLine>> {
    let mut lines: Vec<StreamLine> = Vec::new();
    for StreamResult { stream, values } in streams {
        for entry in values {
            lines.push(entry.into_line(&stream, request.has_fields)?);
        }
    }

    // Stable: lines of one stream with one timestamp keep the server's order.
    if request.forward {
        lines.sort_by_key(|entry| entry.line.timestamp);
    } else {
        lines.sort_by_key(|entry| std::cmp::Reverse(entry.line.timestamp));
    }
    Ok(lines)
}
