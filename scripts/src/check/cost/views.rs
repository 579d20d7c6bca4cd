//! The requests for an export, and for the web UI's views of messages.

use anyhow::{Result, ensure};

use super::lines::Hour;
use super::node::Node;

const ALL: &str = r#"{service_name=~".+"} | __search__="""#;
/// So few lines take two queries at any speed of the machine.
const EXPORT_S: i64 = 900;

/// Exports the first part of an hour.
pub(super) fn export(node: &Node, hour: Hour) -> Result<()> {
    let [start, end] = [hour.start_s, hour.start_s + EXPORT_S].map(|seconds| seconds.to_string());
    let text = node.text("/loki/api/v1/export", &[("query", ALL), ("start", &start), ("end", &end)])?;

    let is_complete = text.lines().last().is_some_and(|frame| frame.ends_with("]]}"));
    ensure!(is_complete, "the export is incomplete or empty");
    Ok(())
}

/// Loads Patterns for an hour, and What changed for its second half.
pub(super) fn messages(node: &Node, hour: Hour) -> Result<()> {
    let [start, middle, end] =
        [hour.start_s, hour.start_s.midpoint(hour.end_s()), hour.end_s()].map(|seconds| seconds.to_string());

    node.get("/messages", &[("query", ALL), ("start", &start), ("end", &end)])?;
    node.get("/changes", &[("query", ALL), ("start", &middle), ("end", &end), ("baseline", "previous")])
        .map(drop)
}
