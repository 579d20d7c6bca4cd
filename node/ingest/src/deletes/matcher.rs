//! A compiled delete request, which selects the lines to remove from query results and packs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use grapevine_base::config::limits::Limits;
use grapevine_base::pushdown::{self, compile, matches};
use grapevine_logql::formats;
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::pipeline::{Options, Pipeline, StreamPipeline, Wanted};
use grapevine_storage::entry::EntryRef;
use grapevine_storage::index::Matcher;
use grapevine_storage::pack::{ChunkEntry, DeletePredicate, StreamDecision, StreamEntry};
use grapevine_storage::scan::LineFilter;
use grapevine_storage::skip_index::BloomFilter;
use grapevine_storage::stream::{Labels, StreamId};

use super::line_set::{LineSet, line_hash};
use super::request::DeleteRequest;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Selects the lines to delete.
#[derive(Clone, Debug)]
pub struct Deletion {
    id: u64,
    query: Arc<str>,
    selector: Vec<Matcher>,
    stages: Arc<Pipeline>,
    options: Options,
    /// The lines, if the request lists them. It then has no stages.
    lines: Option<Arc<LineSet>>,
    has_stages: bool,
    /// A filter that every line to delete passes.
    filter: Arc<LineFilter>,
    first: i64,
    last: i64,
    /// The labels that the stages see, if a query shows the stream under others.
    stored_labels: Option<Labels>,
}

/// A deletion applied to one stream.
#[derive(Debug)]
pub struct StreamDeletion<'d> {
    deletion: &'d Deletion,
    stages: StreamPipeline<'d>,
}

impl Deletion {
    /// Compiles a request. A label filter may test the level even if level detection is off for queries.
    ///
    /// # Errors
    /// The query is invalid.
    pub fn compile(request: &DeleteRequest, limits: &Limits) -> Result<Self, String> {
        let mut log = parse_any_log(&request.query).map_err(|error| error.to_string())?;
        let has_stages: bool = !log.stages.is_empty();
        let lines: Option<Arc<LineSet>> = LineSet::of_query(&log)?.map(Arc::new);
        if lines.is_some() {
            log.stages.clear();
        }

        let levels =
            if formats::are_used_by(&log.stages) { limits.level_sources() } else { Some(limits.levels()) };
        let stages =
            Pipeline::compile(&log.stages, &Wanted::Only([].into())).map_err(|error| error.to_string())?;
        let selector = compile(&log.selector).map_err(|error| error.to_string())?;
        let filter = pushdown::of_stages(&log.stages).map_err(|error| error.to_string())?.filter;
        let options = Options { levels, now: 0 };
        let (stages, filter) = (Arc::new(stages), Arc::new(filter));
        Ok(Deletion {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            query: request.query.as_str().into(),
            selector,
            stages,
            options,
            lines,
            has_stages,
            filter,
            first: request.start,
            last: request.end,
            stored_labels: None,
        })
    }

    /// Selects all lines in an inclusive time range.
    pub fn of_range((first, last): (i64, i64)) -> Self {
        let stages =
            Arc::new(Pipeline::compile(&[], &Wanted::Only([].into())).expect("an empty pipeline compiles"));
        let filter = Arc::new(LineFilter::new(&[]).expect("an empty filter compiles"));
        Deletion {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            query: "{}".into(),
            selector: Vec::new(),
            stages,
            options: Options::default(),
            lines: None,
            has_stages: false,
            filter,
            first,
            last,
            stored_labels: None,
        }
    }

    /// The same deletion for one stream that a query shows under other labels than these.
    pub fn with_stored_labels(&self, labels: &Labels) -> Self {
        Deletion { stored_labels: Some(labels.clone()), ..self.clone() }
    }

    /// A number that only this deletion and its clones have in this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// A filter that every line to delete passes.
    pub fn filter(&self) -> &LineFilter {
        &self.filter
    }

