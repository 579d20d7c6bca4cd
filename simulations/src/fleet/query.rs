//! The queries that clients send to a hub, and their responses.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::workload::Entry;

pub(super) const SECOND: i64 = 1_000_000_000;
/// The text that queries with a line filter search for.
pub(super) const ERROR: &str = "level=error";

#[derive(Clone, Debug)]
pub(super) struct Query {
    pub(super) kind: Kind,
    /// The selected site, or `None` for all.
    pub(super) site: Option<String>,
    /// Whether it reads only the forwarded lines at the hub.
    pub(super) only_copies: bool,
    pub(super) only_errors: bool,
    /// For metric queries, both ends are whole seconds, which no line has as its timestamp.
    pub(super) time: Range<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The newest lines, up to this limit.
    Lines(usize),
    Count,
    Bytes,
}

impl Query {
    pub(super) fn selects(&self, site: &str) -> bool {
        self.site.as_ref().is_none_or(|selected| selected == site)
    }

    pub(super) fn logql(&self) -> String {
        let site = self.site.as_ref().map(|site| format!(", site=\"{site}\"")).unwrap_or_default();
        let copies = if self.only_copies { ", __forwarded__=\"true\"" } else { "" };
        let filter = if self.only_errors { format!(" |= \"{ERROR}\"") } else { String::new() };
        let lines = format!("{{job=\"fleet\"{site}{copies}}}{filter}");
        let seconds = (self.time.end - self.time.start) / SECOND;
        match self.kind {
            Kind::Lines(_) => lines,
            Kind::Count => format!("sum by (site) (count_over_time({lines} [{seconds}s]))"),
            Kind::Bytes => format!("sum by (site) (bytes_over_time({lines} [{seconds}s]))"),
        }
    }

    /// The path and parameters of the request.
    pub(super) fn target(&self) -> String {
        let query: String = self.logql().bytes().map(|byte| format!("%{byte:02X}")).collect();
        let Range { start, end } = self.time;
        match self.kind {
            Kind::Lines(limit) => {
                format!("/loki/api/v1/query_range?query={query}&start={start}&end={end}&limit={limit}")
            }
            Kind::Count | Kind::Bytes => format!("/loki/api/v1/query?query={query}&time={end}"),
        }
    }
}

/// A query result, by the value of the label `site`.
#[derive(Debug, Default)]
pub(super) struct Response {
    /// Each entry with the value of its label `app`.
    pub(super) lines: BTreeMap<String, Vec<(String, Entry)>>,
    pub(super) values: BTreeMap<String, u64>,
    pub(super) warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Body {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Data {
    result: Vec<Series>,
}

/// A stream with its entries, or a sample of an instant vector.
#[derive(Deserialize)]
struct Series {
    #[serde(alias = "metric")]
    stream: BTreeMap<String, String>,
    #[serde(default)]
    values: Vec<(String, String)>,
    value: Option<(f64, String)>,
}

impl Response {
    pub(super) fn parse(body: &[u8]) -> Result<Self> {
        let Body { data, warnings } = serde_json::from_slice(body).context("invalid response")?;
        let mut response = Response { warnings, ..Response::default() };
        for Series { stream, values, value } in data.result {
            let label = |name: &str| stream.get(name).cloned().unwrap_or_default();
            if let Some((_, value)) = value {
                *response.values.entry(label("site")).or_default() += value.parse::<u64>()?;
            }
            for (timestamp, line) in values {
                let entry = Entry { timestamp: timestamp.parse()?, line };
                response.lines.entry(label("site")).or_default().push((label("app"), entry));
            }
        }
        Ok(response)
    }

    /// If the result has reached its limit, the timestamp at which it is cut off.
    pub(super) fn cutoff(&self, query: &Query) -> Option<i64> {
        let timestamps = self.lines.values().flatten().map(|(_, entry)| entry.timestamp);
        timestamps.clone().min().filter(|_| query.kind == Kind::Lines(timestamps.count()))
    }

    pub(super) fn warning_about(&self, site: &str) -> Option<&String> {
        self.warnings.iter().find(|warning| warning.starts_with(&format!("site `{site}`")))
    }

    /// Whether a warning says that the site did not respond.
    pub(super) fn is_absent(&self, site: &str) -> bool {
        self.warning_about(site).is_some_and(|warning| warning.contains("last seen"))
    }

    /// A warning about the hub's own nodes.
    pub(super) fn hub_warning(&self) -> Option<&String> {
        self.warnings.iter().find(|warning| !warning.starts_with("site `"))
    }
}
