//! Finds the notes for a search, with small queries as their evidence.

use std::collections::BTreeSet;
use std::time::Duration;

use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_logql::search::notes::{self, Checks, Evidence, Example, Note};
use grapevine_querier::label_queries::series::LabelResult;
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_storage::index::TimeRange;
use tokio::time::timeout;

/// The time for all queries of one search. That no line has a value is only known after the whole time range has been read.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The logs that a user can read in a time range.
pub(crate) struct StoredLogs<'a> {
    pub(crate) querier: &'a Querier,
    pub(crate) query_context: &'a QueryContext,
    pub(crate) range: TimeRange,
}

impl StoredLogs<'_> {
    /// The notes that are found in time.
    pub(crate) async fn notes(&self, log: &LogExpr, checks: Checks) -> Vec<Note> {
        let mut found: Vec<Note> = Vec::new();

        if timeout(TIMEOUT, notes::find(log, self, checks, &mut found)).await.is_err() {
            tracing::debug!("stopped checking a search for mistakes, because that takes too long");
        }
        found
    }
}

impl Evidence for StoredLogs<'_> {
    async fn lines(&self, log: LogExpr, limit: usize) -> Option<Vec<Example>> {
        let TimeRange { first, last } = self.range;
        let query =
            LogQuery { log, start: first, end: last.saturating_add(1), limit, forward: false, interval: 0 };

        let result = self.querier.lines(self.query_context, query).await.ok()?;
        let Value::Lines(lines) = result.value else { return None };
        (result.warnings.is_empty() || lines.len() == limit).then(|| lines.into_iter().map(example).collect())
    }

    async fn label_names(&self, selector: &[Matcher]) -> Option<Vec<String>> {
        complete(self.querier.label_names(self.query_context, selector, self.range).await.ok()?)
    }

    async fn label_values(&self, selector: &[Matcher], name: &str) -> Option<Vec<String>> {
        complete(self.querier.label_values(self.query_context, name, selector, self.range).await.ok()?)
    }
}

fn example(line: LogLine) -> Example {
    let labels =
        line.labels.merged().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

    Example { line: line.line, labels }
}

fn complete(result: LabelResult<BTreeSet<String>>) -> Option<Vec<String>> {
    result.warnings.is_empty().then(|| Vec::from_iter(result.found))
}