    /// The query and the time range, which determine the deleted lines.
    pub fn identity(&self) -> (&str, i64, i64) {
        (&self.query, self.first, self.last)
    }

    /// Whether the deletion overlaps an inclusive time range.
    pub fn overlaps(&self, first: i64, last: i64) -> bool {
        first <= self.last && self.first <= last
    }

    /// The inclusive time range in which it takes every line of its streams, unless it filters lines.
    pub fn unfiltered_range(&self) -> Option<(i64, i64)> {
        (!self.has_stages).then_some((self.first, self.last))
    }

    /// Whether the deletion's selector matches a stream.
    pub fn selects(&self, labels: &Labels) -> bool {
        matches(&self.selector, labels)
    }

    /// Prepares the deletion for one stream.
    pub fn stream<'d>(&'d self, labels: &[(&str, &str)]) -> StreamDeletion<'d> {
        let stored: Option<Vec<(&str, &str)>> =
            self.stored_labels.as_ref().map(|stored| stored.iter().collect());
        StreamDeletion {
            deletion: self,
            stages: self.stages.stream(stored.as_deref().unwrap_or(labels), &self.options),
        }
    }

    fn may_cover(&self, chunk: &ChunkEntry, filter: Option<&BloomFilter>) -> bool {
        self.overlaps(chunk.first(), chunk.last())
            && filter.is_none_or(|filter| self.filter.may_match(filter))
    }
}

impl StreamDeletion<'_> {
    /// Whether a line must be deleted.
    pub fn covers(&mut self, line: &EntryRef<'_>) -> bool {
        let Deletion { first, last, lines, .. } = self.deletion;
        if !(*first..=*last).contains(&line.timestamp)
            || lines.as_ref().is_some_and(|lines| !lines.may_have(line.timestamp, line.line))
        {
            return false;
        }

        let Some(outcome) = self.stages.process(line.timestamp, line.line, line.metadata) else {
            return false;
        };
        let labels = outcome.labels.visible().map(|label| (label.name, label.value));
        lines.as_ref().is_none_or(|lines| lines.has(line_hash(line.timestamp, line.line, labels)))
    }
}

/// Removes the lines that match any of several requests from a pack, along with its expired streams.
#[derive(Debug)]
pub struct Eraser<'d> {
    deletions: &'d [Arc<Deletion>],
    /// The streams of the pack that are still visible in the index.
    live: &'d BTreeSet<StreamId>,
    /// The deletions that match the current stream, and whether each may match the current chunk.
    of_stream: Vec<(StreamDeletion<'d>, bool)>,
}

impl<'d> Eraser<'d> {
    /// Creates an eraser for a pack whose visible streams are `live`.
    pub fn new(deletions: &'d [Arc<Deletion>], live: &'d BTreeSet<StreamId>) -> Self {
        Eraser { deletions, live, of_stream: Vec::new() }
    }
}

impl DeletePredicate for Eraser<'_> {
    fn stream(&mut self, stream: &StreamEntry) -> StreamDecision {
        if !self.live.contains(&stream.id) {
            return StreamDecision::Goes;
        }
        let labels: Vec<(&str, &str)> = stream.labels.iter().collect();
        let own = self.deletions.iter().filter(|deletion| deletion.selects(&stream.labels));
        self.of_stream = own.map(|deletion| (deletion.stream(&labels), false)).collect();
        if self.of_stream.is_empty() { StreamDecision::Stays } else { StreamDecision::Sifted }
    }

    fn chunk(&mut self, chunk: &ChunkEntry, filter: Option<&BloomFilter>) -> bool {
        for (deletion, applies) in &mut self.of_stream {
            *applies = deletion.deletion.may_cover(chunk, filter);
        }
        self.of_stream.iter().any(|(_, applies)| *applies)
    }

    fn entry(&mut self, entry: &EntryRef<'_>) -> bool {
        self.of_stream.iter_mut().any(|(deletion, applies)| *applies && deletion.covers(entry))
    }
}
