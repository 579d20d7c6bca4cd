//! Parses Loki's database of delete requests, in bbolt or SQLite format.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};

use super::bbolt;
use super::sqlite::{self, Value};

/// A delete request, or one part of it.
#[derive(Debug)]
pub(crate) struct DeleteRequest {
    pub(crate) tenant: String,
    pub(crate) query: String,
    /// The inclusive time range, in milliseconds.
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// Whether the compactor has rewritten chunks for it.
    pub(crate) is_processed: bool,
}

/// Returns all requests that were not canceled. `wal` is the `-wal` file of an SQLite database, and may be empty.
pub(crate) fn parse(file: &[u8], wal: &[u8]) -> Result<Vec<DeleteRequest>> {
    match file.starts_with(sqlite::MAGIC) {
        true => sqlite::rows(file, wal, "requests")?.iter().map(|row| from_row(row)).collect(),
        false => from_bbolt(file),
    }
}

fn from_row(row: &[Value]) -> Result<DeleteRequest> {
    use Value::{Integer, Text};
    let [_, Text(tenant), _, completed, Integer(start), Integer(end), _, shards_done, Text(query), ..] = row
    else {
        bail!("the table `requests` has unexpected columns");
    };
    let is_processed = matches!(completed, Integer(_)) || matches!(shards_done, Integer(1..));
    Ok(DeleteRequest { tenant: tenant.clone(), query: query.clone(), start: *start, end: *end, is_processed })
}

fn from_bbolt(file: &[u8]) -> Result<Vec<DeleteRequest>> {
    let (mut statuses, mut details) = (BTreeMap::new(), BTreeMap::new());
    bbolt::visit(file, |key, value| {
        let key = str::from_utf8(key)?;
        if let Some(id) = key.strip_prefix("1\0") {
            statuses.insert(id.to_owned(), value == b"processed");
        } else if let Some((id, times)) = key.strip_prefix("2:").and_then(|rest| rest.split_once('\0')) {
            details.insert(id.to_owned(), (times.to_owned(), str::from_utf8(value)?.to_owned()));
        }
        Ok(())
    })?;
    let mut request = |id: &str, is_processed: bool| {
        let (times, query) = details.remove(id)?;
        let time = |field: usize| i64::from_str_radix(times.split(':').nth(field)?, 16).ok();
        let tenant = id.split_once(':')?.0.to_owned();
        Some(DeleteRequest { tenant, query, start: time(1)?, end: time(2)?, is_processed })
    };
    statuses
        .iter()
        .map(|(id, done)| request(id, *done).with_context(|| format!("request `{id}` is incomplete")))
        .collect()
}
