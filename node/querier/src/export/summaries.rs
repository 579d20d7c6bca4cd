//! The subquery that summarizes windows.
//!
//! It reads little: the index has the digest of each chunk, and the summaries of other compressed blocks are cached.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::Method;
use grapevine_storage::index::TimeRange;
use xxhash_rust::xxh3::xxh3_64;

use super::fingerprint;
use super::request::{ExportRequest, Selection};
use super::scan::{Collector, SelectedLine, Task, scan};
use super::summary::{Digest, Summaries, Summary};
use super::window::{Position, Window};
use crate::Querier;
use crate::request::context::QueryContext;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::cancellation::is_cancelled;
use crate::scan::lru::Cache;
use crate::scan::scan_task::Source;
use crate::subquery::{Subquery, SubqueryContext, Taken, runs};

/// The subquery.
#[derive(Clone, Debug)]
pub struct SummarySubquery(pub Selection);

struct Summarizer {
    cache: Arc<Mutex<Cache<u64, Summary>>>,
    /// The fingerprint of the rules.
    rules: u64,
    /// The lines of the task that is being read.
    current: Summary,
    found: Summaries,
}

impl Summarizer {
    fn merge(&mut self, window: Window, summary: Summary) {
        if summary.stored.lines > 0 {
            self.found.entry(window.start()).or_default().merge(summary);
        }
    }

    /// Identifies everything that a task's summary depends on. A task with an open block is not cached.
    fn cache_key(&self, task: &Task<'_>) -> Option<u64> {
        let parts = task.scan.parts.iter().map(|(source, blocks)| match source {
            Source::Packed(packed) => {
                Some(fingerprint((packed.chunk.digest.xor, &packed.chunk.blocks[..], blocks)))
            }
            // A gzip member ends with the checksum and the length of its text.
            Source::Sealed(block) => {
                Some(fingerprint((block.member().last_chunk::<8>(), xxh3_64(block.column_bytes()))))
            }
            Source::Open(_) => None,
        });
        let deletions: Vec<_> =
            task.scan.stream.deletions.iter().map(|deletion| deletion.identity()).collect();
        let parts: Vec<u64> = parts.collect::<Option<_>>()?;
        Some(fingerprint((
            task.scan.stream.id.0,
            task.range,
            parts,
            deletions,
            task.is_filtered.then_some(self.rules),
        )))
    }
}

/// The summary of a task that selects exactly the lines of one chunk.
fn from_index(task: &Task<'_>) -> Option<Summary> {
    let (packed, blocks) =
        task.scan.chunk_blocks().filter(|_| !task.is_filtered && !task.scan.needs_each_line())?;
    let chunk = &packed.chunk;
    let is_whole = blocks.len() == chunk.blocks.len()
        && (task.scan.first, task.scan.last) == (chunk.first_ts, chunk.last_ts);
    let stored = Digest { lines: chunk.digest.count, xor: chunk.digest.xor as u64 };
    is_whole.then_some(Summary { stored, matching: stored, first: task.range.first, last: task.range.last })
}

impl Collector for Summarizer {
    fn skip(&mut self, task: &Task<'_>) -> bool {
        let Some(window) = task.window else { return false };
        let cached = || self.cache_key(task).and_then(|key| lock(&self.cache).get(&key));
        let Some(summary) = from_index(task).or_else(cached) else { return false };
        self.merge(window, summary);
        true
    }

    fn add(&mut self, task: &Task<'_>, line: SelectedLine<'_>) -> ControlFlow<()> {
        let summary = Summary::of(line.key, line.is_matching);
        match task.window {
            Some(_) => self.current.merge(summary),
            None => self.merge(line.window, summary),
        }
        ControlFlow::Continue(())
    }

    fn finish(&mut self, task: &Task<'_>, is_complete: bool) {
        let Some(window) = task.window else { return };
        let summary = std::mem::take(&mut self.current);
        self.merge(window, summary);
        if is_complete
            && !is_cancelled()
            && let Some(key) = self.cache_key(task)
        {
            lock(&self.cache).put(key, summary, 1);
        }
    }
}

impl Subquery for SummarySubquery {
    const METHOD: Method = methods::EXPORT;
    type Wire = ExportRequest;
    type Found = Summaries;
    type Item = Vec<(Position, Summary)>;

    fn wire(&self) -> ExportRequest {
        ExportRequest::Summaries(self.0.clone())
    }

    fn range(&self) -> TimeRange {
        self.0.range()
    }

    fn nothing(&self, _: &QueryContext) -> Summaries {
        Summaries::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Summaries, QueryError> {
        let summarizer = Summarizer {
            cache: querier.summaries.clone(),
            rules: fingerprint(&self.0.lines),
            current: Summary::default(),
            found: Summaries::new(),
        };
        let found = scan((querier, context), &self.0, summarizer, diagnostics).await?.found;
        budget::hold(found.len() * size_of::<(Position, Summary)>())?;
        Ok(found)
    }

    fn items(found: Summaries) -> impl Iterator<Item = Self::Item> + Send {
        runs(found, |_| 0)
    }

    fn take(&self, item: Self::Item, into: &mut Summaries) -> Result<Taken, QueryError> {
        budget::hold(size_of_val(&item[..]))?;
        into.extend(item);
        Ok(Taken::More)
    }

    fn merge(&self, part: Summaries, into: &mut Summaries) -> Result<(), QueryError> {
        into.extend(part);
        Ok(())
    }
}
