//! Finds the lines that a deletion would remove.

use std::collections::BTreeSet;

use anyhow::Result;
use grapevine_logql::quote::quote;
use grapevine_logql::search::SEARCH_LABEL;

use crate::cli::client::Client;
use crate::cli::output::Line;
use crate::cli::querying::query::all_lines;
use crate::cli::querying::search::ALL_STREAMS;

/// The number of lines that are shown.
const SHOWN: usize = 10;
/// The number of services that a selector names.
const SERVICES_MAX: usize = 20;

/// The lines that a query returns.
#[derive(Debug, Default)]
pub(super) struct Matches {
    pub(super) count: usize,
    /// The times of the oldest and the newest line, ns.
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) newest: Vec<Line>,
    /// It has at most one element more than its limit.
    services: BTreeSet<String>,
}

impl Matches {
    pub(super) async fn find(client: &Client, query: &str, range: (i64, i64)) -> Result<Self> {
        let mut found = Matches { first: i64::MAX, last: i64::MIN, ..Matches::default() };

        Box::pin(all_lines::visit(client, query, range, &mut |line| found.add(line))).await?;
        Ok(found)
    }

    fn add(&mut self, line: Line) {
        self.count += 1;
        (self.first, self.last) = (self.first.min(line.timestamp), self.last.max(line.timestamp));

        if self.services.len() <= SERVICES_MAX {
            self.services.extend(line.labels.get("service_name").map(str::to_owned));
        }
        if self.newest.len() < SHOWN {
            self.newest.push(line);
        }
    }

    /// The part of a range that has the lines. The API needs at least two nanoseconds.
    pub(super) fn range_within(&self, (start, end): (i64, i64)) -> (i64, i64) {
        let end: i64 = self.last.max(self.first.saturating_add(1)).saturating_add(1).min(end);

        (self.first.min(end.saturating_sub(2)).max(start), end)
    }

    /// The query for the search that has found these lines, in their services only.
    pub(super) fn narrowed(&self, search: &str) -> String {
        format!("{} | {SEARCH_LABEL}={}", self.selector(), quote(search))
    }

    fn selector(&self) -> String {
        match Vec::from_iter(&self.services)[..] {
            [service] => format!("{{service_name={}}}", quote(service)),
            ref all if all.len() <= SERVICES_MAX => {
                let names = Vec::from_iter(all.iter().map(|service| regex::escape(service)));
                format!("{{service_name=~{}}}", quote(&names.join("|")))
            }
            _ => ALL_STREAMS.to_owned(),
        }
    }
}
